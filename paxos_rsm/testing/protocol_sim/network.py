"""The links between simulated servers: streams, which start with a Hello, and messages with delays.

The servers check the Hellos with the real rules (``slot_log/transport/handshake.py``), and may notice late, or never,
that a stream has broken. Depending on the scenario, messages are lost, duplicated, delayed, reordered or repeated much
later.
"""

from collections.abc import Callable, Container, Iterable, Mapping

from paxos_rsm.machines.upgrade import MemberCode
from paxos_rsm.paxos.congestion import LinkLoad
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import Accepted, Envelope, Forward, Message
from paxos_rsm.paxos.types import Batch, Entry, NodeId
from paxos_rsm.slot_log.codec.messages import decode_message, encode_message
from paxos_rsm.slot_log.transport.handshake import (
    LEVEL,
    Hello,
    Refusal,
    RefusalReason,
    check_hello,
    check_own_log,
)
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.engine.links import SimulatedLinks
from paxos_rsm.testing.protocol_sim.environment import SimEnvironment
from paxos_rsm.testing.protocol_sim.geography import Geography
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS, TICK_UNITS, Scenario
from paxos_rsm.testing.protocol_sim.server import SimServer, entries_of, number_of

RETRY_TICKS = 2
GRACE_TICKS = 20
"""Maximum ticks for which streams with a removed member stay open."""
UPGRADED_AT = 80 * TICK_UNITS
"""Time at which all servers get the newest version of a VersionedStateMachine."""
LATE_TICKS_MAX = 50 * ELECTION_TICKS
LATE_TICKS = (2 * ELECTION_TICKS, 8 * ELECTION_TICKS, LATE_TICKS_MAX)
"""Maximum delays in ticks. For each late message, one of them is drawn."""

InFlight = tuple[NodeId, NodeId, int, int, int, int, Message]
"""A message on its way: nodes and numbers of its sender and receiver, the stream, the sender's last durable
record, and the message."""


