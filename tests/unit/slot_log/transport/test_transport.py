"""Real transports on loopback ports. ``start`` waits until the peers are connected.

A test peer records its transport's callbacks in lists such as ``up``, ``down``, ``received`` and ``refused``.
"""

import asyncio
import errno
import logging
from dataclasses import replace
from types import SimpleNamespace

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.paxos.messages import (
    Accept,
    Accepted,
    Envelope,
    Heartbeat,
    Promise,
    ReadRequest,
)
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Batch
from paxos_rsm.slot_log.codec.boots import Boot
from paxos_rsm.slot_log.transport import transport as module
from paxos_rsm.slot_log.transport.handshake import LEVEL_MIN, RefusalReason
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.peer_frames import pack
from tests.support.network import refuse_binds
from tests.unit.slot_log.transport.helpers import (
    close,
    configuration_of,
    free_ports,
    hello_of,
    make_peer,
    make_peers,
    restarted,
    start,
    until,
    url_of,
    wiped,
)
from tests.unit.slot_log.transport.raw import forwarding

BALLOT = Ballot(1, 1001)


@pytest.fixture
def soon_parted(monkeypatch):
    """Closes streams of removed members after 0.5 s instead of 5 s."""
    monkeypatch.setattr(module, "REMOVED_GRACE_S", 0.5)


def rebooted(peer, members, **changes):
    """Returns a new process of the same server, with these changes to its Hello."""
    return make_peer(restarted(peer.hello, **changes), [each.hello for each in members])


async def test_three_servers_meet_and_talk():
    peers = make_peers(3)
    await start(*peers)
    for peer in peers:
        others = sorted((each for each in peers if each is not peer), key=lambda each: each.node)
        assert sorted(peer.up, key=lambda member: member.incarnation) == [o.hello.member for o in others]
        message = ReadRequest(peer.hello.member.member_id)
        peer.transport.send([Envelope(other.node, message) for other in others])
    await until(lambda: all(len(peer.received) == 2 for peer in peers))
    for peer in peers:
        assert sorted(peer.received, key=lambda each: each[0]) == [
            (other.node, ReadRequest(other.hello.member.member_id)) for other in peers if other is not peer
        ]
    await close(*peers)
    assert not any(peer.down or peer.refused for peer in peers)


async def test_a_message_to_several_is_encoded_once(monkeypatch):
    peers = make_peers(3)
    await start(*peers)
    packed = []

    def counting(message):
        packed.append(message)
        return pack(message)

    monkeypatch.setattr(module, "pack", counting)
    beat = Heartbeat(BALLOT, True, True, 0, 0, frozenset({1001}), BALLOT)
    equal = Heartbeat(BALLOT, True, True, 0, 0, frozenset({1001}), BALLOT)
    others = [peer.node for peer in peers[1:]]
    peers[0].transport.send([Envelope(4242, ReadRequest(2**70))])  # to a stranger, and cannot be encoded
    peers[0].transport.send([Envelope(n, m) for m in (beat, equal) for n in (*others, 4242, peers[0].node)])
    await until(lambda: all(len(peer.received) == 2 for peer in peers[1:]))
    assert len(packed) == 2
    assert packed[0] is beat
    assert packed[1] is equal


@pytest.mark.slow
async def test_a_server_that_reaches_no_member_warns_and_says_what_to_do(monkeypatch, caplog):
    monkeypatch.setattr(module, "ALONE_S", 0.5)
    caplog.set_level(logging.WARNING)
    peers = make_peers(2)
    pending = replace(hello_of(3).member, incarnation=0, name="")
    configuration = configuration_of(*(peer.hello for peer in peers))
    configuration = replace(configuration, members=(*configuration.members, pending))
    peers[0].transport.set_configuration(configuration)
    await start(*peers)
    assert "reached" not in caplog.text

    await close(peers[1])
    await until(lambda: "no other member has been reached" in caplog.text)
    assert f"n2 ({peers[1].hello.member.peer_url}). Start them" in caplog.text
    assert "If 'n1' (id 1) is not in it" in caplog.text
    assert "`paxos-rsm member add n1 --peer-urls http://127.0.0.1:" in caplog.text


