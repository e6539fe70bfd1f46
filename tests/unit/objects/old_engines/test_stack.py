"""In the engine of 0.2.0, a command's recursion limit is the same on every server, whatever its caller's depth."""

import sys
from contextlib import suppress
from functools import cached_property, lru_cache, partial

import msgspec
import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.objects.state.stack import CALLS_MAX, LARGE_STACK
from tests.unit.objects.places import AT, call, everywhere, lenient, recursion_limit, strict, with_frames_left
from tests.unit.objects.state.diver import Diver, plain


def or_nothing(levels):
    with suppress(Exception):
        return plain(levels)
    return -1


@lru_cache(None)
def remembered(levels: int):
    return or_nothing(levels)


class Logbook(Replicated):
    @cached_property
    def depth(self):
        return or_nothing(200)

    @command
    def from_function(self) -> int:
        return remembered(200)

    @command
    def from_property(self) -> int:
        return self.depth

    @query
    def look(self) -> int:
        return remembered(200)


def outcome(machine, name, *arguments):
    """Applies a command, and returns its outcome, its encoded answer, and the machine's two digests."""
    answer = machine.apply(name.encode() + b"\0" + msgspec.msgpack.encode(arguments), AT)
    return Outcome(answer[0]), answer, machine.digest(), machine.running_digest()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("way", "deepest"),
    [
        ("plain", CALLS_MAX - 1),
        ("comprehension", CALLS_MAX - 1),
        ("memoized", CALLS_MAX - 1),
        ("through C", 5_000),
    ],
)
def test_the_limit_is_the_same_everywhere_and_in_every_python(way, deepest):
    assert everywhere(lambda: outcome(strict(Diver), "dive", way, deepest))[0] is Outcome.RETURNED
    failed = everywhere(lambda: outcome(strict(Diver), "dive", way, deepest + 1))
    assert (failed[0], failed[2]) == (Outcome.FAILED, strict(Diver).digest())  # the state is unchanged


@pytest.mark.parametrize("name", ["disguised", "guarded", "resigning", "copy", "descend"])
def test_a_command_does_not_notice_that_the_stack_of_its_server_is_short(name):
    assert everywhere(lambda: outcome(strict(Diver), name, 1_200))[0] is Outcome.RETURNED


def test_a_command_that_goes_too_deep_fails_even_if_it_catches_the_error(caplog):
    machine = strict(Diver)
    with pytest.raises(CommandFailed, match="raised RecursionError"):
        call(machine, "guarded", CALLS_MAX)
    assert not machine.object.dives
    assert "calls may be nested 10000 deep at most" in caplog.text


@pytest.mark.slow
def test_a_command_that_catches_exceptions_has_the_same_result_wherever_the_stack_runs_out():
    found = {
        with_frames_left(frames, lambda: outcome(strict(Diver), "guarded", 70)) for frames in range(65, 95)
    }
    assert found == {outcome(strict(Diver), "guarded", 70)}


@pytest.mark.parametrize("machine_of", [strict, lenient])
@pytest.mark.parametrize("name", ["from_function", "from_property"])
def test_a_command_does_not_cache_a_result_caused_by_a_short_stack(machine_of, name):
    """The cached function recurses 200 levels and returns 199, or -1 if the stack overflows."""
    machine = machine_of(Logbook)
    remembered.cache_clear()

    def from_depth(levels):
        return from_depth(levels - 1) if levels else call(machine, name)

    assert with_frames_left(300, lambda: from_depth(220)) == 199


def test_a_result_that_a_query_cached_on_a_short_stack_does_not_reach_a_command():
    """The cached function recurses 200 levels and returns 199, or -1 if the stack overflows."""
    machine = strict(Logbook)
    remembered.cache_clear()
    with_frames_left(80, lambda: call(machine, "look"))
    assert call(machine, "from_function") == 199


def test_a_command_cannot_raise_its_limit_with_setrecursionlimit():
    assert outcome(strict(Diver), "bold", CALLS_MAX)[0] is Outcome.FAILED


@pytest.mark.slow
def test_a_batch_has_the_same_limit():
    calls = [b"guarded\0" + msgspec.msgpack.encode([levels]) for levels in (CALLS_MAX - 1, CALLS_MAX, 2)]
    for batch in (calls, [each.replace(b"guarded", b"disguised") for each in calls]):
        answers = everywhere(partial(strict(Diver).apply_batch, batch, AT))
        assert [Outcome(each[0]) for each in answers] == [Outcome.RETURNED, Outcome.FAILED, Outcome.RETURNED]


@pytest.mark.slow
def test_all_changes_are_undone_wherever_the_stack_runs_out():
    found = {
        with_frames_left(frames, lambda: outcome(strict(Diver), "descend", 40)) for frames in range(60, 75)
    }
    assert found == {outcome(strict(Diver), "descend", 40)}


def test_a_repeated_command_draws_the_same_numbers_also_later_in_a_transaction():
    """A depth of 2,000 overflows the stack, so each command is rerun. A depth of 1 needs no rerun."""

    def drawn(levels):
        machine = strict(Diver)
        mark = machine.begin()
        for _ in range(3):
            call(machine, "dive", "plain", levels)
        machine.end(mark, undo=False)
        return list(machine.object.drawn)

    assert drawn(2_000) == drawn(1)
    assert len(set(drawn(1))) == 3


@pytest.mark.slow
def test_a_query_has_the_same_depth():
    assert everywhere(lambda: call(strict(Diver), "sound", 2_000)) == 1_999
    with pytest.raises(CommandFailed, match="raised RecursionError"):
        call(strict(Diver), "sound", -1)  # recurses without end


def test_an_old_log_has_pythons_recursion_limit_counted_from_the_command():
    machine = lenient(Diver)
    with recursion_limit(1_000):
        assert call(machine, "dive", "plain", 985) == 984  # more than the stack of this test has left
        assert call(machine, "guarded", 985) == 984
        assert call(machine, "guarded", 1_000) == -1  # the command caught the RecursionError
        with pytest.raises(CommandFailed):
            call(machine, "dive", "plain", 1_000)
    with recursion_limit(30_000):
        assert call(machine, "dive", "plain", 20_000) == 19_999


class Neighbour(Replicated):
    """Lets another server of the process begin a deep call while its command runs."""

    @command
    def dive(self, levels: int) -> int:
        MEANWHILE.pop()() if MEANWHILE else None
        return plain(levels)


MEANWHILE = []


def test_a_command_does_not_profit_from_a_limit_that_is_raised_for_another_thread():
    def with_high_limit():
        LARGE_STACK.run(int)
        sys.setrecursionlimit(50_000)

    machine = strict(Neighbour)
    MEANWHILE.append(with_high_limit)
    with recursion_limit(1_000):
        assert outcome(machine, "dive", CALLS_MAX)[0] is Outcome.FAILED
