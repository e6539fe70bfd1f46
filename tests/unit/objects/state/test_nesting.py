"""Deep arguments, values and results have one limit, and snapshots of them work at any stack depth."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Any

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Events, Packing, Replicated, command, query
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.objects.replay.encodings import has_any_depth
from paxos_rsm.objects.state.nesting import NESTING_MAX, is_too_deep
from paxos_rsm.objects.state.stack import retry_on_overflow
from tests.unit.objects.places import (
    AT,
    call,
    everywhere,
    lenient,
    nested,
    recursion_limit,
    restored,
    strict,
    with_frames_left,
)


@dataclass(frozen=True)
class Reply:
    to: Reply | None = None


@dataclass(frozen=True)
class Leaf:
    size: int = 0


@dataclass(frozen=True)
class Branch:
    on: Branch | Leaf


class Colour(Enum):
    RED = "red"


class Deep(Exception): ...


def replies(levels):
    reply = None
    for _ in range(levels):
        reply = Reply(reply)
    return reply


def lists(levels):
    value = None
    for _ in range(levels):
        value = [value]
    return value


class Forum(Replicated):
    last: Reply | None = None
    liked: set[Reply]
    tree: Branch | Leaf = Leaf()
    sent: Events[Reply] = Events()

    @command
    def post(self, levels: int) -> None:
        self.last = replies(levels)

    @command
    def fill(self, levels: int) -> None:
        self.post(levels)
        self.liked.add(self.last)
        self.sent.send(self.last)
        tree = Leaf()
        for _ in range(levels // 3):
            tree = Branch(tree)
        self.tree = tree

    @command
    def unlike(self) -> None:
        self.liked.discard(self.last)

    @command
    def take(self, value: Any) -> None: ...

    @command
    def take_later(self, levels: int) -> None:
        self.after(1, self.take, lists(levels))

    @command
    def give(self, levels: int) -> Any:
        return lists(levels)

    @command(raises=Deep)
    def throw(self, levels: int) -> None:
        raise Deep(lists(levels))

    @query
    def read(self) -> Reply | None:
        return self.last


def outcome(request):
    """Returns the outcome of a request to a new Forum, and asserts that it is the same for any free stack."""

    def run():
        machine = strict(Forum)
        return machine.apply(request, AT), machine.digest(), machine.running_digest()

    return Outcome(everywhere(run)[0][0])


def encoded_argument(value):
    """Returns the msgpack argument list ``[value]``."""
    return b"\x91\xce" + value.to_bytes(4, "big")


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
def test_the_deepest_state_is_saved_restored_and_read_with_a_short_stack():
    machine = strict(Forum)
    call(machine, "fill", NESTING_MAX)
    assert everywhere(lambda: restored(machine).digest()) == machine.digest()
    assert retry_on_overflow(with_frames_left(80, lambda: call(machine, "read")).__eq__, replies(NESTING_MAX))

    def unliked(undo):
        other = restored(machine)
        mark = other.begin()
        call(other, "unlike")
        other.end(mark, undo=undo)
        return len(other.object.liked)

    assert [with_frames_left(80, lambda: unliked(undo)) for undo in (True, False)] == [1, 0]  # noqa: B023


@pytest.mark.slow
def test_the_deepest_state_of_a_folder_is_saved_and_restored_with_a_short_stack():
    folder = ObjectFolder(Forum())
    assert (
        with_frames_left(80, lambda: folder.apply(b"a\0fill\0" + encoded_argument(NESTING_MAX), AT))
        == b"\0\xc0"
    )
    assert everywhere(lambda: restored(folder).digest()) == folder.digest()


class Packed(Replicated):
    last: Reply | None = None
    copied: Reply | None = None
    packing = Packing(computed={"copied": lambda self: self.last})

    @command
    def post(self, levels: int) -> None:
        self.last = self.copied = replies(levels)


def test_the_deepest_computed_attribute_is_restored_with_a_short_stack():
    machine = strict(Packed)
    call(machine, "post", NESTING_MAX)
    assert everywhere(lambda: restored(machine).digest()) == machine.digest()
    assert not machine.packing_error


def test_a_deeper_value_of_an_earlier_release_stays_readable_but_cannot_be_stored_again():
    machine = lenient(Forum)
    with recursion_limit(5_000):
        call(machine, "post", 1_200)
    machine.time_out(machine.strict_notices(), AT)
    assert everywhere(lambda: restored(machine).digest()) == machine.digest()
    assert retry_on_overflow(call(machine, "read").__eq__, replies(1_200))
    with pytest.raises(CommandFailed):
        call(restored(machine), "post", 1_200)


def test_a_wide_value_is_not_deep():
    assert not is_too_deep(b"\xdc\x10\x00" + nested(3) * 4096)  # a list of 4,096 shallow lists
    assert not is_too_deep(b"\xc5\x10\x00" + b"\x91" * 4096)  # binary data that looks like nested lists


def test_only_types_without_a_bound_are_checked():
    assert all(map(has_any_depth, [Any, list, Reply, list[Branch], dict[str, Any]]))
    assert not any(map(has_any_depth, [bytes, list[Leaf], dict[str, tuple[Colour, Colour]]]))