async def test_a_removed_server_does_not_warn_that_it_reaches_no_member(monkeypatch, caplog):
    """Only one member has refused it and the other is away, so it does not stop yet."""
    monkeypatch.setattr(module, "ALONE_S", 0.001)
    a, b, c = make_peers(3)
    formed(a, a.hello, b.hello, removed=(c.node,))
    formed(c, a.hello, b.hello, c.hello)
    await a.transport.start()
    await c.transport.start()
    await until(lambda: c.refused)
    assert not c.refused[0].fatal

    caplog.clear()
    c.transport._warn_of_missing_peers()
    assert "reached" not in caplog.text


async def test_a_server_among_members_that_are_too_old_does_not_suspect_its_removal(monkeypatch, caplog):
    monkeypatch.setattr(module, "ALONE_S", 0)
    new, old = make_peers(2)
    old.hello = replace(old.hello, level=LEVEL_MIN - 1)
    for peer in (new, old):
        formed(peer, new.hello, old.hello)
        await peer.transport.start()
    await until(lambda: "too old to work with" in caplog.text)

    caplog.clear()
    new.transport._warn_of_missing_peers()
    assert "removed" not in caplog.text


async def test_the_only_member_does_not_warn_of_missing_peers(monkeypatch, caplog):
    """The cluster has one member. Another was added and has not joined yet."""
    monkeypatch.setattr(module, "ALONE_S", 0)
    (peer,) = make_peers(1)
    pending = replace(hello_of(3, free_ports(1)[0]).member, incarnation=0, name="", learner=True)
    alone = configuration_of(peer.hello)
    peer.transport.set_configuration(replace(alone, members=(*alone.members, pending)))
    await peer.transport.start()
    assert caplog.text == ""


@pytest.mark.slow
async def test_both_members_warn_if_only_one_can_connect(monkeypatch, caplog):
    """One of the members listens at another address than it was added with."""
    monkeypatch.setattr(module, "ALONE_S", 0.5)
    caplog.set_level(logging.WARNING)
    here, deaf = (hello_of(number, port) for number, port in enumerate(free_ports(2), 1))
    peers = [make_peer(here, [here, deaf]), make_peer(deaf, [here, deaf], listens=False)]
    for peer in peers:
        peer.transport.set_configuration(configuration_of(here, deaf))
        await peer.transport.start()
    at = deaf.member.peer_url
    unreached = f"member 'n2' is connected to this server, and has not been reached at {at}"
    uncalled = f"It tries {at}: check that this server listens there"
    await until(lambda: unreached in caplog.text and uncalled in caplog.text)
    assert "no other member" not in caplog.text


@pytest.mark.slow
async def test_a_stream_that_breaks_each_time_counts_as_missing(monkeypatch, caplog):
    monkeypatch.setattr(module, "ALONE_S", 0.5)
    peers = make_peers(2)
    await start(*peers)
    peers[0].transport.set_configuration(configuration_of(*(peer.hello for peer in peers)))
    link = peers[1].transport._links[1]

    def has_warned():
        if link.node is not None:
            link.disconnect()
        return "member 'n2' has not connected to this server" in caplog.text

    await until(has_warned)


@pytest.mark.slow
async def test_a_cluster_that_does_not_form_says_who_is_missing(monkeypatch, caplog):
    monkeypatch.setattr(module, "ALONE_S", 0.5)
    peers = make_peers(3)
    await start(*peers[:2])
    await until(lambda: "the cluster has not formed" in caplog.text)
    missing = peers[2].hello.member.peer_url
    assert all(f"Missing: {missing}. Start" in each.message for each in caplog.records)


async def test_a_server_does_not_dial_a_predecessor_at_its_own_address():
    """A server that replaced another at the same address finds its predecessor in the log."""
    ours, other = make_peers(2)
    predecessor = replace(hello_of(9).member, peer_url=ours.hello.member.peer_url, name="gone")
    before = configuration_of(other.hello)
    ours.transport.set_configuration(replace(before, members=(*before.members, predecessor)))
    await start(ours, other)
    assert list(dialed(ours)) == [2]

    ours.transport.set_configuration(configuration_of(ours.hello, other.hello))
    moved = replace(predecessor, member_id=10, peer_url=hello_of(10, free_ports(1)[0]).member.peer_url)
    ours.transport.set_configuration(replace(before, members=(*before.members, moved)))
    assert list(dialed(ours)) == [2, 10]


