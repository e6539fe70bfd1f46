"""The outgoing stream to one peer. One task per link repeats, with random pauses::

    connect -> our Hello -> their Hello or Refusal -> wait until the stream ends -> pause -> ...

No task is involved in sending: :meth:`PeerLink.flush` writes queued messages to the socket until it is full, and
continues when it is writable again.

Messages are meant for the incarnation in the peer's Hello. They are dropped before it, and when the stream ends.
"""

import asyncio
import logging
from collections.abc import Callable, Container
from dataclasses import field
from random import Random

from paxos_rsm.config.checks import url_address
from paxos_rsm.net.addresses import is_secure
from paxos_rsm.net.builtin.codes import HandshakeFailed, Misconfigured, RpcError, StatusCode
from paxos_rsm.net.interface import OutgoingCall, RpcChannel
from paxos_rsm.net.services import path_of
from paxos_rsm.paxos.messages import BULK_BYTES
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.codec.messages import MalformedMessage
from paxos_rsm.slot_log.transport.handshake import Hello, Refusal, RefusalReason
from paxos_rsm.slot_log.transport.load_meter import LoadMeter
from paxos_rsm.slot_log.transport.log import RepeatLog
from paxos_rsm.slot_log.transport.options import QUIET_HANDSHAKES, TransportOptions, wire_limits
from paxos_rsm.slot_log.transport.outbox import PeerOutbox
from paxos_rsm.slot_log.transport.peer_frames import Packed, decode_reply, encode_hello
from paxos_rsm.slot_log.transport.peer_tls import PeerTls, host_of
from paxos_rsm.slot_log.transport.round_trips import RoundTrips
from paxos_rsm.slot_log.transport.side_streams import SideStreams
from paxos_rsm.util.histogram import Histogram
from paxos_rsm.util.structs import mutable
from paxos_rsm.util.tasks import start_task
from paxos_rsm.v1.paxos_pb2 import PeerFrame

STREAM_METHOD = path_of("Paxos/Stream")

STABLE_STREAM_S = 1.0
"""Seconds that a stream must last to reset the back-off, because the peer may end every stream at once."""

ROUND_TRIP_SECONDS = tuple(0.0001 * 2**power for power in range(16))
"""Buckets from 0.1 ms to 3.3 s, as in etcd."""


@mutable
class PeerTraffic:
    """Totals since the start of this server."""

    sent_bytes: int = 0
    received_bytes: int = 0
    unsent: int = 0
    """Number of messages that were dropped because the peer was not connected."""
    round_trips: Histogram = field(default_factory=lambda: Histogram(ROUND_TRIP_SECONDS))
    """Seconds between a PING and its answer."""
    latest: RoundTrips = field(default_factory=RoundTrips)
    """The latest round trips of the open stream. Empty if there is none."""


