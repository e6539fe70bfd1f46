"""The server of the peer port: incoming streams, and the calls ``Describe``, ``Alive`` and ``Report``.

The messages of a frame are handed over while the bytes are being read from the socket, without a task or a queue. A
malformed frame ends its stream. A new stream of an incarnation replaces the old one, whose connection is
gone: a living peer reconnects only after its old stream has ended.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Any

from paxos_rsm.errors import InvalidArgument
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.interface import Handlers, IncomingCall
from paxos_rsm.paxos.messages import Message
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.codec.messages import MalformedMessage
from paxos_rsm.slot_log.transport.busy_beacon import decode_alive
from paxos_rsm.slot_log.transport.describe import caller_of
from paxos_rsm.slot_log.transport.handshake import Hello, Refusal
from paxos_rsm.slot_log.transport.log import RepeatLog
from paxos_rsm.slot_log.transport.options import TransportOptions, wire_limits
from paxos_rsm.slot_log.transport.peer_frames import (
    Assembler,
    decode_frame,
    decode_hello,
    decode_side_of,
    encode_reply,
)
from paxos_rsm.util.structs import record

SIGN_OF_LIFE_BYTES = 30_000
"""Bytes of an incomplete frame that show that its sender is alive. A whole frame may take an election timeout."""


@record
class PeerService:
    """The service ``paxos_rsm.v1.Paxos``. Its callbacks must not block."""

    options: TransportOptions
    own_hello: Callable[[], Hello]
    describe: Callable[[], bytes]
    is_removed: Callable[[NodeId], bool]
    report: Callable[[bytes], bytes]
    check: Callable[[Hello, Mapping[str, Any] | None], Refusal | None]
    """Judges a peer's Hello and its certificate."""
    refusal: Callable[[Mapping[str, Any] | None, NodeId], str]
    """Returns why the owner of a certificate may not speak for an incarnation, or for any member if that is 0."""
    on_frame: Callable[[NodeId, int, list[Message]], None]
    """Gets the sender, its last durable record, and the messages. A piece of a message brings none."""
    on_alive: Callable[[NodeId], None]
    """Gets the keepalives of peers that are busy."""
    on_up: Callable[[Hello], None]
    on_down: Callable[[NodeId], None]
    on_failed: Callable[[Exception], None]
    """Gets the errors that must stop this server: UnknownEntry, and exceptions raised by a callback."""
    log: RepeatLog
    streams: "dict[NodeId, _Incoming]" = field(default_factory=dict)
    """The streams whose Hello was accepted."""
    received_bytes: Counter[int] = field(default_factory=Counter)
    """Size of the received frames, by member id."""

    def handlers(self) -> Handlers:
        return {
            "Stream": lambda call: _Incoming(self, call).begin(),
            "SideStream": lambda call: _IncomingSide(self, call).begin(),
            "Describe": self._describe,
            "Alive": self._alive,
            "Report": self._report,
        }

    def _describe(self, call: IncomingCall) -> None:
        if self.is_removed(caller_of(call.request)) and self.refusal(call.certificate(), 0):
            call.fail(StatusCode.NOT_FOUND, "this member was removed from the cluster")
        elif self.is_proved(call, 0):
            call.answer(self.describe())

    def _report(self, call: IncomingCall) -> None:
        if not self.is_proved(call, 0):
            return
        try:
            call.answer(self.report(call.request))
        except InvalidArgument as error:
            call.fail(StatusCode.INVALID_ARGUMENT, str(error))

    def is_proved(self, call: IncomingCall, node: NodeId) -> bool:
        """Whether the caller has the certificate of ``node`` (0: of any member). Fails the call if it does not."""
        why = self.refusal(call.certificate(), node)
        if why:
            host = call.peer().rpartition(":")[0]
            self.log.say(logging.WARNING, f"from {host}", f"refused a call from {host}: {why}")
            call.fail(StatusCode.PERMISSION_DENIED, why)
        return not why

    def _alive(self, call: IncomingCall) -> None:
        """Handles the keepalive of a peer whose event loop is busy."""
        try:
            node = decode_alive(call.request)
        except MalformedMessage as error:
            call.fail(StatusCode.INVALID_ARGUMENT, str(error))
            return
        if not self.is_proved(call, node):
            return
        try:
            self.on_alive(node)
        except Exception as error:
            self.on_failed(error)
            call.fail(StatusCode.UNAVAILABLE, "this server is stopping")
            return
        call.answer(b"")

    def received_frames(self, node: NodeId) -> int:
        incoming = self.streams.get(node)
        return 0 if incoming is None else incoming.received_frames

    def disconnect(self, node: NodeId) -> None:
        incoming = self.streams.get(node)
        if incoming is not None:
            incoming.call.fail(StatusCode.ABORTED, "this process is silent, or not a member any more")