async def test_a_server_knows_whether_all_members_are_up():
    hellos = [hello_of(number, port) for number, port in enumerate(free_ports(3), 1)]
    peers = [make_peer(hello, hellos) for hello in hellos]
    first = peers[0].transport
    await start(*peers)
    assert not first.all_are_up(), "it is not known who the members are"
    for peer in peers:
        peer.transport.set_configuration(configuration_of(*hellos))
    assert first.all_are_up()
    await close(peers[2])
    await until(lambda: not first.all_are_up())


async def test_a_new_version_of_the_machine_counts_when_learners_have_it_too():
    hellos = [hello_of(number, port, machine_versions={7: 2}) for number, port in enumerate(free_ports(3), 1)]
    hellos[2] = replace(hellos[2], machine_versions={7: 1})
    peers = [make_peer(hello, hellos) for hello in hellos]
    first = peers[0].transport
    await start(*peers)
    voters, learner = configuration_of(*hellos[:2]), replace(hellos[2].member, learner=True)
    for peer in peers:
        peer.transport.set_configuration(replace(voters, members=(*voters.members, learner)))
    assert first.least_versions() == {7: 1}

    await close(peers[2])
    await until(lambda: first.least_versions() == {7: 0})
    await rebooted(peers[2], peers, machine_versions={7: 2}).transport.start()
    await until(lambda: first.least_versions() == {7: 2})


async def test_forms_of_other_members_are_known_while_they_are_connected():
    hellos = [
        hello_of(number, port, machine_forms={7: number}) for number, port in enumerate(free_ports(3), 1)
    ]
    hellos[2] = replace(hellos[2], machine_forms={})
    peers = [make_peer(hello, hellos) for hello in hellos]
    first = peers[0].transport
    assert first.other_forms() == {7: {None}}, "there are no members yet"

    await start(*peers)
    first.set_configuration(configuration_of(*hellos))
    assert first.other_forms() == {7: {2, 0}}

    await close(peers[1])
    await until(lambda: first.other_forms() == {7: {None, 0}})


async def test_peers_report_and_a_dead_one_has_a_reason():
    peers = make_peers(3)
    for peer in peers:
        name = peer.hello.member.name.encode()
        peer.transport.set_report(lambda request, name=name: request + name)
    await start(*peers)
    assert await peers[0].transport.reports(b"report of ", 30) == {2: b"report of n2", 3: b"report of n3"}

    await close(peers[2])
    told = await peers[0].transport.reports(b"report of ", 30)
    assert told[2] == b"report of n2"
    assert isinstance(told[3], str)
    assert told[3]


async def test_a_distant_peer_has_more_time_for_its_report():
    a, b = make_peers(2)
    b.transport.set_report(lambda request: b"report")
    await start(a, b)
    latest = SimpleNamespace(rtt_ms=0, pause_s=60, add=lambda seconds: None)
    a.transport.traffic()[2].latest = latest  # a busy machine would measure a distance
    assert isinstance((await a.transport.reports(b"", 0))[2], str)
    latest.rtt_ms = 15_000
    assert await a.transport.reports(b"", 0) == {2: b"report"}


async def test_a_message_too_large_for_any_peer_is_not_sent(caplog):
    a, b = make_peers(2, TransportOptions(message_bytes_max=300_000))
    await start(a, b)
    for _ in range(3):
        a.transport.send(
            [Envelope(b.node, Accept(BALLOT, 1, Batch(bytes(300_001)), 0)), Envelope(b.node, ReadRequest(1))]
        )
    await until(lambda: len(b.received) == 3)
    assert all(message == ReadRequest(1) for _, message in b.received)
    (said,) = [record.message for record in caplog.records if record.levelno == logging.ERROR]
    assert said.startswith("a message (Accept) of 3000")


async def test_a_peer_is_down_when_both_streams_are_gone():
    a, b, c = make_peers(3)
    await start(a, b, c)
    await c.transport.close()
    await until(lambda: a.down and b.down)
    assert a.down == b.down == [c.node]
    assert a.transport.connected() == {b.node}

    again = rebooted(c, [a, b, c])
    await again.transport.start()
    await until(lambda: all(len(peer.transport.connected()) == 2 for peer in (a, b, again)))
    assert [member.incarnation for member in a.up].count(c.node) == 2
    assert a.down == [c.node]


# ---- refusals, end to end --------------------------------------------------------------------------------