class MessageNetwork(SimulatedLinks[int]):
    """The links between the servers, by their numbers."""

    def __init__(self, env: SimEnvironment, scenario: Scenario) -> None:
        super().__init__()
        self.env = env
        self.scenario = scenario
        self._random = env.rng_for("network")
        self.geography = Geography(env, scenario)
        self.peers: dict[int, SimServer] = {}
        self._by_node: dict[NodeId, SimServer] = {}
        self._streams: dict[tuple[int, int], int] = {}
        """Open streams, each with a unique number. The lower server number is first."""
        self._opened = 0
        self._known_peers: dict[tuple[int, int], Member] = {}
        """For each stream that a server considers open, by (server, peer): the member in the peer's Hello."""
        self._last_arrival: dict[tuple[int, int], int] = {}
        self.loses: Callable[[SimServer, Message], bool] | None = None
        """Decides by its sender and content whether a message is lost."""

    def peers_of(self, server: SimServer) -> "SimulatedPeers":
        return SimulatedPeers(self, server)

    def came_up(self, peer: SimServer) -> None:
        self._by_node[peer.node] = peer
        for other in self.peers.values():
            if other is not peer:
                self._connect_later(peer, other, self._random.randint(1, 2 * self.scenario.delay_units))

    def went_down(self, peer: SimServer) -> None:
        """Breaks the streams of a server that has died. The others notice soon, late, or not at all."""
        self._by_node.pop(peer.node, None)
        for number, other in self.peers.items():
            self._known_peers.pop((peer.number, number), None)
            was_connected = self._streams.pop(_pair(peer.number, number), None) is not None
            if was_connected and self._random.random() < 0.7:
                delay = self._random.randint(1, 4 * self.scenario.delay_units)
                self.env.schedule(delay, self._report_down, other, other.generation, peer.number, peer.node)

    def rtts_ms(self, number: int) -> dict[NodeId, int]:
        """Returns the round-trip times that a server has measured to its connected peers, unless they are near."""
        return {
            peer.node: rtt_ms
            for other, peer in self.peers.items()
            if _pair(number, other) in self._streams and (rtt_ms := self.geography.rtt_ms(number, other))
        }

    def send_heartbeats(self, busy: SimServer) -> None:
        for peer in list(self._by_node.values()):
            is_reached = not self.is_cut(busy.number, peer.number) and not peer.is_paused
            if peer is not busy and peer.up and is_reached:
                peer.peer_alive(busy.node)

    def break_stream(self, a: SimServer, b: SimServer) -> None:
        """Breaks a stream between two running servers, which then connect again."""
        if self._streams.pop(_pair(a.number, b.number), None) is None:
            return
        for one, other in ((a, b), (b, a)):
            self._report_down(one, one.generation, other.number, other.node)
        self._connect_later(a, b, RETRY_TICKS * TICK_UNITS)

    def _report_down(self, peer: SimServer, generation: int, number: int, node: NodeId) -> None:
        """Tells ``peer`` that its stream to the server ``number`` has ended, if it still considers that open."""
        member = self._known_peers.get((peer.number, number))
        if peer.runs_as(generation) and member is not None and member.incarnation == node:
            del self._known_peers[peer.number, number]
            peer.peer_down(node)

    def _connect_later(self, a: SimServer, b: SimServer, delay: int) -> None:
        self.env.schedule(delay, self._connect, a, a.generation, b, b.generation)

    def _connect(self, a: SimServer, a_generation: int, b: SimServer, b_generation: int) -> None:
        """Exchanges the Hellos of two servers, and opens their stream. A refusal causes a retry, or stops a server."""
        if not (a.runs_as(a_generation) and b.runs_as(b_generation)):
            return  # the next start of either server tries again
        pair = _pair(a.number, b.number)
        if pair in self._streams:
            return
        if not self.are_linked(*pair) or a.is_paused or b.is_paused:
            self._connect_later(a, b, RETRY_TICKS * TICK_UNITS)
            return
        hello_a, hello_b = a.hello(), b.hello()
        for one, other, theirs in ((a, b, hello_b), (b, a, hello_a)):
            refusal = self.check(one, theirs)
            if refusal is None:
                refusal = check_own_log(theirs, one.hello())
            if refusal is None:
                continue
            self.env.count("refused")
            self.env.log(f"n{one.number} refuses n{other.number}: {refusal.message}")
            if refusal.fatal:
                other.refused(refusal)
            elif refusal.reason is RefusalReason.IN_USE:
                self._report_down(one, one.generation, other.number, other.node)  # the old stream times out
                self._connect_later(a, b, self._random.randint(1, TICK_UNITS))
            else:
                self._connect_later(a, b, ELECTION_TICKS * TICK_UNITS)
            return
        self._open_stream(a, b, hello_a, hello_b)

    def _open_stream(self, a: SimServer, b: SimServer, hello_a: Hello, hello_b: Hello) -> None:
        """Opens a stream between two servers that have accepted each other, and tells both."""
        for one, theirs in ((a, hello_b), (b, hello_a)):
            one.book.hear(theirs)
            one.seen[theirs.member.incarnation].boot_count = theirs.boot_count
        self._opened += 1
        self._streams[_pair(a.number, b.number)] = self._opened
        links = (a.number, b.number), (b.number, a.number)
        self.geography.connect(links)
        for one, other, theirs in ((a, b, hello_b), (b, a, hello_a)):
            known = self._known_peers.get((one.number, other.number))
            if known is not None:
                self._report_down(one, one.generation, other.number, known.incarnation)
            self._known_peers[one.number, other.number] = theirs.member
        for one, theirs in ((a, hello_b), (b, hello_a)):
            if one.up:
                one.peer_up(theirs.member)

    def check(self, peer: SimServer, theirs: Hello) -> Refusal | None:
        """Returns why the server ``peer`` refuses a Hello, or None. Raises Broken if it finds a forked log."""
        link = peer.number, number_of(theirs.member.member_id)
        is_connected = link in self._known_peers or _pair(*link) in self._streams
        refusal = check_hello(peer.hello(), theirs, peer.book, is_connected=is_connected)
        if refusal is None and (forked := peer.loop.replica.log_samples.refusal(theirs)):
            raise Broken("1", f"n{peer.number} finds a forked log: {forked.message}")
        return refusal

    def introduce(self, a: SimServer, b: SimServer) -> None:
        """Connects two servers at once, and restores the links between them."""
        self.link(a.number, b.number)
        self._connect(a, a.generation, b, b.generation)

    def describe(self, number: int) -> Configuration | None:
        """Returns the members according to a reachable peer, or None if no such peer knows them."""
        reachable = [peer for peer in self.peers.values() if self.are_linked(number, peer.number)]
        known = [peer.configuration for peer in reachable if peer.configuration is not None]
        return self._random.choice(known) if known else None

    def arrived(self, peer: SimServer) -> list[Member]:
        """Returns the members that have a stream with this server but have not joined yet."""
        known = [member for (number, _), member in sorted(self._known_peers.items()) if number == peer.number]
        return [member for member in known if peer.book.is_pending(member.member_id)]

    def formed(self, peer: SimServer) -> None:
        """A server has learned new members. Schedules the end of its streams with the former ones."""
        delay = self._random.randint(1, GRACE_TICKS * TICK_UNITS)
        self.env.schedule(delay, self._drop_former_members, peer, peer.generation)

    def _drop_former_members(self, peer: SimServer, generation: int) -> None:
        if not peer.runs_as(generation):
            return
        for (number, other), member in sorted(self._known_peers.items()):
            if number == peer.number and not peer.book.allows(member.incarnation):
                self.break_stream(peer, self.peers[other])

    def connected(self) -> list[tuple[int, int]]:
        return sorted(self._streams)

    def send(self, sender: SimServer, envelopes: Iterable[Envelope]) -> None:
        """Sends messages over open streams. Depending on the scenario, each may be lost, duplicated or replayed."""
        scenario, env, rnd = self.scenario, self.env, self._random
        for envelope in envelopes:
            to = self._by_node.get(envelope.to)
            if to is None:
                continue
            number, other = sender.number, to.number
            stream = self._streams.get((number, other) if number < other else (other, number))
            if stream is None:
                continue
            message = envelope.message
            if self.loses is not None and self.loses(sender, message):
                continue
            size = _bytes_of(message)
            if size > scenario.message_bytes_max:
                what = f"n{number} sends a {type(message).__name__} of about {size} bytes"
                raise Broken("wire", f"{what}; a peer accepts at most {scenario.message_bytes_max}")
            if scenario.encoded:
                message = self._reencode(message)
            in_flight = sender.node, to.node, number, other, stream, sender.durable_record, message
            if scenario.late and rnd.random() < scenario.late:
                # A late copy arrives even if the message itself is lost below.
                env.fired["late"] += 1
                delay = rnd.randint(1, rnd.choice(LATE_TICKS)) * TICK_UNITS
                env.schedule(delay, self._arrive, in_flight)
            if (number, other) in self.cuts:
                env.fired["cut"] += 1
                continue
            if scenario.loss and rnd.random() < scenario.loss:
                env.fired["loss"] += 1
                continue
            self._post(in_flight, int(rnd.random() * 2 * scenario.delay_units))
            if scenario.duplicate and rnd.random() < scenario.duplicate:
                env.fired["duplicate"] += 1
                self._post(in_flight, int(rnd.random() * 6 * scenario.delay_units))

    def _post(self, in_flight: InFlight, delay: int) -> None:
        """Schedules the arrival of a message. With ``fifo``, it cannot overtake earlier ones on its link."""
        env = self.env
        link = in_flight[2:4]  # the numbers of sender and receiver
        arrival = env.now + delay + self.geography.one_way_units(*link)
        last = self._last_arrival.get(link, 0)
        if arrival <= last:
            if self.scenario.fifo:
                arrival = last
            else:
                env.fired["reorder"] += 1
        if arrival > last:
            self._last_arrival[link] = arrival
        env.schedule(arrival - env.now, self._arrive, in_flight)

    def _arrive(self, in_flight: InFlight) -> None:
        """Delivers a message. It waits while the receiver is paused, and is usually lost if its stream has ended."""
        sender, to, sender_number, number, stream, durable_record, message = in_flight
        peer = self._by_node.get(to)
        if peer is None or not peer.up:
            return
        env = self.env
        if peer.paused_until > env.now:
            env.schedule(peer.paused_until - env.now, self._arrive, in_flight)
            return
        if self._streams.get(_pair(sender_number, number)) != stream:
            if not (self.scenario.streams_carry and peer.book.allows(sender)):
                return
            env.fired["stale"] += 1
        kind = type(message)
        peer.book.hear_frame(sender, durable_record, (message,))
        # Unlike a real stream, the simulator may deliver a message to a process that never saw the sender's Hello.
        # That process cannot recognise a copy of the sender (copies.py).
        if isinstance(message, Accepted) and peer.seen[sender].boot_count:
            peer.seen[sender].votes = message
        if env.trace is not None:
            env.log(f"n{number} hears n{sender_number}: {message}")
        env.event(_KINDS[kind], number, sender_number)
        peer.receive(sender, message)

    def _reencode(self, message: Message) -> Message:
        decoded = decode_message(encode_message(message))
        if decoded != message:
            raise Broken("wire", f"{message} comes out of its wire format as {decoded}")
        self.env.fired["encoded"] += 1
        return decoded


