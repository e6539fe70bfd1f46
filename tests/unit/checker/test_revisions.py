"""Histories of a whole store: a comparison with the brute-force checker, and violations that only revisions show."""

import copy
import dataclasses
import random
import time
from itertools import combinations

import pytest

from paxos_rsm.checker import Operation, Verdict, check_revisions
from paxos_rsm.errors import HistoryError
from tests.support.raised import raised
from tests.unit.checker.brute import brute, conditions, copied, ordered
from tests.unit.checker.objects import RevisionStore, store_history


def legal_history(seed, count):
    """Returns a random linearizable history of ``count`` operations on a store."""
    rng = random.Random(seed)
    return store_history(rng, count=count, **conditions(rng))


def whole_store(history):
    """Returns the verdict of the brute-force checker, with the whole store as one state."""

    class Whole(RevisionStore):
        def step(self, state, op):
            return super().step(state, op.input)

    return brute(Whole(), [dataclasses.replace(op, key=0, input=op) for op in history])


def perturbed(rng, history):
    """Changes one answer or outcome of the history slightly."""
    ops = copied(history)
    op = rng.choice(ops)
    if op.status != "ok":
        op.status = "fail" if op.status == "unknown" else "unknown"
        return ops
    op.output = output = copy.deepcopy(op.output)
    change = rng.choice([-1, 1])
    places = [output, *(output.get("responses") or ())]
    kvs = [
        kv for place in places for kv in (place.get("kv"), place.get("prev_kv"), *place.get("kvs", ())) if kv
    ]
    if kvs and rng.random() < 0.6:
        field = rng.choice(["value", "create_revision", "mod_revision", "version"])
        kv = rng.choice(kvs)
        kv[field] = rng.choice("xy") if field == "value" else kv[field] + change
    elif op.op == "delete" and rng.random() < 0.5:
        output["deleted"] = 1 - output["deleted"]
    else:
        output["revision"] += change
    return ops


