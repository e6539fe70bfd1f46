"""Well-known histories, and the limits of a check."""

import random
import re
from ast import literal_eval

import pytest

from paxos_rsm.checker import Model, Operation, Verdict, check, linearizability, models
from paxos_rsm.checker.models import CasRegister, Counter, Lock, Register
from paxos_rsm.errors import HistoryError
from tests.support.forms import short_or_long
from tests.support.raised import raised
from tests.unit.checker.brute import execution
from tests.unit.checker.objects import OBJECTS

LINE = re.compile(r"(\d+) (\w+) ?([^=@ ]*)(?:=(\S+))? @([\d.]+)-([\d.]*)([?!]?)")


def history(*lines):
    """Parses operations on one key, each as ``process op input=output @call-return``.

    ``@1-?`` has an unknown outcome, and ``@1-2!`` has failed.
    """
    parsed = []
    for line in lines:
        match = LINE.fullmatch(line)
        assert match, line
        process, op, given, output, call, return_, mark = match.groups()
        value, answer = (literal_eval(text) if text else None for text in (given, output))
        status = {"": "ok", "?": "unknown", "!": "fail"}[mark]
        end = float(return_) if return_ else None
        parsed.append(Operation(int(process), op, "k", value, answer, float(call), end, status))
    return parsed


BAD = {
    # name: model, start of the reported operation, and history
    "stale read": (Register, "read() → 1", "1 write 1 @0-1", "1 write 2 @2-3", "2 read =1 @4-5"),
    "split brain": (
        *(Register, "read() → 2"),
        *("1 write 1 @0-1", "2 write 2 @0-1", "1 read =1 @2-3", "2 read =2 @4-5"),
    ),
    "lost update": (Counter, "get() → 1", "1 add 1 @0-3", "2 add 1 @1-4", "1 get =1 @5-6"),
    "two swaps of one value": (
        *(CasRegister, "cas((0, 2)) → True"),
        *("1 write 0 @0-1", "1 cas (0,1)=True @2-5", "2 cas (0,2)=True @3-6"),
    ),
    "a lock held twice": (
        *(Lock, "acquire() → 8"),
        *("1 acquire =7 @0-1", "2 acquire =8 @2-3", "1 release =True @4-5"),
    ),
    "a fencing token that goes back": (
        *(Lock, "acquire() → 6"),
        *("1 acquire =7 @0-1", "1 release =True @2-3", "2 acquire =6 @4-5"),
    ),
    "an add that counts twice": (Counter, "get() → 2", "1 add 1 @0-1", "2 get =2 @2-3"),
    "an unknown add that counts twice": (
        *(Counter, "get() → 2"),
        *("1 add 1 @0-?", "2 get =1 @2-3", "2 get =2 @4-5"),
    ),
    "dirty read of a write that failed": (
        *(Register, "read() → 2"),
        *("1 write 1 @0-1", "2 write 2 @2-3!", "1 read =2 @4-5"),
    ),
    "a read that goes back, between two clients": (
        *(Register, "read() → 1"),
        *("1 write 1 @0-1", "1 write 2 @2-9", "2 read =2 @3-4", "3 read =1 @5-6"),
    ),
    "a write of unknown outcome that comes and goes": (
        *(Register, "read() → 1"),
        *("1 write 1 @0-1", "2 write 2 @0.5-?", "3 read =2 @2-3", "3 read =1 @4-5"),
    ),
    "a value from the future": (Register, "read() → 1", "1 read =1 @0-1", "1 write 1 @2-3"),
    "an unknown write seen before it was called": (
        *(Register, "read() → 1"),
        *("1 read =1 @0-1", "1 write 1 @2-?"),
    ),
}


@pytest.mark.parametrize("name", BAD)
def test_a_known_bad_history_is_a_violation_that_blames_the_right_operation(name):
    model, words, *lines = BAD[name]
    ops = history(*lines)
    result = check(ops, model)
    assert (result.verdict, result.key) == (Verdict.VIOLATION, "k")
    assert not result
    (op,) = result.unplaced
    assert model().describe(op) == words
    assert words in result.reason
    assert result.states
    # Without the reported operation the rest is linearizable, so the report blames the right one.
    assert check([each for each in ops if each is not op], model) or name == "a lock held twice"


def test_a_failure_is_found_in_any_key_and_any_order_of_lines():
    stale = history(*BAD["stale read"][2:])
    others = [Operation(1, "write", key, key, None, key, key + 0.5) for key in range(50)]
    result = check([*others, *reversed(stale)], Register)
    assert result.verdict is Verdict.VIOLATION
    assert (result.key, result.partitions, result.operations) == ("k", 51, 53)
    assert [op.input for op in result.prefix] == [1, 2]


def test_equal_times_are_concurrent():
    assert check(history("1 write 1 @0-5", "2 read @5-6"), Register)
    assert not check(history("1 write 1 @0-5", "2 read @6-6"), Register)


