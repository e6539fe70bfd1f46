"""Each check of the trial accepts a correct history and rejects a wrong one."""

import pytest

from paxos_rsm.checker import Operation, Verdict
from paxos_rsm.checker.revisions import check_revisions
from paxos_rsm.slot_log.replica.checks.comparison import Difference, StateVerdict, describe_difference
from tests.campaigns.trial import checks
from tests.campaigns.trial.checks import Exercise, FencedWrite, SeenChange, WatchRecord

FIRST = FencedWrite(10, "n1", 5, [7, 5])
A, B, LOCKED, DELETED = CHANGES = [
    SeenChange(2, "a", "1"),
    SeenChange(2, "b", "2"),
    SeenChange(3, "trial/lock/1", ""),
    SeenChange(4, "a", None),
]
PUTS = {"success": [{"op": "put", "key": each.key, "input": each.value} for each in (A, B)]}
HISTORY = [
    Operation(1, "txn", "a", PUTS, {"revision": 2, "succeeded": True}, 1, 2),
    Operation(1, "delete", "a", None, {"revision": 4, "deleted": 1}, 5, 6),
]


def test_holders_may_follow_each_other():
    writes = [FencedWrite(13, "n2", 7, [7]), FIRST, FIRST._replace(revision=11)]
    assert list(checks.lock_errors(writes, [[5], [], [7]])) == []


@pytest.mark.parametrize(
    ("writes", "beliefs", "word"),
    [
        ([], [[5, 7]], "at once"),
        ([FencedWrite(11, "n2", 7, [5, 7])], [], "first"),
        ([FencedWrite(11, "n1", 5, [])], [], "first"),
        ([FencedWrite(11, "n2", 4, [4])], [], "increase"),
        ([FencedWrite(11, "n2", 5, [5])], [], "increase"),
    ],
)
def test_two_holders_are_found(writes, beliefs, word):
    [error] = checks.lock_errors([FIRST, *writes], beliefs)
    assert word in error


def test_a_watch_may_skip_compacted_revisions():
    watches = [
        WatchRecord("n1", 2, CHANGES),
        WatchRecord("n2", 2, [A, B], 4),
        WatchRecord("n2", 4, [DELETED]),
    ]
    assert list(checks.watch_errors(watches, HISTORY, 4)) == []


@pytest.mark.parametrize(
    ("changes", "compacted", "word"),
    [
        ([LOCKED, DELETED], None, "3 after 1"),
        ([A, B, DELETED], None, "4 after 2"),
        ([A, B, DELETED, LOCKED], None, "3 after 4"),
        ([A, B, LOCKED, *CHANGES], None, "2 after 3"),
        ([A, B, LOCKED, LOCKED, DELETED], None, "duplicate"),
        ([A, LOCKED, DELETED], None, "instead"),
        ([B, A, LOCKED, DELETED], None, "instead"),
        ([A, B, LOCKED, DELETED._replace(value="")], None, "instead"),
        ([A, B, LOCKED], None, "ended"),
        ([A, B], 3, "available"),
    ],
)
def test_a_wrong_watch_is_found(changes, compacted, word):
    assert word in " ".join(checks.watch_errors([WatchRecord("n1", 2, changes, compacted)], HISTORY, 4))


def test_watches_must_agree_on_unrecorded_keys():
    other = WatchRecord("n2", 3, [LOCKED._replace(value=None), DELETED])
    [error] = checks.watch_errors([WatchRecord("n1", 2, CHANGES), other], HISTORY, 4)
    assert "instead" in error


@pytest.mark.parametrize(
    ("seen", "status", "verdict"),
    [
        ([LOCKED], "fail", Verdict.LINEARIZABLE),
        ([], "fail", Verdict.LINEARIZABLE),
        ([SeenChange(3, "c", "3")], "unknown", Verdict.LINEARIZABLE),
        ([SeenChange(3, "c", "3")], "fail", Verdict.VIOLATION),
        ([SeenChange(3, "a", "1")], "unknown", Verdict.VIOLATION),
    ],
)
def test_a_gap_does_not_excuse_a_refused_or_repeated_write(seen, status, verdict):
    added = list(checks.explain_gaps([3], [WatchRecord("n1", 3, seen)]))
    added.append(Operation(2, "put", "c", "3", call=3, status=status))
    for op in added:
        op.return_ = None if op.status == "unknown" else 9
    assert check_revisions([*HISTORY, *added]).verdict is verdict


@pytest.mark.parametrize(
    ("allowed", "errors", "outcome"),
    [
        ([], {"Unavailable": 1}, "ok"),
        (["a put"], {}, "violation"),
        ([], {"PermissionDenied": 1}, "violation"),
        ([], {"Unauthenticated": 1}, "violation"),
    ],
)
def test_wrong_rights_are_found(allowed, errors, outcome):
    assert checks.check_of("users", checks.access_errors(allowed, errors), "").outcome == outcome


def test_alarming_log_lines_are_found():
    good = "connected to member 'n2' at https://127.0.0.1:1"
    bad = [
        good.replace("https", "http"),
        "a logged change does not fit an object, which is now quarantined",
        describe_difference(Difference(StateVerdict.MINORITY, (2, 3), 64, 0), {}),
    ]
    assert list(checks.log_errors({"n1": "\n".join([good, *bad])})) == [f"n1: {line}" for line in bad]


def test_a_part_that_was_not_exercised_fails_the_trial():
    counts = dict.fromkeys(Exercise, 1)
    assert checks.check_counts(counts).outcome == "ok"
    assert checks.check_counts(counts | {"faults": 0}).outcome == "unknown"
    for absent in Exercise:
        assert checks.check_counts(dict.fromkeys(set(Exercise) - {absent}, 1)).outcome == "unknown"