class SimulatedPeers:
    """The network as one process sees it, instead of ``slot_log/transport/transport.py``. See ``Peers``."""

    def __init__(self, network: MessageNetwork, server: SimServer) -> None:
        self._network = network
        self._server = server
        self._has_pending = False

    async def start(self) -> None:
        self._network.came_up(self._server)

    def send(self, envelopes: list[Envelope]) -> None:
        """Checks and sends messages. If a power failure is armed, it may strike between two of them."""
        server = self._server
        server.loop.says(envelopes)
        if server.armed is None:
            self._network.send(server, envelopes)
            return
        for envelope in envelopes:
            server.count_effect()
            self._network.send(server, [envelope])

    def set_configuration(self, configuration: Configuration) -> None:
        self._has_pending = any(not member.incarnation for member in configuration.members)
        self._server.book.set_configuration(configuration)
        self._network.formed(self._server)

    def arrived(self) -> list[Member]:
        return self._network.arrived(self._server) if self._has_pending else []

    def check_deliveries(self) -> LinkLoad:
        """These links have no bandwidth, and so no queues. ``testing/world`` simulates them."""
        return LinkLoad()

    def has_bulk_for(self, node: NodeId) -> bool:
        return False

    def discard(self, kinds: Container[type]) -> None:
        pass

    def forked_members(self) -> set[int]:
        return set()

    def rtts_ms(self) -> Mapping[NodeId, int]:
        return self._network.rtts_ms(self._server.number)

    def least_versions(self) -> Mapping[int, int]:
        """Reports version 1 at first, so that the old side of a gate runs too.

        That never pauses a service. It begins at its ``oldest_compatible_version``, and a version never decreases.
        """
        versions = self._server.loop.watched.interfaces.versions
        return dict(versions) if self._all_are_new else dict.fromkeys(versions, 1)

    def level_of(self, node: NodeId) -> int:
        """All servers run the same release."""
        return LEVEL

    def other_codes(self) -> Mapping[NodeId, MemberCode]:
        """Returns none. All servers run the same service, so no leader has a reason to pause it."""
        return {}

    def other_forms(self) -> Mapping[int, set[int | None]]:
        """Returns the forms of all running servers. The others will start with a class that fits them."""
        running = [server for server in self._network.peers.values() if server.up]
        return {timer: {server.forms[timer] for server in running} for timer in self._server.forms}

    @property
    def _all_are_new(self) -> bool:
        """Whether all servers have the newest version of the state machine. Replicated objects always do."""
        interfaces = self._server.loop.watched.interfaces
        is_upgraded = self._network.env.now > UPGRADED_AT
        return interfaces.effects is not None or is_upgraded or max(interfaces.versions.values()) == 1


def _bytes_of(message: Message) -> int:
    """Estimates the encoded size of a message."""
    if type(message) is Forward:
        return sum(map(len, message.frames)) + 4 * len(message.frames)
    return sum(map(_entry_bytes, entries_of(message)))


def _entry_bytes(entry: Entry) -> int:
    # Some scenarios have chunks too small for a configuration. That is no error: real chunks have 1 MiB.
    return len(entry.data) + 32 if type(entry) is Batch else 32


_KINDS: Mapping[type, int] = {kind: number for number, kind in enumerate(Message.__args__, 16)}


def _pair(a: int, b: int) -> tuple[int, int]:
    return (a, b) if a < b else (b, a)
