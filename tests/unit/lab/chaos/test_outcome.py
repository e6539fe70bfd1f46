"""The result of a run is its worst check. A check that proved nothing is no success."""

import pytest

from paxos_rsm.lab.chaos.outcome import Check
from tests.unit.lab.chaos.samples import sample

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
def test_as_bad_as_the_worst_check(checks, word, status):
    result = sample(checks=checks)
    assert (result.word, result.exit_status) == (word, status)
    assert result.headline()


def test_what_the_machine_could_not_do_is_no_pass_unless_allowed():
    skipped = {fault.number: "this machine lacks disk" for fault in sample().plan.faults}
    result = sample(occurrences=[], skipped=skipped, missing=("disk",))
    assert (result.word, result.exit_status) == ("incomplete", 4)
    assert result.not_shown == {"leader-kill": "this machine lacks disk"}
    assert "leader-kill" in result.headline()
    result.allow_missing = True
    assert (result.word, result.exit_status) == ("ok", 0)


def test_a_kind_that_struck_at_least_once_was_shown():
    assert sample(skipped={0: "nobody led"}).not_shown == {}


def test_a_violation_is_one_also_where_faults_are_missing():
    assert sample(checks=[BAD], occurrences=[], skipped={0: "why"}, allow_missing=True).exit_status == 1