async def test_another_cluster_is_refused_both_ways_and_nobody_stops():
    a, b = make_peers(2)
    b.hello = replace(b.hello, cluster_id=5)
    for peer in (a, b):
        await peer.transport.start()
    await until(lambda: a.refused and b.refused)
    for peer in (a, b):
        assert [refusal.reason for refusal in peer.refused] == [RefusalReason.WRONG_CLUSTER]
        assert not peer.refused[0].fatal
        assert not peer.up


@pytest.mark.slow
@pytest.mark.parametrize("by", [Promise(BALLOT, 1, None, (), ()), Accepted(BALLOT, (1,))])
async def test_an_old_copy_of_a_directory_is_refused_fatally(by):
    a, b = make_peers(2)
    await start(a, b)
    b.transport.send([Envelope(a.node, by)])
    await until(lambda: a.received)
    await b.transport.close()
    await until(lambda: a.down)

    # A copy that lacks the promise is refused.
    old = rebooted(b, [a, b], promised=NO_BALLOT)
    await old.transport.start()
    await until(lambda: old.refused)
    assert old.refused[0].reason is RefusalReason.ROLLED_BACK
    assert old.refused[0].fatal
    await close(old)

    # The directory that has the promise is accepted.
    good = rebooted(b, [a, b], promised=BALLOT)
    await good.transport.start()
    await until(lambda: a.transport.connected() and good.transport.connected())


async def after_a_vote_in_record(record):
    """Returns two servers. The second one has sent a vote, and has stopped."""
    a, b = make_peers(2)
    await start(a, b)
    started = b.hello
    b.hello = replace(started, promised=BALLOT, durable_record=record)
    b.transport.send([Envelope(a.node, Accepted(BALLOT, (1,)))])
    await until(lambda: a.received)
    await close(b)
    await until(lambda: a.down)
    return a, b


async def test_a_copy_that_lacks_a_counted_vote_is_refused_fatally():
    a, b = await after_a_vote_in_record(8)
    old = rebooted(b, [a, b], boots=(Boot(b.hello.process, 0), Boot(77, 7)), process=77, durable_record=7)
    await old.transport.start()
    await until(lambda: old.refused)
    assert (old.refused[0].reason, old.refused[0].fatal) == (RefusalReason.ROLLED_BACK, True)
    assert not old.up


async def test_a_server_that_has_replayed_older_configurations_still_recognises_a_copy():
    joiner, b = make_peers(2)
    founder = hello_of(3, *free_ports(1))
    await start(joiner, b)
    joiner.transport.set_configuration(configuration_of(founder))
    joiner.transport.set_configuration(configuration_of(founder, b.hello, joiner.hello))
    b.hello = replace(b.hello, promised=BALLOT, durable_record=8, formed=True)
    b.transport.send([Envelope(joiner.node, Accepted(BALLOT, (1,)))])
    await until(lambda: joiner.received)
    await close(b)
    await until(lambda: joiner.down)
    boots = (Boot(b.hello.process, 0), Boot(77, 7))
    old = rebooted(b, [joiner, b], boots=boots, process=77, durable_record=7)
    await old.transport.start()
    await until(lambda: old.refused or old.up)
    assert not old.up
    assert old.refused[0].reason is RefusalReason.ROLLED_BACK


async def test_a_process_that_was_set_back_with_its_memory_stops_before_it_hears_a_message():
    a, b = await after_a_vote_in_record(8)
    old = make_peer(replace(b.hello, durable_record=7), [a.hello, b.hello])
    await old.transport.start()
    await until(lambda: old.refused and a.refused)
    assert (old.refused[0].reason, old.refused[0].fatal) == (RefusalReason.ROLLED_BACK, True)
    assert not old.up
    assert not any(refusal.fatal for refusal in a.refused)


async def test_a_second_process_waits_until_the_first_has_gone():
    a, b = make_peers(2)
    await start(a, b)
    second = make_peer(restarted(b.hello), [a.hello, b.hello], listens=False)
    await second.transport.start()
    await until(lambda: second.refused)
    assert [(refusal.reason, refusal.fatal) for refusal in second.refused] == [(RefusalReason.IN_USE, False)]
    assert a.down == b.refused == []

    await close(b)
    await until(lambda: second.transport.connected() == {a.node})


