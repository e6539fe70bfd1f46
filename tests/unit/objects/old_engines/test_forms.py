"""A class names what keeps it from continuing the state of another version."""

from pathlib import Path
from types import ModuleType, new_class

import pytest

from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.replay.forms import own_form
from paxos_rsm.recipes import queue
from tests.campaigns.programs.class_versions import FIRST, REFUSED, SAFE, made


def form_of(parts):
    """Returns the form (the fingerprint) of the sample class Jobs, with ``parts`` of its source replaced."""
    return own_form(definition_of(made(parts)))


@pytest.mark.slow
@pytest.mark.parametrize("change", SAFE)
def test_a_safe_change_is_accepted_but_undoing_an_addition_is_not(change):
    then, now = form_of({}), form_of(SAFE[change])
    assert now.problems(then.content) == ""
    if change in ("a helper has another name", "the first value of an attribute is another one"):
        assert then.problems(now.content) == ""
    elif change != "a command is retired":
        assert then.problems(now.content)


@pytest.mark.parametrize("refusal", REFUSED)
def test_an_unsafe_change_is_named_in_the_refusal(refusal):
    assert refusal in form_of(REFUSED[refusal]).problems(form_of({}).content)


@pytest.mark.parametrize(
    ("body", "change"),
    [
        ("return [each.value for each in Colour]", "an enum has another member"),
        ("return list(map(str, Colour))", "an enum has another member"),
        ("return list(dataclasses.asdict(self.last[0]))", "a dataclass has another field"),
    ],
)
def test_commands_that_use_all_fields_or_members_are_named(body, change):
    method = {
        "command": f"@command\n    def names(self) -> list[str]:\n        {body}",
        "imports": "\nimport dataclasses",
    }
    then, now = form_of(method), form_of(method | SAFE[change])
    expected = "the list of all fields and members changed, which Jobs.names uses"
    assert now.problems(then.content) == expected


def test_equal_classes_have_equal_forms():
    assert form_of({}).number == form_of(FIRST).number


def test_new_fields_come_last():
    earlier = form_of({"field": "priority: int = 3"})
    other = form_of({"field": "weight: int = 1\n    priority: int = 3"})
    assert other.problems(earlier.content) == "Job.weight must come after the earlier fields"


@pytest.mark.slow
def test_a_changed_class_of_the_library_is_noticed():
    """Another release of paxos_rsm has another ``Queue.take``."""
    text = Path(queue.__file__).read_text()

    def jobs(text):
        module = ModuleType(queue.__name__)
        exec(text, vars(module))
        cls = new_class("Jobs", (module.Queue[str],), exec_body=lambda body: body.update(__module__=__name__))
        return own_form(definition_of(cls))

    changed = text.replace("max(self.waiting)", "min(self.waiting)")
    assert changed != text
    assert jobs(text).problems(jobs(text).content) == ""
    assert jobs(changed).problems(jobs(text).content) == "Queue.take changed"
