"""The streams between servers, as the replica's loop sees them.

::

                 send(envelopes)                                      on_messages(sender, messages)
                       |                                                          ^
     Transport --------+----------------------------------------------------------+---------------------
                       v                                                          |
     PeerLink, one per peer: outbox -> stream out ~~~~~~ gRPC ~~~~~~> PeerService: streams in, one per peer

Each server sends on the stream that it opened. A peer is *up* while at least one of the two streams is. No task runs
for sent or received messages.

Peers are *found* by member id and URL, and *addressed* by incarnation, which each proves in its Hello (``handshake``).
A message is dropped if its incarnation is not connected, if its queue is full, or if the stream breaks. The protocol
sends again what still matters.

The links follow the decided configuration, or before there is one, the first members. A *stranger*, which
knows a configuration but is not in ours, is connected to as well, so that we can ask it for what we missed.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import field, replace
from typing import Any

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.upgrade import MemberCode
from paxos_rsm.machines.version_floor import version_in
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.interface import RpcListener
from paxos_rsm.net.services import path_of
from paxos_rsm.paxos.congestion import LinkLoad
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import Envelope, Message
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.codec.messages import MalformedMessage, parse
from paxos_rsm.slot_log.transport.busy_beacon import BusyBeacon
from paxos_rsm.slot_log.transport.describe import Description, encode_description
from paxos_rsm.slot_log.transport.handshake import (
    Hello,
    PeerBook,
    Refusal,
    RefusalReason,
    check_hello,
    check_own_log,
    differing_parts,
    shown,
)
from paxos_rsm.slot_log.transport.log import RepeatLog
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.peer_frames import Packed, pack
from paxos_rsm.slot_log.transport.peer_link import PeerLink, PeerTraffic
from paxos_rsm.slot_log.transport.peer_port import peer_server
from paxos_rsm.slot_log.transport.peer_service import PeerService
from paxos_rsm.slot_log.transport.peer_tls import PeerTls, host_of
from paxos_rsm.slot_log.transport.watchdog import (
    ALONE_S,
    no_incoming_warning,
    no_outgoing_warning,
    no_peer_warning,
    not_formed_warning,
)
from paxos_rsm.util.structs import mutable, record
from paxos_rsm.util.tasks import start_task
from paxos_rsm.v1 import paxos_pb2 as pb

REMOVED_GRACE_S = 5.0
"""Seconds until the streams with a removed member are closed."""

REPORT_METHOD = path_of("Paxos/Report")

logger = logging.getLogger(__name__)


@record
class TurnedAway:
    """The last server that was refused as a member."""

    reason: RefusalReason
    boot_count: int
    at: float
    """Time of the event loop."""
    differing_parts: tuple[str, ...] = ()
    """Where its program differs from that of this server."""


@mutable
class _Met:
    """A peer with which at least one stream is open."""

    hello: Hello
    heard_at: float = 0.0
    """Time of its last Hello, frame or keepalive."""
    one_way_since: float = math.inf
    """Since when every check has found only one of the two streams open."""


@mutable
class Transport:
    """All streams of one server. The callbacks must not block. Raises ConfigError if a URL is invalid."""

    me: Member
    """This server."""
    hello: Callable[[], Hello]
    """Returns this server's Hello. Its ``promised`` must be durable; ``heard_records`` is filled in here."""
    durable_record: Callable[[], int]
    """Returns the ``durable_record`` of that Hello, for each frame."""
    peers: Iterable[Member]
    """The first members, of which only ids, names and peer URLs count. This server may be among them."""
    listen_urls: Sequence[str]
    on_messages: Callable[[NodeId, list[Message]], None]
    on_peer_up: Callable[[Member], None]
    on_peer_alive: Callable[[NodeId], None]
    on_peer_down: Callable[[NodeId], None]
    late_s: Callable[[], float] | None
    """Tells another thread by how many seconds the event loop is late. None: no keepalives are sent."""
    is_loading: Callable[[], bool]
    """Tells that thread whether a snapshot is being loaded, which may block the event loop for any time."""
    on_refused: Callable[[Refusal], None]
    """Gets each new refusal by a peer, and each conflict of logs. If it is fatal, stop this server."""
    on_failed: Callable[[Exception], None]
    """Gets the errors that must stop this server: UnknownEntry, and exceptions raised by a callback."""
    compare_logs: Callable[[Hello], Refusal | None] = lambda theirs: None
    """Judges the decided entries of a peer that would be accepted otherwise."""
    on_accepted: Callable[[Hello], None] = lambda theirs: None
    """Gets each Hello that this server accepts."""
    on_link_up: Callable[[NodeId], None] = lambda node: None
    """Called once messages can be sent to a peer. ``on_peer_up`` may come earlier, with the peer's own stream."""
    dial: Callable[[Member], str] = lambda member: member.peer_url
    """Returns the URL at which to connect to a member."""
    tls: PeerTls = field(default_factory=PeerTls)
    options: TransportOptions = field(default_factory=TransportOptions)
    turned_away: dict[int, TurnedAway] = field(init=False, default_factory=dict)
    """By member id, until a server of that member is accepted or disconnects."""
    _first_hello: Hello | None = None
    """For the fields that stay the same in a process. Each command of a server with objects needs some."""
    _configuration: Configuration | None = None
    _members: dict[int, Member] = field(init=False)
    """Those of the configuration or, before there is one, the first ones."""
    _book: PeerBook = field(init=False)
    _log: RepeatLog = field(default_factory=lambda: RepeatLog(logger))
    _met: dict[NodeId, _Met] = field(default_factory=dict)
    _met_at: float = 0.0
    """Time when a peer was last up."""
    _links: dict[int, PeerLink] = field(default_factory=dict)
    """By member id."""
    _by_node: dict[NodeId, PeerLink] = field(default_factory=dict)
    """The links with an open stream."""
    _rtts_ms: dict[NodeId, int] = field(default_factory=dict)
    _service: PeerService = field(init=False)
    _busy_beacon: BusyBeacon | None = None
    _server: RpcListener | None = None
    _started: bool = False
    _closed: bool = False
    _ending: set[asyncio.Task[None]] = field(default_factory=set)
    _watchdog_timer: asyncio.TimerHandle | None = None
    _report: Callable[[bytes], bytes] = lambda _request: b""

    def __post_init__(self) -> None:
        self._members = {member.member_id: member for member in self.peers}
        self._book = PeerBook({self.me.member_id, *self._members})
        self._service = PeerService(
            self.options,
            own_hello=self._own_hello,
            describe=self._describe,
            is_removed=self._is_removed,
            report=lambda request: pb.ReportResponse(server=self._report(request)).SerializeToString(),
            check=self._check_caller,
            refusal=self._why_not_proved,
            on_frame=self._received,
            on_alive=self._alive,
            on_up=self._stream_up,
            on_down=self._stream_down,
            on_failed=self._failed,
            log=self._log,
        )
        if self.late_s is not None:
            self._busy_beacon = BusyBeacon(
                self.me.incarnation,
                self.late_s,
                self.is_loading,
                lambda: [link.new_channel() for link in list(self._links.values())],
                self.options,
            )
        others = [member for member in self._members.values() if member.member_id != self.me.member_id]
        self._links = {member.member_id: self._link(member) for member in others}

    def _link(self, member: Member) -> PeerLink:
        return PeerLink(
            member.member_id,
            self.dial(member),
            member.peer_url,
            self.options,
            self.tls,
            own_hello=self._own_hello,
            durable_record=self.durable_record,
            received_frames=self._service.received_frames,
            check=self._check,
            is_later=self._is_later,
            on_up=self._link_up,
            on_down=self._link_down,
            on_measured=self._measured,
            on_refused=self._refused,
            on_failed=self._failed,
            log=self._log,
        )

    async def start(self) -> None:
        """Listens, and begins to connect to the peers. Raises ConfigError if an address cannot be used."""
        handlers = self._service.handlers()
        self._server = peer_server(handlers, self.listen_urls, self.tls, self.options, self._log)
        await self._server.start()
        self._started = True
        for link in self._links.values():
            link.start()
        if self._busy_beacon is not None:
            self._busy_beacon.start()
        self._met_at = asyncio.get_running_loop().time()
        self._warn_of_missing_peers()

    def send(self, envelopes: Iterable[Envelope]) -> None:
        """Sends messages to connected peers. Never blocks. Call it once a turn, so that each peer gets one frame."""
        message = packed = None
        due: dict[NodeId, list[Packed]] = {}
        for envelope in envelopes:
            if envelope.to not in self._by_node:
                self._count_unsent(envelope.to)
                continue
            if packed is None or envelope.message is not message:  # the envelopes of a broadcast are adjacent
                message = envelope.message
                packed = pack(message)
            if len(packed.data) <= self.options.message_bytes_max:
                due.setdefault(envelope.to, []).append(packed)
            else:
                self._say_too_large(type(message).__name__, len(packed.data))
        for node, messages in due.items():
            self._by_node[node].send(messages)

    def _count_unsent(self, node: NodeId) -> None:
        for member in self._members.values():
            if member.incarnation == node and member.member_id in self._links:
                self._links[member.member_id].traffic.unsent += 1

    def traffic(self) -> dict[int, PeerTraffic]:
        for member_id, link in self._links.items():
            link.traffic.received_bytes = self._service.received_bytes[member_id]
        return {member_id: link.traffic for member_id, link in self._links.items()}

    def rtts_ms(self) -> Mapping[NodeId, int]:
        """Returns the time to allow for a round trip to each connected peer that is not near."""
        return self._rtts_ms

    def check_deliveries(self) -> LinkLoad:
        """Notes which messages have arrived, and returns the peers with loaded links. Call it at each tick."""
        loop, congested_s = asyncio.get_running_loop(), self.options.congested_ms / 1000
        now, congested, slow, backlogged = loop.time(), set(), set(), set()
        for node, link in self._by_node.items():
            incoming = self._service.streams.get(node)
            if incoming and incoming.has_more_of_a_frame():
                loop.call_soon(self._received, node, 0, [])
            waited_s = link.outbox.deliveries.confirm(incoming.confirmed_frames if incoming else 0, now)
            late_s, queued_s = waited_s - self._rtts_ms.get(node, 0) / 1000, link.outbox.bulk_wait_s(now)
            if (
                late_s > congested_s
                or link.outbox.has_bulk
                or (incoming and incoming.assembler.is_incomplete)
            ):
                congested.add(node)
            if queued_s > 2 * congested_s:
                backlogged.add(node)
            if incoming:
                received_bytes = self._service.received_bytes[link.member_id] + incoming.noticed_bytes
                message, delay_s = incoming.assembler.incomplete_id, max(late_s, queued_s)
                link.meter.sample(now, link.traffic.sent_bytes, received_bytes, message, delay_s)
                if link.meter.is_slow(now):
                    slow.add(node)
                    link.fit_limits(now)
        sent_slot = max([link.outbox.deliveries.sent_slot for link in self._by_node.values()], default=0)
        return LinkLoad(congested, slow, backlogged, sent_slot)

    def has_bulk_for(self, node: NodeId) -> bool:
        return node in self._by_node and self._by_node[node].outbox.has_bulk

    def discard(self, kinds: Container[type]) -> None:
        for link in self._by_node.values():
            link.discard(kinds)

    def set_report(self, report: Callable[[bytes], bytes]) -> None:
        """Sets the function that answers the encoded ReportRequest of a peer. It must not block."""
        self._report = report

    async def reports(self, request: bytes, timeout_s: float) -> dict[int, bytes | str]:
        """Asks each peer for its report by an encoded ReportRequest. Returns it by member id, or why there is none.

        A distant peer has two round trips more than ``timeout_s``, because TCP may need two for a report.
        """

        async def ask(link: PeerLink) -> bytes | str:
            allowed_s = timeout_s + 2 * link.traffic.latest.rtt_ms / 1000
            try:
                return parse(pb.ReportResponse, await link.call(REPORT_METHOD, request, allowed_s)).server
            except MalformedMessage as error:
                return str(error)
            except RpcError as error:
                return error.details

        links = dict(self._links)
        return dict(zip(links, await asyncio.gather(*map(ask, links.values())), strict=True))

    def connected(self) -> set[NodeId]:
        """Returns the incarnations to which messages can be sent now."""
        return set(self._by_node)

    def forked_members(self) -> set[int]:
        """Returns the ids of the members whose logs conflict with this one, whichever side has noticed it.

        A server that came up empty at a member's address has another log, too. Its refusal does not count.
        """
        refusing = {
            member_id
            for member_id, link in self._links.items()
            if link.refusal and link.refusal.forked_from == self._book.named(member_id)
        }
        return refusing | {
            member_id for member_id, away in self.turned_away.items() if away.reason is RefusalReason.FORKED
        }

    def all_are_up(self) -> bool:
        """Whether all other members are connected."""
        configuration = self._configuration
        return configuration is not None and configuration.everybody <= {self.me.incarnation, *self._met}

    def least_versions(self) -> dict[int, int]:
        """Returns the lowest versions of the members' state machines, by timer; 0 while one member is not up."""
        own = self._first_hello or self._remember_hello()
        if self._configuration is None:
            return dict.fromkeys(own.machine_versions, 0)
        others = self._configuration.everybody - {own.member.incarnation}
        known = [self._met[node].hello.machine_versions if node in self._met else {} for node in others]
        return {
            timer: min([version, *(versions.get(timer, 0) for versions in known)])
            for timer, version in own.machine_versions.items()
        }

    def level_of(self, node: NodeId) -> int:
        peer = self._met.get(node)
        return 0 if peer is None else peer.hello.level

    def other_codes(self) -> dict[NodeId, MemberCode]:
        """Returns what each other member that is connected has announced about its service."""
        members = frozenset() if self._configuration is None else self._configuration.everybody
        codes = {}
        for node in sorted(members.intersection(self._met)):
            hello = self._met[node].hello
            version = version_in(hello.machine_versions)
            codes[node] = MemberCode(version, hello.oldest_compatible_version, hello.program)
        return codes

    def differing_parts(self) -> set[str]:
        """Returns the parts of this server's program that differ on a connected or refused peer, without a gate."""
        own = self.hello()
        parts = {part for each in self.turned_away.values() for part in each.differing_parts}
        return parts.union(*(differing_parts(own, each.hello) for each in self._met.values()))

    def other_forms(self) -> dict[int, set[int | None]]:
        """Returns the forms of the other members' state machines, by timer: see ``FormedStateMachine``."""
        own = self._first_hello or self._remember_hello()
        members = frozenset({0}) if self._configuration is None else self._configuration.everybody
        met = [self._met.get(node) for node in members - {own.member.incarnation}]
        return {
            timer: {None if peer is None else peer.hello.machine_forms.get(timer, 0) for peer in met}
            for timer in own.machine_forms
        }

    def _remember_hello(self) -> Hello:
        self._first_hello = self.hello()
        return self._first_hello

    def set_configuration(self, configuration: Configuration) -> None:
        """Connects to the members of each decided configuration, called in order. Disconnects from removed ones."""
        self._configuration = configuration
        self._members = {member.member_id: member for member in configuration.members}
        self._book.set_configuration(configuration)
        for node in configuration.everybody.intersection(self._met):
            # A joining server replays older configurations, which make the book forget the later members.
            self._book.hear(self._met[node].hello)
        for member in configuration.members:
            self._connect_to(member)
        self._end_links(even_open=False)
        if not all(map(self._book.allows, self._met)):
            # A removed member is needed until the others know of the removal, and learns of it on these streams.
            asyncio.get_running_loop().call_later(REMOVED_GRACE_S, self._disconnect_removed)

    def _disconnect_removed(self) -> None:
        if self._closed:
            return
        self._end_links(even_open=True)
        for node in [node for node in self._met if not self._book.allows(node)]:
            self._disconnect(node)

    def _disconnect(self, node: NodeId) -> None:
        self._service.disconnect(node)
        if node in self._by_node:
            self._by_node[node].disconnect()

    def _end_links(self, *, even_open: bool) -> None:
        """Ends the links to former members, and to those that a connected server has replaced."""
        for member_id, link in list(self._links.items()):
            is_member = self._book.is_member(member_id) and not self._is_replaced(member_id, link.peer_url)
            if is_member or self._book.is_stranger(member_id):
                continue
            if link.node is None or even_open:
                del self._links[member_id]
                if self._started:
                    task = start_task(link.close())
                    self._ending.add(task)
                    task.add_done_callback(self._ending.discard)

    def arrived(self) -> list[Member]:
        """Returns connected servers that were added as members and have not joined yet, with their incarnations."""
        members = [met.hello.member for met in self._met.values()]
        return [m for m in members if self._book.is_pending(m.member_id) and self._book.allows(m.incarnation)]

    async def close(self) -> None:
        """Ends every stream and stops listening. No callback is called any more."""
        self._closed = True
        if self._watchdog_timer is not None:
            self._watchdog_timer.cancel()
        if self._busy_beacon is not None:
            self._busy_beacon.stop()
        await asyncio.gather(*(link.close() for link in self._links.values()), *self._ending)
        if self._server is not None:
            await self._server.stop(None)
            self._server = None

    # ---- links to members ------------------------------------------------------------------------------------

    def _connect_to(self, member: Member) -> None:
        """Creates the link to a member, or moves it to the member's new address. Logs an invalid address."""
        if member.member_id == self.me.member_id or self._closed:
            return
        link = self._links.get(member.member_id)
        if link is None and member.peer_url == self.me.peer_url:
            return  # we have replaced this member, and its address is now ours
        if link is None and self._is_replaced(member.member_id, member.peer_url):
            return
        try:
            if link is not None:
                link.move(self.dial(member), member.peer_url)
                return
            link = self._link(member)
        except ConfigError as error:
            # The invalid address is in the log. If it stopped this server, it would stop all others, too.
            self._log.say(
                logging.ERROR,
                f"address of {member.member_id}",
                f"member {member.name!r} (id {member.member_id:x}) has an invalid address: {error}. Correct it with "
                f"`paxos-rsm member update {member.member_id:x} --peer-urls URL`",
            )
            return
        self._links[member.member_id] = link
        if self._started:
            link.start()

    def _is_replaced(self, member_id: int, peer_url: str) -> bool:
        """Whether a connected server that our configuration does not name yet has the address of this member.

        While we are behind, the log names former members. A stream to such an address would replace the successor's.
        """
        peers = (met.hello.member for met in self._met.values())
        return any(
            peer.peer_url == peer_url and peer.member_id != member_id and peer.member_id not in self._members
            for peer in peers
        )

    def _is_later(self, theirs: Hello) -> bool:
        """Whether the sender of the Hello became a member after the latest configuration that we know."""
        both_are_formed = self._configuration is not None and theirs.formed
        return both_are_formed and not self._book.is_member(theirs.member.member_id)

    # ---- missing peers ---------------------------------------------------------------------------------------

    def _warn_of_missing_peers(self) -> None:
        """Periodically warns if the cluster cannot form, or if this server reaches no other member."""
        loop = asyncio.get_running_loop()
        self._watchdog_timer = loop.call_later(ALONE_S / 2, self._warn_of_missing_peers)
        self._warn_of_one_way_links(loop.time())
        if loop.time() - self._met_at < ALONE_S or not self._links:
            return
        me = self.hello()
        connected = {met.hello.member.member_id for met in self._met.values()}
        missing = [link for member_id, link in sorted(self._links.items()) if member_id not in connected]
        if self._configuration is None and not me.joining:
            text = not_formed_warning([link.url for link in missing]) if missing else ""
        else:
            joined = [link for link in missing if not self._book.is_pending(link.member_id)]
            unreachable = list(map(self._describe_link, joined))
            has_answer = bool(self._met) or any(map(self._has_answered, missing))
            text = no_peer_warning(me.member, unreachable) if unreachable and not has_answer else ""
        if text:
            self._log.say(logging.WARNING, "watchdog", text)

    def _has_answered(self, link: PeerLink) -> bool:
        """Whether the member has refused this server, or was refused as too old. The log then has the cause."""
        if link.refusal is not None:
            return True
        away = self.turned_away.get(link.member_id)
        return away is not None and away.reason is RefusalReason.TOO_OLD

    def _warn_of_one_way_links(self, now: float) -> None:
        """Warns of each peer with which only one of the two streams has been open for ALONE_S."""
        for node, met in self._met.items():
            is_heard, is_reached = node in self._service.streams, node in self._by_node
            # A stream may break each time right after it was opened.
            met.one_way_since = math.inf if is_heard == is_reached else min(met.one_way_since, now)
            if now - met.one_way_since < ALONE_S or not self._book.allows(node):
                continue
            member = met.hello.member
            link = self._links.get(member.member_id)
            if not is_heard:
                text = no_incoming_warning(self.me, member.name)
            elif link is not None:
                text = no_outgoing_warning(member.name, link.url)
            else:
                continue
            self._log.say(logging.WARNING, f"one way {member.member_id}", text)

    def _describe_link(self, link: PeerLink) -> str:
        member = self._configuration.by_member_id(link.member_id) if self._configuration is not None else None
        return f"{member.name} ({link.url})" if member is not None and member.name else link.url

    # ---- callbacks of links and service ----------------------------------------------------------------------

    def _own_hello(self) -> Hello:
        return replace(self.hello(), heard_records=self._book.heard_records())

    def _check(self, theirs: Hello) -> Refusal | None:
        """Returns why this server refuses a peer's Hello, or remembers the Hello and returns None.

        The Hello may also prove that this server's own log is forked or an old copy, which ``on_refused`` then gets.
        """
        mine, now = self.hello(), asyncio.get_running_loop().time()
        node, member_id = theirs.member.incarnation, theirs.member.member_id
        refusal = check_hello(mine, theirs, self._book, is_connected=node in self._met)
        refusal = refusal or self.compare_logs(theirs)
        if refusal is not None:
            is_in_use = refusal.reason is RefusalReason.IN_USE
            if is_in_use and now - self._met[node].heard_at > self.options.silence_ms / 1000:
                self._disconnect(node)  # a proxy may answer the pings of a dead process
            if self._book.named(member_id) is not None:
                parts = differing_parts(mine, theirs)
                self.turned_away[member_id] = TurnedAway(refusal.reason, theirs.boot_count, now, parts)
            if refusal.reason is RefusalReason.FORKED:
                self._refused(refusal)  # this server may be the one that must stop
            return refusal
        self.turned_away.pop(member_id, None)
        own = check_own_log(mine, theirs)
        if own is not None:
            self._refused(own)
            return Refusal(RefusalReason.UNSPECIFIED, own.message, False)  # the peer itself may go on
        self._book.hear(theirs)
        self.on_accepted(theirs)
        return None

    def _check_caller(self, theirs: Hello, certificate: Mapping[str, Any] | None) -> Refusal | None:
        why = self.tls.refusal(certificate, [self._host_of(theirs.member)])
        if why:
            text = f"it has not proved that it is member {shown(theirs.member.name)!r}: {why}"
            return Refusal(RefusalReason.UNSPECIFIED, text, False)
        return self._check(theirs)

    def _why_not_proved(self, certificate: Mapping[str, Any] | None, node: NodeId) -> str:
        """Returns why the certificate is not that of ``node`` (of any member if it is unknown), or ``""``."""
        if certificate is None:
            return ""
        speaks_for = [self._met[node].hello.member] if node in self._met else self._members.values()
        return self.tls.refusal(certificate, [self._host_of(member) for member in speaks_for])

    def _host_of(self, member: Member) -> str:
        """Returns the host of a member's peer URL, preferably from the configuration, not from the member itself."""
        return host_of(self._members.get(member.member_id, member).peer_url)

    def _describe(self) -> bytes:
        hello = self.hello()
        return encode_description(Description(hello.cluster_id, self._configuration, hello.ancestors))

    def _is_removed(self, node: NodeId) -> bool:
        return self._configuration is not None and node in self._configuration.removed

    def _say_too_large(self, kind: str, size_bytes: int) -> None:
        limit = self.options.message_bytes_max
        text = f"a message ({kind}) of {size_bytes} bytes was not sent: the limit of the peers is {limit}"
        self._log.say(logging.ERROR, f"size of {kind}", text)

    def _received(self, node: NodeId, durable_record: int, messages: list[Message]) -> None:
        if self._closed:
            return
        self._heard(node)
        self._book.hear_frame(node, durable_record, messages)
        self.on_messages(node, messages)

    def _alive(self, node: NodeId) -> None:
        self._heard(node)
        self.on_peer_alive(node)

    def _heard(self, node: NodeId) -> None:
        if node in self._met:
            self._met[node].heard_at = asyncio.get_running_loop().time()

    def _link_up(self, link: PeerLink, theirs: Hello) -> None:
        self._by_node[theirs.member.incarnation] = link
        self._stream_up(theirs)
        if not self._closed:
            self.on_link_up(theirs.member.incarnation)

    def _link_down(self, link: PeerLink, node: NodeId) -> None:
        if self._by_node.get(node) is link:
            del self._by_node[node]
            self._rtts_ms.pop(node, None)
        self._stream_down(node)

    def _measured(self, link: PeerLink) -> None:
        """Notes a peer's new round-trip time, and adapts the keepalive of its incoming stream."""
        node, rtt_ms = link.node or 0, link.traffic.latest.rtt_ms
        if rtt_ms:
            self._rtts_ms[node] = rtt_ms
        else:
            self._rtts_ms.pop(node, None)
        if incoming := self._service.streams.get(node):
            incoming.set_rtt(rtt_ms)

    def _stream_up(self, theirs: Hello) -> None:
        """Notes a new stream in either direction. The first one makes the peer count as up."""
        member = theirs.member
        is_first_stream = member.incarnation not in self._met
        self._met.setdefault(member.incarnation, _Met(theirs)).hello = theirs
        self._heard(member.incarnation)
        if link := self._by_node.get(member.incarnation):
            link.outbox.deliveries.end_pauses()
        if self._book.is_stranger(member.member_id) and member.member_id not in self._links:
            self._connect_to(member)
            self._end_links(even_open=False)
        if is_first_stream and not self._closed:
            self.on_peer_up(member)

    def _stream_down(self, node: NodeId) -> None:
        """Reports the peer as down if both of its streams are now closed."""
        if node not in self._met or node in self._by_node or node in self._service.streams:
            return
        # A server that was refused while this one was connected is not the reason why the member is missing now.
        self.turned_away.pop(self._met.pop(node).hello.member.member_id, None)
        if not self._met:
            self._met_at = asyncio.get_running_loop().time()
        for member in self._members.values():
            if member.member_id not in self._links:  # it may have the address of the server that is gone
                self._connect_to(member)
        if not self._closed:
            self.on_peer_down(node)

    def _refused(self, refusal: Refusal) -> None:
        """Passes a refusal on, after deciding from the answers of all peers whether it is fatal."""
        if self._closed:
            return
        reasons = [link.refusal and link.refusal.reason for link in self._links.values()]
        # A single peer may not have learned of us yet.
        if self.hello().joining and all(reason is RefusalReason.NOT_A_MEMBER for reason in reasons):
            refusal = replace(refusal, fatal=True)
        # Until most peers say that we were removed, they may still need our vote.
        most_say_removed = 2 * reasons.count(RefusalReason.REMOVED) > len(reasons)
        if refusal.reason is RefusalReason.REMOVED and not most_say_removed:
            refusal = replace(refusal, fatal=False)
        self.on_refused(refusal)

    def _failed(self, error: Exception) -> None:
        if not self._closed:
            self.on_failed(error)