def test_an_unknown_operation_may_take_effect_after_its_return():
    assert check(history("1 write 1 @0-1?", "2 read @2-3", "2 read =1 @4-5"), Register)


def test_empty_and_failed_only_histories_pass():
    assert check([], Register)
    assert check(history("1 write 1 @0-1!"), Register).operations == 0


def test_malformed_operations_are_refused():
    for ops, reason in (
        (history("1 read @3-2"), "before its call"),
        ([Operation(1, "read", "k", None, None, 0, None)], "there is no return time"),
        ([Operation(1, "read", ["a"], None, None, 0, 1)], "its key ['a'] is not hashable"),
    ):
        assert reason in raised(HistoryError, check, ops, Register)


def hard_history(count=26):
    """Returns concurrent additions and a read that fits no order.

    Every subset of the additions is a different state.
    """
    ops = [Operation(each, "add", "k", 1 << each, None, 0, 100 + each) for each in range(count)]
    return [*ops, Operation(99, "get", "k", None, -1, 0, 50)]


@pytest.fixture
def short_slices(monkeypatch):
    """Makes the check test its limits every 500 steps."""
    monkeypatch.setattr(linearizability, "SLICE_STEPS", 500)


@pytest.mark.usefixtures("short_slices")
def test_reaching_a_limit_gives_the_verdict_unknown():
    times = iter([0.0] * 3 + [10.0] * 1000)  # the clock jumps past the timeout of 5 s
    for limits, reason in (
        ({"timeout_s": 5, "clock": lambda: next(times)}, "5 s"),
        ({"steps_max": 1}, "1 steps"),
        ({"steps_max": 100}, "100 steps"),
        ({"steps_max": 2_000}, "2000 steps"),
        ({"configurations_max": 1_000}, "1000 configurations"),
    ):
        result = check(hard_history(), Counter, **{"clock": lambda: 0.0, **limits})
        assert (result.verdict, result.undecided) == (Verdict.UNKNOWN, ("k",)), limits
        assert not result
        assert result.reason.endswith(f"within {reason}"), limits
        assert result.steps <= limits.get("steps_max", 10_000) + 100, limits
    assert next(times) == 10


@pytest.mark.usefixtures("short_slices")
def test_a_hard_key_does_not_hide_the_violation_of_another():
    bad = [Operation(1, "get", "z", None, 5, 0, 1)]
    result = check([*hard_history(), *bad], Counter, steps_max=20_000, clock=lambda: 0.0)
    assert (result.verdict, result.key) == (Verdict.VIOLATION, "z")


@pytest.mark.usefixtures("short_slices")
def test_a_search_over_many_slices_reaches_a_verdict():
    result = check(hard_history(10), Counter, clock=lambda: 0.0)
    assert result.verdict is Verdict.VIOLATION
    assert result.steps > 2_500  # more than five slices


def test_hundreds_of_unknown_writes():
    """Most of the writes are never read, and some are read late, as in a chaos run.

    The history is checked with and without a stale read at the end.
    """
    rng = random.Random(5)
    atomic = OBJECTS["register"]

    def invent(rng, number):
        return rng.choice([("read", None), ("write", number)])

    ops = execution(
        rng,
        invent,
        atomic.answer,
        lambda: None,
        count=short_or_long(3000, 6000),
        processes=8,
        keys=2,
        unknown=0.15,
    )
    opened = [op for op in ops if op.status == "unknown" and op.op == "write"]
    assert len(opened) > 200
    result = check(ops, Register, steps_max=2_000_000, clock=lambda: 0.0)
    assert result.verdict is Verdict.LINEARIZABLE, result.reason

    # Make the last read of key 0 return an old value.
    reads = sorted(
        (op for op in ops if op.op == "read" and op.status == "ok" and op.key == 0),
        key=lambda op: op.call,
    )
    reads[-1].output = reads[len(reads) // 2].output
    result = check(ops, Register, steps_max=2_000_000, clock=lambda: 0.0)
    assert result.verdict is Verdict.VIOLATION, result.reason
    assert result.unplaced == (reads[-1],)


class Queue(Model):
    """A model as users write it, with two methods."""

    def init(self):
        return ()

    def step(self, state, op):
        if op.op == "push":
            return (*state, op.input)
        if not state:
            return models.ILLEGAL if op.status == "ok" and op.output is not None else state
        return state[1:] if op.status != "ok" or op.output == state[0] else models.ILLEGAL


def test_a_user_defined_model_is_checked():
    """The unknown pop can have removed 2, so 1 can be popped once, but not twice."""
    ops = history("1 push 1 @0-3", "2 push 2 @1-4", "3 pop @2-?", "1 pop =1 @5-6")
    assert check(ops, Queue)
    assert not check([*ops, *history("1 pop =1 @7-8")], Queue())
