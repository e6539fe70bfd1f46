"""A cluster that was founded from a backup: the log alone does not contain the whole state.

``settle`` delivers all messages. ``take`` removes messages in flight. ``hand(sender, to, message)`` delivers one
message. ``calm`` ticks without elections.
"""

import random

from paxos_rsm.paxos.configuration_changes import AddMember
from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.messages import CatchUp, CatchUpReply, Heartbeat
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import NO_BALLOT
from tests.unit.paxos.harness import SETTINGS, Cluster


def restored(*, crashed=0):
    """Returns three members that began with a restored state and have decided an entry.

    One of them may not know that yet.
    """
    cluster = Cluster(3)
    for host in cluster.hosts.values():
        host.node.withhold_beginning()
    cluster.make_lead(1)
    if crashed:
        cluster.crash(crashed)
    cluster.submit(1, b"a")
    cluster.calm()
    return cluster


def asked(cluster, sender):
    """Returns the answer of a member to a request for the whole log."""
    cluster.hand(sender, 1, CatchUp(1, 9))
    [(_, _, reply)] = cluster.take(CatchUpReply, 1, sender)
    return reply


def test_a_first_member_gets_the_log_from_slot_1():
    reply = asked(restored(), 2)
    assert [slot for slot, _ in reply.entries][:2] == [1, 2]
    assert reply.compacted_through == 0


def test_a_later_member_is_sent_to_fetch_a_snapshot_instead_of_the_log():
    cluster = restored()
    reply = asked(cluster, 4)
    assert (reply.entries, reply.compacted_through) == ((), 1)
    assert reply.decided_through == cluster.node(1).decided_through
    cluster.snapshot(1)
    assert asked(cluster, 4).compacted_through == cluster.node(1).compacted_through > 1


def test_a_server_that_joins_takes_a_snapshot_though_the_log_reaches_back_to_slot_1():
    cluster = restored()
    cluster.change(1, 7, AddMember(Member(0, 104, "n4", "http://n4:2380", learner=True, promote=True)))
    cluster.settle()
    cluster.add(4)
    cluster.introduce(1)
    cluster.settle()
    cluster.calm(6)
    assert not cluster.hosts[4].applied
    assert cluster.hosts[4].wants is not None
    assert cluster.fetch(4)

    cluster.calm(6)
    cluster.submit(1, b"after")
    cluster.calm()
    assert cluster.hosts[4].applied == cluster.hosts[1].applied

    configuration = cluster.node(1).configuration
    assert 4 in configuration.nodes


def test_a_first_member_that_has_lost_the_restored_state_applies_nothing_before_a_snapshot():
    cluster = restored(crashed=3)
    host = cluster.hosts[3]
    host.restart()
    disk = host.disk
    host.node = Node(
        3,
        SETTINGS,
        random.Random(0),
        promised=disk.promised,
        votes=dict(disk.votes),
        decided_through=disk.decided_through,
        restored=True,
        missing=True,
    )
    cluster.calm(8)
    assert not host.applied
    assert host.node.decided_through
    assert host.wants[1] == 1
    assert cluster.fetch(3)

    cluster.calm(8)
    assert host.applied == cluster.hosts[1].applied


def test_a_node_without_its_state_fetches_only_from_a_peer_that_has_decided_a_slot():
    node = Node(3, SETTINGS, random.Random(0), restored=True, missing=True)
    node.set_genesis(Cluster(3).configuration)
    for decided_through, asks in ((0, False), (1, True)):
        node.step(1, Heartbeat(NO_BALLOT, False, False, decided_through, 0, frozenset({1, 2, 3}), NO_BALLOT))
        wanted = None
        for _ in range(3 * SETTINGS.heartbeat_ticks):
            node.tick()
            wanted = node.ready().fetch_snapshot or wanted
        assert wanted == ((1, 1) if asks else None)


def test_a_node_without_its_state_tries_each_peer_in_turn():
    """Two servers without their state might ask only each other, and never get an answer."""
    node = Node(3, SETTINGS, random.Random(0), restored=True, missing=True)
    node.set_genesis(Cluster(3).configuration)
    asked = set()
    for _ in range(40):
        for sender in (1, 2):
            node.step(sender, Heartbeat(NO_BALLOT, False, False, 5, 0, frozenset({1, 2, 3}), NO_BALLOT))
        node.tick()
        if (wanted := node.ready().fetch_snapshot) is not None:
            asked.add(wanted)
    assert asked == {(1, 1), (2, 1)}
