"""Where the collections of the state differ from Python's, a command fails."""

import json
from unittest import mock

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Replicated, command
from tests.support.raised import raised
from tests.unit.objects.rounds import call, with_effects


class Jobs(Replicated):
    waiting: list[dict[str, list[int]]] = [{"tries": []}]  # noqa: RUF012
    running: dict[int, dict[str, list[int]]]
    boxed: dict[str, list[int]] | None = None
    tags: set[int]

    @command
    def run(self, statements: str) -> None:
        exec(statements, {"self": self})


@pytest.mark.parametrize(
    "statements",
    [
        "job = self.running[1] = self.waiting.pop(); job['more'] = []",
        "job = self.running[1] = self.waiting[0]; self.waiting.clear(); job['tries'].append(1)",
        "job = self.waiting[0]; self.waiting = [job]; job.clear()",
        "job = self.running[1] = self.waiting.pop(); self.running[2] = self.running.pop(1); job.clear()",
        "tags = self.tags = self.tags | {1}; tags.add(2)",
    ],
)
def test_changing_a_moved_collection_under_its_old_name_fails(statements):
    machine = with_effects(Jobs)
    assert "moved" in raised(CommandFailed, call, machine, "run", statements)
    assert "moved" in raised(TypeError, Jobs().run, statements)
    assert machine.digest() == with_effects(Jobs).digest()


@pytest.mark.parametrize(
    "statements",
    [
        "job = self.waiting.pop(); job['more'] = []; self.waiting.append(job); self.waiting[0].clear()",
        "self.running[1] = self.running[1] = {}",
        "self.boxed = self.waiting.pop(); self.waiting.append({})",
        "import copy; self.running[1] = copy.deepcopy(self.waiting[0])",
    ],
)
def test_a_collection_may_move_or_be_copied(statements):
    call(with_effects(Jobs), "run", statements)
    Jobs().run(statements)


@pytest.mark.parametrize(
    "statements",
    [
        "self.running[1] = self.running[2] = {}",
        "self.running[1] = self.waiting[0]; self.waiting[0].clear()",
        "self.running[1] = dict(self.waiting[0])",
        "self.running[1] = dict.fromkeys('ab', [])",
        "self.boxed = self.waiting[0]",
    ],
)
def test_storing_a_collection_in_two_places_fails(statements):
    machine = with_effects(Jobs)
    assert "two places" in raised(CommandFailed, call, machine, "run", statements)
    assert "two places" in raised(TypeError, Jobs().run, statements)
    assert machine.digest() == with_effects(Jobs).digest()


def test_a_constructor_may_still_call_such_a_command_but_the_class_gets_an_objection():
    class Seeded(Jobs):
        def __init__(self):
            self.run("self.running[1] = self.running[2] = {}")

    [objection] = with_effects(Seeded).objections
    assert "two places" in objection


def test_the_caller_learns_why_c_code_refuses_a_collection():
    assert "real set" in raised(CommandFailed, call, with_effects(Jobs), "run", "set.union(self.tags)")


def test_the_adapter_of_json_follows_a_patch_of_the_real_module():
    jobs = Jobs()
    assert json.dumps(jobs.waiting) == '[{"tries": []}]'
    with mock.patch("json.loads", return_value=1), mock.patch("json.dumps", return_value="2"):
        assert (json.loads("0"), json.dumps(0)) == (1, "2")
