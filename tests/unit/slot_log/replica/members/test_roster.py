"""A cluster forms only when all initial members have connected."""

from types import SimpleNamespace

from paxos_rsm.paxos.membership import Member
from paxos_rsm.slot_log.replica.members.roster import InitialCluster, Roster


def member(number, incarnation=0):
    """Returns the member with this id. Its default incarnation is 1000 + number."""
    return Member(incarnation or 1000 + number, number, f"n{number}", f"http://n{number}:2380")


def formed(member_ids, *met, phase2_quorum=0):
    """Returns the last configuration that member 1 has formed after meeting these members, or None."""
    found = [None]
    initial = InitialCluster(7, member_ids, member(1), phase2_quorum)
    roster = Roster(SimpleNamespace(set_genesis=found.append), None, initial, 25)
    for each in (initial.me, *met):
        roster.meet(each)
    return found[-1]


def test_the_genesis_configuration_forms_when_the_last_member_has_connected():
    assert formed([1, 2, 3], member(3)) is None
    genesis = formed([1, 2, 3], member(3), member(2))
    assert [m.member_id for m in genesis.members] == [1, 2, 3]
    assert (genesis.cluster_id, genesis.quorum.phase1, genesis.quorum.phase2) == (7, 2, 2)


def test_a_server_that_is_no_initial_member_does_not_count():
    assert formed([1, 2], member(9)) is None
    assert formed([1, 2], member(9), member(2)).nodes == {1001, 1002}


def test_a_member_with_a_new_directory_replaces_its_earlier_incarnation():
    assert formed([1, 2], member(2, 55), member(2, 66)).nodes == {1001, 66}


def test_a_flexible_quorum_is_what_was_asked_for():
    quorum = formed([1, 2, 3], member(2), member(3), phase2_quorum=1).quorum
    assert (quorum.phase1, quorum.phase2) == (3, 1)


def test_a_server_that_is_no_initial_member_forms_nothing():
    assert formed((), member(2)) is None
    assert formed([2], member(2)) is None
