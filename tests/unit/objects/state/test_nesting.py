"""Deep arguments, values and results have one limit, and snapshots of them work at any stack depth."""

from __future__ import annotations

import random

import pytest

from paxos_rsm.errors import CommandFailed, InvalidArgument
from paxos_rsm.objects import Packing, Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.state.nesting import NESTING_MAX, is_too_deep
from paxos_rsm.objects.state.stack import LARGE_STACK, retry_on_overflow
from tests.unit.objects.places import AT, call, everywhere, nested, restored, strict, with_frames_left
from tests.unit.objects.rounds import execute, with_effects
from tests.unit.objects.state.nested_values import Forum, Reply, encoded_argument, lists, replies


@pytest.mark.slow
@pytest.mark.parametrize("name", ["post", "give", "take_later"])
def test_a_new_cluster_has_the_same_limit(name, caplog):
    machine = with_effects(Forum)
    call(machine, name, NESTING_MAX)
    before = machine.digest()
    with pytest.raises(CommandFailed):
        call(machine, name, NESTING_MAX + 1)
    assert "nested" in caplog.text
    assert restored(machine).digest() == before


def test_a_new_cluster_refuses_a_deeper_argument():
    machine = with_effects(Forum)
    call(machine, "take", lists(NESTING_MAX))
    with pytest.raises(InvalidArgument, match="nested"):
        call(machine, "take", lists(NESTING_MAX + 1))


@pytest.mark.slow
@pytest.mark.parametrize("machine_of", [strict, with_effects])
def test_the_deepest_state_is_saved_restored_and_read_with_a_short_stack(machine_of):
    machine = machine_of(Forum)
    call(machine, "fill", NESTING_MAX)
    assert everywhere(lambda: restored(machine).digest()) == machine.digest()
    assert retry_on_overflow(with_frames_left(80, lambda: call(machine, "read")).__eq__, replies(NESTING_MAX))


@pytest.mark.slow
def test_the_deepest_state_of_a_folder_is_saved_and_restored_with_a_short_stack():
    folder = ObjectFolder(Forum())
    assert (
        with_frames_left(80, lambda: folder.apply(b"a\0fill\0" + encoded_argument(NESTING_MAX), AT))
        == b"\0\xc0"
    )
    assert everywhere(lambda: restored(folder).digest()) == folder.digest()


class Votes(Replicated):
    history: list[int]
    by_reply: dict[Reply, list[int]]

    @command
    def change(self, steps: list[tuple[int, bool]]) -> tuple[list[int], list[list[int]]]:
        return change_votes(self.history, self.by_reply, steps)


def change_votes(history, by_reply, steps):
    for levels, removes in steps:
        history.append(levels)  # precedes the deep key, and must not be applied twice
        if removes:
            by_reply.pop(replies(levels), None)
        else:
            by_reply.setdefault(replies(levels), []).append(len(history))
    return list(history), [list(each) for each in by_reply.values()]


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "prefix"), [(ObjectMachine, b""), (ObjectFolder, b"a\0")])
@pytest.mark.parametrize("seed", range(2))
def test_effects_on_deep_keys_match_plain_python_with_any_free_stack(kind, prefix, seed):
    method = definition_of(Votes).methods["change"]

    def run():
        machine, history, by_reply, draw = with_effects(Votes, kind), [], {}, random.Random(seed)
        for _ in range(8):
            steps = [(draw.choice([1, 400, NESTING_MAX]), draw.random() < 0.3) for _ in range(3)]
            [answer] = execute(machine, [prefix + method.call((steps,), {})])
            assert method.result(answer) == LARGE_STACK.run(change_votes, history, by_reply, steps)
            assert machine.size()[1] > 0
        assert restored(machine).digest() == machine.digest()
        return vars(machine.object)["_journal"].checksum

    everywhere(run)


class Packed(Replicated):
    last: Reply | None = None
    copied: Reply | None = None
    packing = Packing(computed={"copied": lambda self: self.last})

    @command
    def post(self, levels: int) -> None:
        self.last = self.copied = replies(levels)


@pytest.mark.parametrize("machine_of", [strict, with_effects])
def test_the_deepest_computed_attribute_is_restored_with_a_short_stack(machine_of):
    machine = machine_of(Packed)
    call(machine, "post", NESTING_MAX)
    assert everywhere(lambda: restored(machine).digest()) == machine.digest()
    assert not machine.packing_error


def test_a_wide_value_is_not_deep():
    assert not is_too_deep(b"\xdc\x10\x00" + nested(3) * 4096)  # a list of 4,096 shallow lists
    assert not is_too_deep(b"\xc5\x10\x00" + b"\x91" * 4096)  # binary data that looks like nested lists