@mutable
class PeerLink:
    """One peer, by its member id and address. Invariant: ``node`` is set only while a stream is open to it.

    The callbacks must not block. Raises ConfigError if ``url`` is invalid.
    """

    member_id: int
    url: str
    """Where to connect."""
    peer_url: str
    """The member's own URL, whose host its certificate must have."""
    options: TransportOptions
    tls: PeerTls
    own_hello: Callable[[], Hello]
    durable_record: Callable[[], int]
    received_frames: Callable[[NodeId], int]
    """Returns the number of frames that have arrived on the stream from a peer."""
    check: Callable[[Hello], Refusal | None]
    """Judges the peer's Hello."""
    is_later: Callable[[Hello], bool]
    """Whether this server became a member after the latest configuration that we know."""
    on_up: "Callable[[PeerLink, Hello], None]"
    on_down: "Callable[[PeerLink, NodeId], None]"
    on_measured: "Callable[[PeerLink], None]"
    """Called after each round trip."""
    on_refused: Callable[[Refusal], None]
    """Gets the peer's refusal of our Hello."""
    on_failed: Callable[[Exception], None]
    """Gets an exception raised by a callback, after which the link is dead."""
    log: RepeatLog
    outbox: PeerOutbox = field(init=False)
    """The messages that wait for :meth:`flush`."""
    meter: LoadMeter = field(init=False)
    """Belongs to the open stream."""
    node: NodeId | None = None
    traffic: PeerTraffic = field(default_factory=PeerTraffic)
    refusal: Refusal | None = None
    """The peer's last answer, if it refuses to work with us."""
    _random: Random = field(default_factory=Random)
    _channel: RpcChannel | None = None
    _call: OutgoingCall | None = None
    _sides: SideStreams | None = None
    _is_writing: bool = False
    _measuring: asyncio.TimerHandle | None = None
    _task: asyncio.Task[None] | None = None
    _last_error: str = ""
    """Why the last attempt to connect failed."""
    _failed_handshakes: int = 0
    """Handshakes that have failed since the peer last answered our Hello."""

    def __post_init__(self) -> None:
        url_address(self.url)
        self.outbox = PeerOutbox(self.options)

    def start(self) -> None:
        """Begins to connect. Needs a running event loop."""
        self._task = start_task(self._run(), name=f"peer-link {self.url}")

    def send(self, messages: list[Packed]) -> None:
        """Sends the messages of a turn, while ``node`` is set. One small message on an idle link skips the queue."""
        call, first = self._call, messages[0]
        is_small = len(first.data) <= min(BULK_BYTES, self.options.frame_bytes_max) and not first.is_catch_up
        may_skip_queue = len(messages) == 1 and is_small and not self.outbox.waiting_bytes
        if may_skip_queue and call is not None and not (call.has_unsent or call.is_over):
            self._write(call, first.data)
            return
        now = asyncio.get_running_loop().time()
        for packed in messages:
            packed.queued_at = now
            self.outbox.put(packed, must_wait=call is not None and call.has_unsent)
        self.flush()

    def flush(self) -> None:
        """Writes queued messages to the socket until it is full. The rest follows when it drains."""
        call = self._call
        # write_nowait() may call this method again, if it sends everything that waited.
        if self.node is None or call is None or self._is_writing:
            return
        outbox = self.outbox
        self._is_writing = True
        while outbox.waiting_bytes and not (call.has_unsent or call.is_over):
            self._write(call, outbox.next_frame())
        self._is_writing = False
        if outbox.catch_up_bytes and self._sides is not None:
            self._sides.help(self.traffic.latest.rtt_ms, self.traffic.sent_bytes)

    def discard(self, kinds: Container[type]) -> None:
        cancellation = self.outbox.discard(kinds)
        if cancellation and self._call is not None and not self._call.is_over:
            self._write(self._call, cancellation)

    def _count_sent(self, size_bytes: int) -> None:
        self.traffic.sent_bytes += size_bytes

    def _write(self, call: OutgoingCall, messages: bytes) -> None:
        counts = PeerFrame(
            durable_record=self.durable_record(), received_frames=self.received_frames(self.node or 0)
        )
        frame = messages + counts.SerializeToString()
        self.outbox.deliveries.written_frames += 1
        self.traffic.sent_bytes += len(frame)
        call.write_nowait(frame)

    def _measure(self, call: OutgoingCall) -> None:
        """Measures the time of a round trip now and regularly."""
        loop = asyncio.get_running_loop()
        sent_at = loop.time()

        def answered() -> None:
            if call.is_over:
                return
            seconds, latest = loop.time() - sent_at, self.traffic.latest
            self.traffic.round_trips.add(seconds)
            latest.add(seconds)
            self.fit_limits(loop.time())
            self._measuring = loop.call_later(latest.pause_s, self._measure, call)
            self.on_measured(self)

        call.ping(answered)

    def fit_limits(self, now: float) -> None:
        """Adapts the limits of the connection to its round-trip time and its load."""
        if self._call is not None:
            self._call.set_limits(self.meter.fit(wire_limits(self.options, self.traffic.latest.rtt_ms), now))

    def move(self, url: str, peer_url: str) -> None:
        """The peer's address has changed: ends the stream to the old one. Raises ConfigError for a malformed URL."""
        if (url, peer_url) != (self.url, self.peer_url):
            url_address(url)
            self.url, self.peer_url = url, peer_url
            self.disconnect()

    def new_channel(self) -> RpcChannel:
        """Returns a channel to the peer, which connects at its first call."""
        return self.tls.open_channel(self.url, self.peer_url, self.options)

    async def call(self, method: str, request: bytes, timeout_s: float) -> bytes:
        """Returns the peer's response to a unary call on the open connection. Raises RpcError."""
        if self.node is None or self._channel is None:
            why = self._last_error or "there is no connection to it yet"
            raise RpcError(StatusCode.UNAVAILABLE, why, never_processed=True)
        return await self._channel.unary(method, request, timeout_s=timeout_s)

    def disconnect(self) -> None:
        """Ends the stream. The next one begins with a new handshake."""
        if self._call is not None:
            self._call.cancel()

    async def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
            self._task = None

    async def _run(self) -> None:
        """Connects again and again, with exponential back-off after failures."""
        loop = asyncio.get_running_loop()
        failures = 0
        try:
            while True:
                began = loop.time()
                connected = await self._attempt()
                if connected and loop.time() - began >= STABLE_STREAM_S:
                    failures = 0
                await asyncio.sleep(self._pause_s(failures))
                failures += 1
        except Exception as error:
            self.on_failed(error)

    def _pause_s(self, failures: int) -> float:
        """Returns the seconds before the next attempt: exponential back-off with jitter."""
        longest = min(self.options.backoff_max_ms, self.options.backoff_min_ms << min(failures, 8))
        return self._random.uniform(longest / 2, longest) / 1000

    async def _attempt(self) -> bool:
        """Connects, shakes hands, and uses the stream until it ends. Returns whether the handshake succeeded."""
        urls = self.url, self.peer_url
        ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        connected = False
        try:
            channel = self._channel = await self._connect()
            async with asyncio.timeout(self.options.handshake_timeout_ms / 1000):
                self._call = await channel.stream(STREAM_METHOD, on_end=lambda error: _note_end(ended, error))
                if urls != (self.url, self.peer_url):
                    return False  # the peer moved while we were connecting
                theirs = await self._shake_hands(self._call)
            self._failed_handshakes = 0
            if theirs is not None:
                connected = True
                await self._use_stream(self._call, theirs, ended)
        except TimeoutError:
            waited_s = self.options.handshake_timeout_ms / 1000
            self._last_error = f"no response within {waited_s:g} s, so it is frozen or cut off"
            self._log(logging.DEBUG, f"no answer from the peer at {self.url}; trying again")
        except RpcError as error:
            error.__traceback__ = None  # it refers to the failed task, which would form a cycle
            self._last_error = error.details
            if isinstance(error, Misconfigured):
                hint = "for TLS, see --peer-cert-file and --peer-trusted-ca-file"
                self._log(logging.ERROR, f"no connection to the peer at {self.url}: {error.details} ({hint})")
            elif isinstance(error, HandshakeFailed):
                self._handshake_failed()
            elif error.never_processed:
                self._log(logging.DEBUG, f"no connection to the peer at {self.url}: {error.details}")
            else:
                self._log_ended(str(error))
        except MalformedMessage as error:
            self._log_ended(str(error))
        finally:
            opened, self._call, self._channel = self._channel, None, None
            if opened is not None:
                await opened.close()
        return connected

    @property
    def _uses_tls(self) -> bool:
        return is_secure(self.url) or is_secure(self.peer_url)

    def _handshake_failed(self) -> None:
        """Warns if that keeps happening. The details of the errors vary, and would defeat the rate limit."""
        self._failed_handshakes += 1
        if self._failed_handshakes > QUIET_HANDSHAKES:
            what = (
                "the TLS settings and certificates of both servers"
                if self._uses_tls
                else "whether it expects TLS"
            )
            hint = f"If the peer is running, check its log and {what}"
            self._log(
                logging.WARNING, f"no connection to the peer at {self.url}: the handshake failed. {hint}"
            )

    async def _connect(self) -> RpcChannel:
        """Returns a connected channel. The first attempt that ends decides. Raises RpcError.

        Attempts overlap. A distant peer needs a long one, and a restarted host a new one, because TCP backs off.
        """
        attempts: dict[asyncio.Task[None], RpcChannel] = {}
        try:
            while True:
                channel = self.new_channel()
                attempts[start_task(channel.connect())] = channel
                wait_s = (self.options.tls_redial_ms if self._uses_tls else self.options.redial_ms) / 1000
                done, _ = await asyncio.wait(attempts, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
                for attempt in done:
                    attempt.result()
                    return attempts.pop(attempt)
                self._last_error = f"cannot connect to {channel.target}: no answer so far"
        finally:
            for attempt, channel in attempts.items():
                attempt.cancel()
                attempt.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
                channel.abandon()

    async def _shake_hands(self, call: OutgoingCall) -> Hello | None:
        """Exchanges Hellos. Returns the peer's, or None if either side refuses the other."""
        await call.write(encode_hello(self.own_hello()))
        data = await call.read()
        if data is None:
            raise MalformedMessage("there was no answer to our Hello")
        reply = decode_reply(data)
        if isinstance(reply, Refusal):
            self._last_error = f"it refuses this server: {reply.message}"
            self._log(_level_of(reply), f"refused by the peer at {self.url}: {reply.message}")
            if reply != self.refusal:
                self.refusal = reply
                self.on_refused(reply)
            return None
        refusal = self._check_identity(reply, call) or self.check(reply)
        if refusal is not None:
            self._last_error = refusal.message
            if reply.member.member_id != self.member_id and self.is_later(reply):
                name = reply.member.name
                self._log(logging.INFO, f"member {name!r} has replaced the one that was at {self.url}")
            else:
                self._log(_level_of(refusal), f"not talking to the server at {self.url}: {refusal.message}")
            return None
        self.refusal = None
        return reply

    def _check_identity(self, theirs: Hello, call: OutgoingCall) -> Refusal | None:
        """Returns a refusal unless the server has the expected certificate and member ID."""
        why = self.tls.refusal(call.certificate(), [host_of(self.peer_url)])
        if why:
            return Refusal(RefusalReason.UNSPECIFIED, why, False)
        if theirs.member.member_id == self.member_id:
            return None
        return Refusal(
            RefusalReason.NOT_A_MEMBER,
            f"it is member {theirs.member.name!r} (id {theirs.member.member_id:x}), where member id "
            f"{self.member_id:x} should be: check the addresses in --initial-cluster",
            False,
        )

    async def _use_stream(self, call: OutgoingCall, theirs: Hello, ended: "asyncio.Future[str]") -> None:
        """Reports the link as up and sends on the stream. When that ends, cleans up and reports the link as down."""
        node = theirs.member.incarnation
        self.outbox.clear()
        self.node, self.meter = node, LoadMeter()
        sides = self._sides = SideStreams(
            self.own_hello().member.incarnation,
            self.outbox,
            self.options,
            self.new_channel,
            is_proved=lambda side: self._check_identity(theirs, side) is None,
            on_sent=self._count_sent,
            on_failed=self.on_failed,
        )
        self._log(logging.INFO, f"connected to member {theirs.member.name!r} at {self.url}")
        try:
            self.on_up(self, theirs)
            call.on_drained = self.flush
            self.flush()
            self._measure(call)
            why = await ended
            self._last_error = "the connection to it has ended"
            self._log_ended(why)
        finally:
            if self._measuring is not None:
                self._measuring.cancel()
            call.cancel()
            self.traffic.latest = RoundTrips()
            self.node = self._sides = None
            self.outbox.clear()
            try:
                self.on_down(self, node)
            finally:
                await sides.close()

    def _log_ended(self, why: str) -> None:
        self._log(logging.INFO, f"the stream to the peer at {self.url} has ended: {why}")

    def _log(self, level: int, text: str) -> None:
        self.log.say(level, f"link {self.url}", text)


def _level_of(refusal: Refusal) -> int:
    """Returns the log level of a refusal. IN_USE also follows a restart, until the old streams have timed out."""
    return logging.WARNING if refusal.reason is RefusalReason.IN_USE else logging.ERROR


def _note_end(ended: "asyncio.Future[str]", error: RpcError | None) -> None:
    if not ended.done():
        ended.set_result(str(error or StatusCode.OK.name))