def test_every_execution_is_linearizable():
    for seed in range(100):
        history = legal_history(seed, seed // 2)
        result = check_revisions(history, steps_max=200_000, clock=lambda: 0.0)
        assert result.ok, (seed, result.reason)
        order = result.orders[None]
        assert {id(op) for op in history if op.status == "ok"} <= {id(op) for op in order}, seed
        assert not any(ordered(late, early) for early, late in combinations(order, 2)), seed
        state = RevisionStore().init()
        for op in order:
            state = RevisionStore().step(state, op)
            assert isinstance(state, tuple), seed


@pytest.mark.slow
def test_the_verdict_on_perturbed_histories_matches_brute_force():
    legal = 0
    for seed in range(300):
        history = perturbed(random.Random(seed), legal_history(seed, 1 + seed % 6))
        result = check_revisions(history)
        expected = "linearizable" if whole_store(history) else "violation"
        assert result.verdict.value == expected, (seed, result.reason)
        legal += result.ok
    assert 30 < legal < 270, "too few legal or illegal histories"


def put(key, value, revision, call, return_, **more):
    """Returns a put that was acknowledged with this revision."""
    return Operation(1, "put", key, value, {"revision": revision, **more}, call, return_)


def unknown_put(key, value, call):
    """Returns a put whose outcome is unknown."""
    return Operation(9, "put", key, value, None, call, None, "unknown")


def get(key, header, kv, call, return_, **given):
    """Returns a get that found ``kv`` and was answered at the revision ``header``."""
    return Operation(2, "get", key, given or None, {"revision": header, "kv": kv}, call, return_)


def kv(value, mod, version=1):
    """Returns a key as an answer shows it."""
    return {"value": value, "mod_revision": mod, "version": version}


def txn(given, output, call):
    """Returns a transaction. Without an output, its outcome is unknown."""
    status, end = ("unknown", None) if output is None else ("ok", call + 1)
    return Operation(1, "txn", None, given, output, call, end, status)


BOTH = {"success": [{"op": "put", "key": key, "input": "1"} for key in "ab"]}
BRANCHES = {
    "compare": [{"key": "a", "target": "value", "value": "1"}],
    "failure": [{"op": "put", "key": "a", "input": "2"}],
}

A2, A3 = put("a", "1", 2, 0, 1), put("a", "2", 3, 2, 3)
BAD = {
    "both made revision 2": [put("a", "1", 2, 0, 9), put("b", "2", 2, 0, 9)],
    "made revision 2, after put of 'a'": [put("a", "1", 3, 0, 1), put("b", "2", 2, 2, 3)],
    "was answered from revision 2, after": [A2, A3, get("b", 2, None, 4, 5)],
    "a write took effect twice": [put("a", "1", 3, 0, 1), get("a", 3, kv("1", 3, 2), 2, 3)],
    "a failed write took effect": [
        Operation(1, "put", "a", "1", None, 0, 1, "fail"),
        get("a", 2, kv("1", 2), 2, 3),
    ],
    # a stale value under a fresh header
    "although put of 'a' by process 1, called at 2 wrote the key at revision 3": [
        *(A2, A3, get("a", 3, kv("1", 2), 4, 5))
    ],
    "shows '2' as written at revision 2, but put of 'a'": [A2, get("a", 2, kv("2", 2), 2, 3)],
    # an unknown write before it was called
    "can have made revision 2": [put("a", "1", 3, 0, 1), unknown_put("b", "2", 2)],
    # an unknown write in two gaps
    "more than 1 of them": [unknown_put("b", "2", 0), put("a", "1", 4, 0, 1)],
    # a transaction on the wrong branch
    "succeeded: False instead of True": [
        *(A2, txn(BRANCHES, {"revision": 3, "succeeded": False, "responses": [{}]}, 2))
    ],
    # half of a transaction
    "the keys": [
        txn(BOTH, {"revision": 2, "succeeded": True}, 0),
        Operation(2, "range", "a", {"range_end": "c"}, {"revision": 2, "kvs": [{"key": "a"}]}, 2, 3),
    ],
    # an unknown transaction that was half seen
    "returned kv: nothing instead of '1'": [
        *(txn(BOTH, None, 0), get("a", 2, kv("1", 2), 2, 3), get("b", 2, None, 4, 5))
    ],
}


@pytest.mark.parametrize("reason", BAD)
def test_a_known_bad_history_is_a_violation_with_the_expected_reason(reason):
    result = check_revisions(BAD[reason])
    assert result.verdict is Verdict.VIOLATION
    assert reason in result.reason
    assert result.unplaced
    assert not result.orders


def test_unknown_writes_fill_gaps():
    """No acknowledged put has revision 3 or 4, so the two unknown puts must have created them."""
    history = [
        put("a", "1", 2, 0, 1),
        unknown_put("a", "2", 0.5),
        unknown_put("b", "3", 0.5),
        put("a", "4", 5, 2, 3, prev_kv=kv("2", 3, 2)),
        get("a", 5, kv("4", 5, 3), 4, 5),
    ]
    result = check_revisions(history)
    assert result.ok
    assert [op.input for op in result.orders[None]] == ["1", "2", "3", "4", None]


def test_the_search_backtracks_from_a_wrong_order_of_unknown_writes():
    """Only the count of the late range read shows in which order the two unknown writes ran."""
    moves = {
        "success": [{"op": "put", "key": "a", "input": "x"}, {"op": "put", "key": "b", "input": "x"}],
        "compare": [{"key": "a", "target": "value", "value": "1"}],
        "failure": [{"op": "put", "key": "c", "input": "x"}],
    }
    history = [
        Operation(1, "txn", None, moves, None, 0, None, "unknown"),
        unknown_put("a", "1", 0),
        put("d", "1", 4, 0, 1),
        Operation(2, "range", "a", {"range_end": "z", "limit": 9}, {"revision": 4, "count": 3}, 2, 3),
    ]
    assert check_revisions(history).ok
    history[-1].output["count"] = 4
    assert check_revisions(history).verdict is Verdict.VIOLATION


def test_historical_and_serializable_reads_must_match_their_revision():
    history = [
        put("a", "1", 2, 0, 1),
        put("a", "2", 3, 2, 3),
        get("a", 3, kv("1", 2), 4, 5, revision=2),
        get("a", 2, kv("1", 2), 6, 7, serializable=True),
    ]
    assert check_revisions(history).ok

    # The read at revision 2 shows the value of revision 3.
    history[2].output["kv"] = kv("2", 3, 2)
    assert not check_revisions(history).ok

    # The serializable read shows a value that revision 2 did not have.
    history[2:] = [get("a", 2, kv("2", 2), 6, 7, serializable=True)]
    assert not check_revisions(history).ok


def test_an_incomplete_history_is_unknown_where_others_may_have_written():
    """No operation of the history explains the revisions 2 to 6."""
    history = [put("a", "1", 7, 0, 1)]
    assert check_revisions(history).verdict is Verdict.VIOLATION
    result = check_revisions(history, complete=False)
    assert result.verdict is Verdict.UNKNOWN
    assert not result
    assert check_revisions(history, initial_revision=6).ok
    assert "set initial_revision" in check_revisions(history, initial_revision=8).reason


def test_the_history_of_a_restored_store_needs_its_initial_revision():
    history = [put("a", "1", 10**15 + 1, 0, 1)]
    assert "initial_revision" in check_revisions(history).reason
    assert check_revisions(history, initial_revision=10**15).ok


def test_reaching_the_step_or_time_limit_gives_the_verdict_unknown():
    history = [put("a", str(revision), revision, revision, revision + 0.5) for revision in range(2, 3000)]
    assert check_revisions(history).ok
    result = check_revisions(history, steps_max=100)
    assert (result.verdict, result.ok) == (Verdict.UNKNOWN, False)
    times = iter([0.0, *[100.0] * 100])
    result = check_revisions(history, timeout_s=60, clock=lambda: next(times))
    assert result.verdict is Verdict.UNKNOWN


def test_malformed_operations_are_refused():
    for op, words in (
        (Operation(1, "read", "a", None, None, 0, 1), "not an operation of a store with revisions"),
        (Operation(1, "put", "a", "1", None, 0, 1), "is invalid"),
        (Operation(1, "put", "a", "1", {}, 0, 1), "no 'revision'"),
        (Operation(1, "put", "a", "1", {"revision": "2"}, 0, 1), "not an integer"),
        (Operation(1, "delete", "a", None, {"revision": 2}, 0, 1), "no 'deleted'"),
        (Operation(1, "txn", None, {}, {"revision": 2}, 0, 1), "no 'succeeded'"),
        (Operation(1, "put", "a", "1", {"revision": 2}, 1, 0), "before its call"),
    ):
        assert words in raised(HistoryError, check_revisions, [op]), words


@pytest.mark.slow
def test_hundreds_of_unknown_writes_are_ordered_within_the_step_limit():
    """Only versions and missing keys show which write belongs to which gap."""
    rng = random.Random(3)
    history = []
    kvs = {}
    revision = 1
    for number in range(6000):
        key, call = f"k{rng.randrange(300)}", number * 2.0
        if rng.random() < 0.5:
            found = kvs.get(key)
            shown = found and dict(
                zip(("value", "create_revision", "mod_revision", "version"), found, strict=True)
            )
            history.append(get(key, revision, shown, call, call + 1))
            continue
        unsure = rng.random() < 0.1
        if not unsure or rng.random() < 0.5:
            revision += 1
            old = kvs.get(key)
            kvs[key] = (f"v{number}", old[1] if old else revision, revision, old[3] + 1 if old else 1)
        history.append(
            unknown_put(key, f"v{number}", call)
            if unsure
            else put(key, f"v{number}", revision, call, call + 1)
        )
    result = check_revisions(history, steps_max=300_000, clock=time.monotonic)
    assert result.ok, result.reason
    assert len([op for op in result.orders[None] if op.status == "unknown"]) > 100
