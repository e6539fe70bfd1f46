"""The result of a run is its worst check. A check that proved nothing is no success."""

import pytest

from paxos_rsm.testing.chaos.outcome import Check
from tests.unit.testing.chaos.samples import sample

OK = Check("a", "ok", "")
BAD = Check("b", "violation", "")
OPEN = Check("c", "unknown", "")


@pytest.mark.parametrize(
    ("checks", "word", "status"),
    [
        ([OK], "ok", 0),
        ([OK, BAD], "violation", 1),
        ([OK, OPEN], "unknown", 4),
        ([OPEN, BAD], "violation", 1),
        ([], "unknown", 4),
    ],
)
def test_the_verdict_and_exit_status_follow_the_worst_check(checks, word, status):
    result = sample(checks=checks)
    assert (result.word, result.exit_status) == (word, status)
    assert result.headline()


def test_skipped_faults_make_a_run_incomplete_unless_allowed():
    skipped = {fault.number: "this machine lacks disk" for fault in sample().plan.faults}
    result = sample(occurrences=[], skipped=skipped, missing=("disk",))
    assert (result.word, result.exit_status) == ("incomplete", 4)
    assert result.not_shown == {"leader-kill": "this machine lacks disk"}
    assert "leader-kill" in result.headline()
    result.allow_missing = True
    assert (result.word, result.exit_status) == ("ok", 0)


def test_a_kind_that_was_injected_at_least_once_counts_as_tested():
    assert sample(skipped={0: "nobody led"}).not_shown == {}


def test_a_violation_exits_1_even_if_missing_faults_are_allowed():
    assert sample(checks=[BAD], occurrences=[], skipped={0: "why"}, allow_missing=True).exit_status == 1
