"""A cluster forms only when all initial members have connected."""

from paxos_rsm.core.paxos.membership import Member
from paxos_rsm.core.replica.forming import InitialCluster


def member(number, incarnation=0):
    return Member(incarnation or 1000 + number, number, f"n{number}", f"http://n{number}:2380")


def test_it_is_complete_when_the_last_one_has_met():
    initial = InitialCluster(7, [1, 2, 3], member(1))
    assert initial.complete() is None
    assert initial.meet(member(3)) is None
    formed = initial.meet(member(2))
    assert [m.member_id for m in formed.members] == [1, 2, 3]
    assert (formed.cluster_id, formed.quorum.phase1, formed.quorum.phase2) == (7, 2, 2)


def test_a_stranger_counts_for_nobody():
    initial = InitialCluster(7, [1, 2], member(1))
    assert initial.meet(member(9)) is None
    assert set(initial.met) == {1}


def test_a_member_that_comes_with_a_new_directory_replaces_what_it_was():
    initial = InitialCluster(7, [1, 2], member(1))
    initial.meet(member(2, 55))
    formed = initial.meet(member(2, 66))
    assert formed.nodes == {1001, 66}


def test_a_flexible_quorum_is_what_was_asked_for():
    initial = InitialCluster(7, [1], member(1), phase2_quorum=1)
    formed = initial.complete()
    assert (formed.quorum.phase1, formed.quorum.phase2) == (1, 1)


def test_a_server_that_joins_forms_nothing():
    initial = InitialCluster(7, (), member(1))
    assert initial.complete() is None
    assert initial.meet(member(2)) is None
    assert initial.meet(member(1)) is None