@pytest.mark.slow
@pytest.mark.parametrize("sign", ["message", "sign of life"])
async def test_open_streams_keep_a_second_process_out_only_while_the_first_is_heard(sign):
    a, b = make_peers(2, TransportOptions(silence_ms=3_600_000))
    await start(a, b)
    met = a.transport._met[b.node]
    met.heard_at -= 7_200
    if sign == "message":
        b.transport.send([Envelope(a.node, Accepted(BALLOT, (1,)))])
    else:
        b.late_s = 1.0
    await until(lambda: a.received or a.alive)
    hello = restarted(b.hello, promised=BALLOT)
    assert a.transport._check(hello).reason is RefusalReason.IN_USE
    assert b.node in a.transport._service.streams

    # The streams of the first process stay open, as behind a proxy, but are not opened again.
    for link in (*a.transport._links.values(), *b.transport._links.values()):
        link.options = TransportOptions(backoff_min_ms=3_600_000, backoff_max_ms=3_600_000)
    a.transport.options = replace(a.transport.options, silence_ms=0)
    second = make_peer(hello, [a.hello, b.hello], listens=False)
    await second.transport.start()
    await until(lambda: second.transport.connected() == {a.node})
    assert (a.down, len(a.up)) == ([b.node], 2)


@pytest.mark.slow
@pytest.mark.usefixtures("soon_parted")
async def test_forming_ends_the_streams_of_incarnations_outside_the_configuration():
    a, b, c = make_peers(3)
    await start(a, b, c)
    a.transport.set_configuration(configuration_of(a.hello, b.hello, wiped(c.hello)))
    await until(lambda: a.down)
    assert a.down == [c.node]
    await until(lambda: c.refused)
    assert a.transport.connected() == {b.node}
    assert c.refused[0].reason is RefusalReason.UNKNOWN_INCARNATION


# ---- a cluster that changes --------------------------------------------------------------------------------


def formed(peer, *hellos, pending=(), removed=()):
    """Gives a peer a new configuration."""
    configuration = configuration_of(*hellos)
    added = tuple(replace(hello.member, incarnation=0, learner=True) for hello in pending)
    peer.hello = replace(peer.hello, formed=True, joining=False)
    peer.transport.set_configuration(
        replace(configuration, members=configuration.members + added, removed=removed)
    )


def dialed(peer):
    """Returns the URL that the peer dials for each member id."""
    return {member_id: link.url for member_id, link in peer.transport._links.items()}


async def test_an_added_member_is_connected_before_the_configuration_has_its_incarnation():
    (a, b), (port,) = make_peers(2), free_ports(1)
    joiner = make_peer(replace(hello_of(4, port), joining=True), [a.hello, b.hello])
    for peer in (a, b):
        formed(peer, a.hello, b.hello)
    await start(a, b)

    # Before it is added, the joiner is refused.
    await joiner.transport.start()
    await until(lambda: len(joiner.refused) == 2)
    assert [(refusal.reason, refusal.fatal) for refusal in joiner.refused] == [
        (RefusalReason.NOT_A_MEMBER, False),
        (RefusalReason.NOT_A_MEMBER, True),  # no other member is left that could know it
    ]
    for peer in (a, b):
        formed(peer, a.hello, b.hello, pending=(joiner.hello,))
    await until(lambda: joiner.transport.connected() == {a.node, b.node})
    await until(lambda: all(joiner.node in peer.transport.connected() for peer in (a, b)))
    assert a.transport.arrived() == b.transport.arrived() == [joiner.hello.member]
    assert joiner.hello.member in a.up

    # Once it is added, messages pass both ways.
    a.transport.send([Envelope(joiner.node, ReadRequest(1))])
    joiner.transport.send([Envelope(a.node, ReadRequest(2))])
    await until(lambda: joiner.received and a.received)
    for peer in (a, b, joiner):
        formed(peer, a.hello, b.hello, joiner.hello)
        assert not peer.transport.arrived()
    a.transport.send([Envelope(joiner.node, ReadRequest(3))])
    await until(lambda: len(joiner.received) == 2)
    assert not a.down


@pytest.mark.slow
@pytest.mark.usefixtures("soon_parted")
async def test_a_joiner_stops_once_nobody_knows_it_any_more():
    (a, b), (port,) = make_peers(2), free_ports(1)
    joiner = make_peer(replace(hello_of(4, port), joining=True), [a.hello, b.hello])
    formed(a, a.hello, b.hello, pending=(joiner.hello,))
    formed(b, a.hello, b.hello)  # does not know the new member yet
    await start(a, b)
    await joiner.transport.start()
    await until(lambda: joiner.refused and joiner.transport.connected() == {a.node})
    assert [refusal.fatal for refusal in joiner.refused] == [False]

    formed(a, a.hello, b.hello)
    await until(lambda: len(joiner.refused) == 2)
    assert joiner.refused[1].reason is RefusalReason.NOT_A_MEMBER
    assert joiner.refused[1].fatal
    assert not joiner.transport.connected()


