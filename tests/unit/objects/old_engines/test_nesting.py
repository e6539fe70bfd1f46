"""The engine of 0.2.0 has one limit for deep arguments, values and results."""

from __future__ import annotations

from enum import Enum
from typing import Any

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.objects.old_encoding.encodings import has_any_depth
from paxos_rsm.objects.state.nesting import NESTING_MAX
from paxos_rsm.objects.state.stack import retry_on_overflow
from tests.unit.objects.places import (
    AT,
    BEGIN_STRICT,
    call,
    everywhere,
    lenient,
    nested,
    recursion_limit,
    restored,
    strict,
    with_frames_left,
)
from tests.unit.objects.state.nested_values import Branch, Forum, Leaf, Reply, encoded_argument, replies


class Colour(Enum):
    RED = "red"


def outcome(request):
    """Returns the outcome of a request to a new Forum, and asserts that it is the same for any free stack."""

    def run():
        machine = strict(Forum)
        return machine.apply(request, AT), machine.digest(), machine.running_digest()

    return Outcome(everywhere(run)[0][0])


@pytest.mark.slow
@pytest.mark.parametrize("name", [b"post", b"give", b"take_later"])
def test_a_command_cannot_store_or_return_more_than_the_limit(name):
    assert outcome(name + b"\0" + encoded_argument(NESTING_MAX)) is Outcome.RETURNED
    assert outcome(name + b"\0" + encoded_argument(NESTING_MAX + 1)) is Outcome.FAILED


@pytest.mark.slow
def test_a_deeper_argument_is_refused():
    assert outcome(b"take\0\x91" + nested(NESTING_MAX)) is Outcome.RETURNED
    for levels in (NESTING_MAX + 1, 20_000, 300_000):
        assert outcome(b"take\0\x91" + nested(levels)) is Outcome.REFUSED


@pytest.mark.slow
def test_a_deep_exception_does_not_stop_the_servers():
    """A declared exception reaches the caller if its argument fits the limit. Otherwise the command fails."""
    assert outcome(b"throw\0" + encoded_argument(NESTING_MAX - 2)) is Outcome.RAISED
    assert outcome(b"throw\0" + encoded_argument(NESTING_MAX)) is Outcome.FAILED


def test_the_log_names_the_attribute_and_the_nesting_limit(caplog):
    with pytest.raises(CommandFailed):
        call(strict(Forum), "post", NESTING_MAX + 1)
    assert "Forum.last: a value may be nested 1000 levels deep at most" in caplog.text


@pytest.mark.slow
def test_the_deepest_value_is_removed_and_put_back_with_a_short_stack():
    machine = strict(Forum)
    call(machine, "fill", NESTING_MAX)

    def unliked(undo):
        other = restored(machine)
        mark = other.begin()
        call(other, "unlike")
        other.end(mark, undo=undo)
        return len(other.object.liked)

    assert [with_frames_left(80, lambda: unliked(undo)) for undo in (True, False)] == [1, 0]  # noqa: B023


def test_a_deeper_value_of_an_earlier_release_stays_readable_but_cannot_be_stored_again():
    machine = lenient(Forum)
    with recursion_limit(5_000):
        call(machine, "post", 1_200)
    machine.time_out([BEGIN_STRICT], AT)
    assert everywhere(lambda: restored(machine).digest()) == machine.digest()
    assert retry_on_overflow(call(machine, "read").__eq__, replies(1_200))
    with pytest.raises(CommandFailed):
        call(restored(machine), "post", 1_200)


def test_only_types_without_a_bound_are_checked():
    assert all(map(has_any_depth, [Any, list, Reply, list[Branch], dict[str, Any]]))
    assert not any(map(has_any_depth, [bytes, list[Leaf], dict[str, tuple[Colour, Colour]]]))