class _Incoming:
    """An incoming stream of a peer: a Hello, followed by frames."""

    __slots__ = (
        "assembler",
        "call",
        "confirmed_frames",
        "member_id",
        "node",
        "noticed_bytes",
        "received_frames",
        "rtt_ms",
        "service",
        "timer",
    )

    def __init__(self, service: PeerService, call: IncomingCall) -> None:
        self.service = service
        self.call = call
        self.assembler = Assembler(service.options.message_bytes_max)
        self.node: NodeId = 0
        """The peer's incarnation, once its Hello was accepted."""
        self.member_id = self.rtt_ms = 0
        self.noticed_bytes = 0
        """Bytes of the incomplete frame that have counted as a sign of life."""
        self.received_frames = 1
        self.confirmed_frames = 0
        """Number of our frames that the peer has received; 0 if it does not say."""
        self.timer = asyncio.get_running_loop().call_later(
            service.options.handshake_timeout_ms / 1000, self.reject, "no Hello came in time"
        )

    def set_rtt(self, rtt_ms: int) -> None:
        """Adapts the keepalive to the peer's round-trip time."""
        self.rtt_ms = rtt_ms
        self.call.set_limits(wire_limits(self.service.options, rtt_ms))

    def begin(self) -> None:
        self.call.on_message = self.take_hello
        self.call.on_end = self.ended

    def take_hello(self, data: bytes) -> None:
        """Accepts or refuses the peer. An accepted stream replaces any earlier one of the same incarnation."""
        self.timer.cancel()
        service, call = self.service, self.call
        try:
            theirs = decode_hello(data)
            refusal = service.check(theirs, call.certificate())
            if refusal is not None:
                text = f"refused a stream from {self.host}: {refusal.message}"
                service.log.say(logging.WARNING, f"refusal of {theirs.member.member_id}", text)
                call.send(encode_reply(refusal))
                call.finish()
                return
            node = theirs.member.incarnation
            before, service.streams[node] = service.streams.get(node), self
            self.node, self.member_id = node, theirs.member.member_id
            if before is not None:
                before.call.fail(StatusCode.ABORTED, "a newer stream of the same server has taken its place")
            call.on_message = self.take_frame
            call.send(encode_reply(service.own_hello()))
            service.on_up(theirs)
        except MalformedMessage as error:
            self.reject(str(error))
        except Exception as error:
            self.fail(error)

    def take_frame(self, data: bytes) -> None:
        self.service.received_bytes[self.member_id] += len(data)
        try:
            frame, messages = decode_frame(data, self.assembler)
            self.received_frames += 1
            self.confirmed_frames, self.noticed_bytes = frame.received_frames, 0
            if messages or self.assembler.is_incomplete:
                self.service.on_frame(self.node, frame.durable_record, messages)
        except MalformedMessage as error:
            self.reject(str(error))
        except Exception as error:
            self.fail(error)

    def has_more_of_a_frame(self) -> bool:
        """Whether another SIGN_OF_LIFE_BYTES of an incomplete frame have arrived."""
        if has_more := self.call.arriving_bytes >= self.noticed_bytes + SIGN_OF_LIFE_BYTES:
            self.noticed_bytes = self.call.arriving_bytes
        return has_more

    def ended(self) -> None:
        """Reports the peer as down, unless a newer stream has replaced this one."""
        self.timer.cancel()
        self.call.finish()
        service = self.service
        if service.streams.get(self.node) is self:
            del service.streams[self.node]
            try:
                service.on_down(self.node)
            except Exception as error:
                service.on_failed(error)

    def reject(self, why: str) -> None:
        self.service.log.say(logging.WARNING, f"from {self.host}", f"ended a stream from {self.host}: {why}")
        self.call.fail(StatusCode.INVALID_ARGUMENT, why)

    def fail(self, error: Exception) -> None:
        self.service.on_failed(error)
        self.call.fail(StatusCode.UNAVAILABLE, "this server is stopping")

    @property
    def host(self) -> str:
        """The peer's address without the port, which differs at every attempt."""
        return self.call.peer().rpartition(":")[0]


class _IncomingSide(_Incoming):
    """A side stream (``side_streams.py``). Its frames are accepted while its main stream is open."""

    __slots__ = ("main",)

    def take_hello(self, data: bytes) -> None:
        """Accepts the side stream if the caller proves its incarnation and has a main stream."""
        self.timer.cancel()
        try:
            node = decode_side_of(data)
        except MalformedMessage as error:
            self.reject(str(error))
            return
        if not self.service.is_proved(self.call, node):
            return
        if (main := self.service.streams.get(node)) is None:
            self.call.fail(StatusCode.FAILED_PRECONDITION, "the caller has no main stream")
            return
        self.main, self.node, self.member_id = main, node, main.member_id
        self.set_rtt(main.rtt_ms)
        self.call.on_message = self.take_frame
        self.call.send(b"")

    def take_frame(self, data: bytes) -> None:
        if self.service.streams.get(self.node) is self.main:
            super().take_frame(data)
        else:
            self.call.fail(StatusCode.ABORTED, "the main stream has ended")