@pytest.mark.slow
@pytest.mark.usefixtures("soon_parted")
async def test_a_removed_member_is_refused_and_no_longer_dialed():
    a, b, c = make_peers(3)
    for peer in (a, b, c):
        formed(peer, a.hello, b.hello, c.hello)
    await start(a, b, c)
    for peer in (a, b):
        formed(peer, a.hello, b.hello, removed=(c.node,))
    await until(lambda: len(c.refused) == 2)
    assert {refusal.reason for refusal in c.refused} == {RefusalReason.REMOVED}
    # If only one member knows of the removal, the removed one may still have to vote so that the other learns it.
    assert [refusal.fatal for refusal in c.refused] == [False, True]

    await until(lambda: a.down and b.down and not c.transport.connected())
    assert dialed(a) == {2: b.hello.member.peer_url}
    assert a.transport.connected() == {b.node}

    # A member that was away during the removal learns it from the configuration.
    await close(b, c)
    again, returned = rebooted(b, [a, b, c]), rebooted(c, [a, b, c])
    formed(again, a.hello, b.hello, removed=(c.node,))
    await again.transport.start()
    await returned.transport.start()
    await until(lambda: len(returned.refused) == 2)
    assert {refusal.reason for refusal in returned.refused} == {RefusalReason.REMOVED}
    assert not returned.up


async def test_a_member_that_moves_is_dialed_at_its_new_address():
    a, b = make_peers(2)
    for peer in (a, b):
        formed(peer, a.hello, b.hello)
    await start(a, b)
    await close(b)
    await until(lambda: a.down)
    moved = replace(b.hello, boot_count=2, member=replace(b.hello.member, peer_url=url_of(free_ports(1)[0])))
    elsewhere = make_peer(moved, [a.hello, moved])
    await elsewhere.transport.start()
    await until(lambda: elsewhere.transport.connected())
    assert not a.transport.connected()

    formed(a, a.hello, moved)
    await until(lambda: a.transport.connected() == {b.node})
    assert dialed(a) == {2: moved.member.peer_url}

    for _ in range(3):  # the same configuration again changes nothing
        formed(a, a.hello, moved)
    await asyncio.sleep(0.05)
    assert a.transport.connected() == {b.node}
    assert len([member for member in a.up if member.incarnation == b.node]) == 2


async def test_the_address_of_a_living_stream_changes():
    """The old stream ends and a new one opens. The peer is never reported as down."""
    a, b = make_peers(2)
    for peer in (a, b):
        formed(peer, a.hello, b.hello)
    await start(a, b)
    async with forwarding(free_ports(1)[0], int(b.hello.member.peer_url.rpartition(":")[2])) as link:
        formed(a, a.hello, replace(b.hello, member=replace(b.hello.member, peer_url=url_of(link.port))))
        await until(lambda: link.accepted and a.transport.connected() == {b.node})
        assert not a.down
        await close(a, b)


async def test_the_dial_option_overrides_a_peer_url():
    port, other = free_ports(2)
    mine, theirs, added = hello_of(1, port), hello_of(2, 2222), hello_of(3, 3333)
    peer = make_peer(
        mine, [mine, theirs], dial=lambda member: url_of(other) if member.name == "n3" else member.peer_url
    )
    formed(peer, mine, theirs, added)
    assert dialed(peer) == {2: url_of(2222), 3: url_of(other)}


@pytest.mark.slow
@pytest.mark.usefixtures("soon_parted")
async def test_the_configuration_may_be_set_repeatedly_before_the_start():
    a, b, c = make_peers(3)
    stale = make_peer(a.hello, [a.hello])  # was started with only itself in the list
    for peer in (stale, b, c):
        formed(peer, a.hello, b.hello)
        formed(peer, a.hello, b.hello, c.hello)
        formed(peer, a.hello, b.hello, c.hello)
    await start(stale, b, c)
    formed(stale, a.hello, c.hello, removed=(b.node,))
    await until(lambda: stale.transport.connected() == {c.node})


