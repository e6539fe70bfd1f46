"""The problems and notes that follow from the members' comparison of their whole states."""

import re

from paxos_rsm.server.monitoring.problems import problems_of
from paxos_rsm.server.monitoring.reported_states import notes
from paxos_rsm.v1 import admin_pb2 as pb
from tests.unit.server.monitoring.reports import server


def reports(*statuses):
    """Returns the reports of n1, n2, ..., each with these further fields in its status."""
    servers = [server(number) for number in range(1, len(statuses) + 1)]
    for each, fields in zip(servers, statuses, strict=True):
        each.status.MergeFrom(pb.StatusResponse(**fields))
    return servers


def differing(*others):
    return reports(*({"differs_from": names.split(), "difference": "slots 3 to 9"} for names in others))


def named(problem):
    return re.findall(r"\bn\d\b", problem.text)


def test_equal_states_have_no_note():
    assert list(notes(reports({}, {}, {}))) == []


def test_different_digests_are_one_note_that_names_the_odd_member_first():
    servers = differing("n3", "n3", "n1 n2")
    (note,) = notes(servers)
    assert (note.alert, named(note)) == ("PaxosStatesDiffer", ["n3", "n1", "n2"])
    assert "slots 3 to 9" in note.text
    assert "by themselves" in note.remedy
    assert not problems_of(servers)


def test_no_member_is_singled_out_if_all_differ():
    (note,) = notes(differing("n2 n3", "n1 n3", "n1 n2"))
    assert "states of n1, n2, n3" in note.text


def test_different_results_on_any_member_turn_the_note_into_a_warning():
    servers = differing("n3", "n3", "n1 n2")
    servers[1].status.results_differ, servers[1].status.difference = True, "slots 5 to 6"
    (problem,) = problems_of(servers)
    assert (problem.alert, problem.critical) == ("PaxosStatesDiffer", False)
    assert "slots 5 to 6" in problem.text
    assert list(notes(servers)) == []


def test_the_member_that_has_run_longest_names_the_slots():
    servers = differing("n3", "n3", "n1 n2")
    servers[1].started_at_ms -= 1
    servers[1].status.difference = "slots 5 to 6"
    assert "slots 5 to 6" in next(notes(servers)).text


def test_members_that_sit_out_or_owe_a_snapshot_are_notes_without_an_alert():
    servers = reports(
        {"upgrade_is_unsaved": True}, {"not_compared": "too slow"}, {"not_compared": "too slow"}
    )
    absent, unsaved = notes(servers)
    assert (set(named(absent)), "too slow" in absent.text, absent.alert) == ({"n2", "n3"}, True, "")
    assert (named(unsaved), "gates" in unsaved.remedy, unsaved.alert) == (["n1"], True, "")
    assert not problems_of(servers)
