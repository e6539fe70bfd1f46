"""Valid configurations, and which one governs each slot. Node n has the incarnation n and the member id 100 + n.

``led()`` is a cluster of three that host 1 leads, with slot 1 decided.
"""

from dataclasses import replace

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.paxos.membership import Configuration, ConfigurationHistory, Member
from paxos_rsm.paxos.quorum import QuorumSizes
from tests.unit.paxos.harness import Cluster, led, members

THREE = members(3)


@pytest.mark.parametrize(
    ("field", "says"),
    [
        ("incarnation", "share one incarnation"),
        ("member_id", "share one member id"),
        ("name", "share one name"),
    ],
)
def test_members_share_nothing_that_names_them(field, says):
    first, second = THREE.members[:2]
    twin = replace(second, **{field: getattr(first, field)})
    with pytest.raises(ConfigError, match=says):
        replace(THREE, members=(first, twin, THREE.members[2])).validate()


def test_a_configuration_has_members_and_quorums_for_as_many():
    with pytest.raises(ConfigError, match="at least one member"):
        Configuration(7, (), QuorumSizes.majority(0)).validate()
    with pytest.raises(ConfigError, match="for 5 voters, but there are 3"):
        replace(THREE, quorum=QuorumSizes.majority(5)).validate()
    with pytest.raises(ConfigError, match="can miss"):
        replace(THREE, quorum=QuorumSizes(3, 1, 2)).validate()
    THREE.validate()


def test_learners_count_in_no_quorum_and_may_have_no_incarnation_yet():
    learner = Member(4, 104, "n4", "http://n4", learner=True)
    pending = Member(0, 105, "", "http://n5", learner=True, promote=True)
    grown = replace(THREE, members=(*THREE.members, learner, pending))
    grown.validate()
    assert grown.nodes == THREE.nodes
    assert grown.everybody == {1, 2, 3, 4}
    assert not grown.is_phase1_quorum([1, 4])
    assert grown.by_member_id(105) is pending
    with pytest.raises(ConfigError, match="a voter has no incarnation"):
        replace(grown, members=(*THREE.members[:2], replace(pending, learner=False))).validate()
    with pytest.raises(ConfigError, match="members again: \\[2\\]"):
        replace(THREE, removed=(2,)).validate()


def test_only_members_count_towards_a_quorum():
    assert THREE.is_phase1_quorum([1, 3])
    assert not THREE.is_phase1_quorum([1, 4, 5])
    assert not THREE.is_phase2_quorum([1, 1, 1])
    flexible = members(5, phase2=2)
    assert flexible.is_phase2_quorum([4, 5])
    assert not flexible.is_phase1_quorum([1, 2, 3])
    assert flexible.is_phase1_quorum([1, 2, 3, 4])


def test_a_member_is_found_by_its_incarnation_only():
    found = THREE.by_incarnation(2)
    assert found.name == "n2"
    assert THREE.by_incarnation(102) is None


def test_a_change_governs_from_the_next_slot_on():
    history = ConfigurationHistory()
    assert history.governing(1) is None
    assert history.current is None

    history.decided(1, THREE)
    five = members(5)
    history.decided(9, five)
    assert history.governing(2) is THREE
    assert history.governing(9) is THREE
    assert history.governing(10) is five
    assert history.current is five

    history.forget(8)
    assert history.governing(9) is THREE
    history.forget(9)
    assert (history.changed_by(8), history.changed_by(9), history.governing(10)) == (None, (9, five), five)


def test_slot_1_is_governed_by_every_initial_member():
    history = ConfigurationHistory()
    assert history.newest is None
    history.set_genesis(THREE)
    founders = history.governing(1)
    assert founders.members == THREE.members
    assert founders.quorum == QuorumSizes.unanimous(3)
    assert (history.forming, history.newest) == (THREE, founders)

    history.decided(1, THREE)
    assert history.newest == history.governing(2) == THREE
    history.set_genesis(replace(THREE, cluster_id=9))
    assert history.newest == THREE, "the decided configuration counts, not the initial one"


def test_set_genesis_is_ignored_once_the_genesis_entry_is_decided():
    cluster = Cluster(3)
    leader = cluster.node(cluster.elect())
    leader.set_genesis(members(5))
    assert leader.configuration == THREE
    assert leader.proposer.leading


def test_a_member_without_the_genesis_entry_learns_the_configuration_from_the_leader():
    cluster = led()
    cluster.crash(3)
    cluster.hosts[3].disk.votes.clear()
    cluster.hosts[3].disk.decided_through = 0
    cluster.restart(3, meet=False)
    cluster.run(2)
    assert cluster.node(3).configuration == cluster.configuration