async def test_an_invalid_peer_url_is_logged_and_not_dialed(caplog):
    a, b = make_peers(2)
    bad = hello_of(3)
    bad = replace(bad, member=replace(bad.member, peer_url="h:1"))
    formed(a, a.hello, b.hello, bad)
    assert dialed(a) == {2: b.hello.member.peer_url}
    assert any("member 'n3' (id 3) has an invalid address" in message for message in caplog.messages)
    formed(a, a.hello, replace(b.hello, member=replace(b.hello.member, peer_url="")))
    assert dialed(a) == {2: b.hello.member.peer_url}


async def test_a_server_that_was_away_while_all_others_were_replaced_is_found_by_them():
    a, b, c = make_peers(3)
    formed(a, a.hello, hello_of(8, 1), hello_of(9, 1))  # the members that it knows are gone
    for peer in (b, c):
        formed(peer, a.hello, b.hello, c.hello, removed=(1_008, 1_009))
    for peer in (a, b, c):
        await peer.transport.start()
    await until(lambda: a.transport.connected() == {b.node, c.node})
    a.transport.send([Envelope(b.node, ReadRequest(1))])
    await until(lambda: b.received)
    formed(a, a.hello, b.hello, c.hello, removed=(1_008, 1_009))
    assert dialed(a) == {2: b.hello.member.peer_url, 3: c.hello.member.peer_url}
    assert a.transport.connected() == {b.node, c.node}


async def test_a_server_that_is_behind_does_not_look_for_a_member_whose_address_another_one_has(caplog):
    """The log tells a joining server of a former member, whose successor it has met at the same address."""
    caplog.set_level(logging.INFO)
    joiner, other, successor = make_peers(3)
    former = hello_of(9)
    former = replace(former, member=replace(former.member, peer_url=successor.hello.member.peer_url))
    for peer in (other, successor):
        formed(peer, joiner.hello, other.hello, successor.hello, removed=(former.member.incarnation,))
    await start(joiner, other, successor)
    formed(joiner, other.hello, former)
    assert dialed(joiner).keys() == {2, 3}

    formed(joiner, joiner.hello, other.hello, successor.hello, removed=(former.member.incarnation,))
    assert dialed(joiner).keys() == {2, 3}
    assert joiner.transport.connected() == {other.node, successor.node}
    assert not joiner.down
    assert {each.levelname for each in caplog.records} == {"INFO"}


async def test_a_server_that_was_away_while_another_was_replaced_logs_no_error(caplog):
    caplog.set_level(logging.INFO)
    away, successor = make_peers(2)
    former = hello_of(9)
    former = replace(former, member=replace(former.member, peer_url=successor.hello.member.peer_url))
    formed(away, away.hello, former)
    formed(successor, successor.hello, away.hello, removed=(former.member.incarnation,))
    # Until the successor connects, only its answer shows that it has replaced the former member.
    successor.transport._links[1].url = url_of(free_ports(1)[0])
    await successor.transport.start()
    await away.transport.start()
    await until(lambda: "member 'n2' has replaced the one that was at" in caplog.text)
    successor.transport._links[1].url = away.hello.member.peer_url
    await until(lambda: away.transport.connected() == {successor.node})
    assert dialed(away).keys() == {2}
    assert {each.levelname for each in caplog.records} == {"INFO"}

    await close(successor)
    await until(lambda: dialed(away).keys() == {2, 9})


# ---- starting and ending ---------------------------------------------------------------------------------


async def test_an_address_that_cannot_be_used_is_a_configuration_error(monkeypatch):
    (a,) = make_peers(1)
    await a.transport.start()
    with pytest.raises(
        ConfigError, match=r"cannot listen for peers on http://127.0.0.1:\d+: Address already"
    ):
        await make_peer(a.hello, [a.hello]).transport.start()
    refuse_binds(monkeypatch, errno.EADDRNOTAVAIL, "Cannot assign requested address")
    with pytest.raises(ConfigError, match="Cannot assign requested address"):
        await make_peer(a.hello, [a.hello]).transport.start()


async def test_close_without_start_and_twice():
    (peer,) = make_peers(1)
    await peer.transport.close()
    await peer.transport.close()


async def test_no_callback_runs_after_close():
    a, b = make_peers(2)
    await start(a, b)
    b.transport.send([Envelope(a.node, ReadRequest(1))] * 100)
    await a.transport.close()
    told = len(a.received)
    await until(lambda: b.down)
    assert len(a.received) == told
    assert not a.down
