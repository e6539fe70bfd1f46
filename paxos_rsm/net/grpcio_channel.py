"""Channels on ``grpc.aio``. Calls go through the generated stubs, so interceptors see messages."""

import asyncio
import re
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import field
from functools import cache, partial
from importlib import import_module
from typing import Any

import grpc

from paxos_rsm.net.addresses import socket_path
from paxos_rsm.net.builtin.codes import HandshakeFailed, Misconfigured, RpcError, StatusCode, TlsMismatch
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.metadata import Metadata
from paxos_rsm.net.other_loop import await_on, call_on, start_on
from paxos_rsm.net.services import message_types, method_of, path_of
from paxos_rsm.util.os.forks import this_process
from paxos_rsm.util.os.process import reserve_standard_descriptors
from paxos_rsm.util.structs import mutable
from paxos_rsm.util.tasks import start_task

PROBE = path_of("Health/Check")
"""A call without effects. Any answer of a server completes a round trip."""
OPTIONS = {
    "grpc.use_local_subchannel_pool": 1,  # otherwise a new channel inherits a dead connection and its back-off
    "grpc.enable_retries": 0,
    "grpc.service_config": '{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}]}',
}
INT_MAX = 2**31 - 1
"""The largest value of an option. As a time, it means never."""
TIMEOUT_S_MAX = 1e8
"""Longest timeout of a call. grpcio takes an infinite one as expired."""

# grpcio reports these cases only in the text of a status.
TLS_MISMATCH = re.compile("VERIFY_FAILED|WRONG_VERSION_NUMBER|Hostname Verification|in peer certificate")
NO_HANDSHAKE = re.compile(r"Handshake \w+ failed|TSI_|SETTINGS|Socket closed|reset by peer|Broken pipe")
BROKEN = re.compile("Stream removed|execute_batch|Internal error from Core")

_first_process = cache(this_process)
"""Returns the process that has grpcio's threads."""


def why_unusable() -> str:
    """Returns why grpcio would hang or crash here, or an empty text."""
    refusal = "grpcio does not work {}; use the built-in transport".format
    if getattr(asyncio.get_running_loop(), "is_simulated", False):
        return refusal("in a simulation")
    if (gevent := sys.modules.get("gevent.monkey")) and gevent.is_module_patched("threading"):
        return refusal("under gevent")
    if (eventlet := sys.modules.get("eventlet.patcher")) and eventlet.is_monkey_patched("thread"):
        return refusal("under eventlet")
    return "" if _first_process() == this_process() else refusal("in the fork of a process that has used it")


def options_of(limits: Limits) -> dict[str, Any]:
    """Returns the options with which a channel or a server of grpcio follows ``limits``."""
    return {
        "grpc.max_receive_message_length": limits.message_bytes_max,
        "grpc.keepalive_time_ms": int(min(1000 * limits.ping_after_s, INT_MAX)),
        "grpc.keepalive_timeout_ms": int(min(1000 * limits.ping_timeout_s, INT_MAX)),
        "grpc.http2.ping_timeout_ms": int(min(1000 * limits.ping_timeout_s, INT_MAX)),
        "grpc.http2.max_pings_without_data": 0,
        "grpc.http2.bdp_probe": 0,  # its pings would delay the keepalive
        "grpc.http2.lookahead_bytes": limits.stream_window_bytes,
    }


class GrpcioChannel:
    """Calls to one target, on a channel that ``factory`` creates for the first of them."""

    def __init__(self, target: str, factory: Callable[..., Any], limits: Limits) -> None:
        self.target = target
        self._factory = factory
        self._limits = limits
        self._channel: Any = None
        self._connecting: asyncio.Future[Misconfigured | None] | None = None
        self._closing: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    def grpcio_loop(self) -> asyncio.AbstractEventLoop:
        """Returns the loop on which grpcio runs. A client's factory and interceptors expect the caller's loop."""
        return asyncio.get_running_loop()

    def spawn(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        """Starts a task that ends with the channel."""
        task = start_task(work, name=f"grpcio {self.target}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def stub_method(self, path: str) -> Any:
        if path == PROBE:  # gRPC's own service, for which we generate no stub
            request, response = message_types(path)
            return self._channel.unary_unary(path, request.SerializeToString, response.FromString)
        method = method_of(path)
        service = method.containing_service.name
        stub = getattr(import_module(f"paxos_rsm.v1.{service.lower()}_pb2_grpc"), f"{service}Stub")
        return getattr(stub(self._channel), method.name)

    def _create(self) -> grpc.aio.Channel:
        reserve_standard_descriptors()
        factory = self._factory
        path = socket_path(self.target)
        options = OPTIONS | options_of(self._limits)
        if isinstance(factory, partial):  # our argument would silently replace its options
            options.update(factory.keywords.get("options") or ())
        try:
            channel = factory(f"unix:{path}" if path else self.target, options=list(options.items()))
        except Misconfigured:
            raise
        except Exception as error:
            raise Misconfigured(f"channel_factory(target, options=...) raised {error!r}") from error
        if not isinstance(channel, grpc.aio.Channel):
            raise Misconfigured(f"channel_factory must return a channel of grpc.aio, not {type(channel)}")
        return channel

    async def connect(self) -> None:
        if self._closing is None:
            if reason := why_unusable():
                raise Misconfigured(reason)
            if self._connecting is None or self._connecting.done():
                self._connecting = start_on(self.grpcio_loop(), self._attempt())
            attempt = self._connecting
            await asyncio.wait([attempt])
        if self._closing is None and (refusal := attempt.result()):
            raise refusal
        if self._closing is None and self._channel.get_state() is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
            try:
                await GrpcioCall(self, PROBE).ask(b"")  # only a call learns the reason
            except RpcError as error:
                why = f"cannot connect to {self.target}: {error.details.rpartition('last error: ')[2]}"
                if TLS_MISMATCH.search(why):
                    raise TlsMismatch(why) from None
                kind = HandshakeFailed if NO_HANDSHAKE.search(why) else RpcError
                raise kind(StatusCode.UNAVAILABLE, why, never_processed=True) from None
        if self._closing is not None:
            raise RpcError(StatusCode.CANCELLED, "this channel is closed", never_processed=True)

    async def _attempt(self) -> Misconfigured | None:
        """Waits for the outcome of connecting. grpcio cannot cancel this wait, so only closing the channel ends it."""
        try:
            self._channel = self._channel or self._create()
        except Misconfigured as error:
            return error
        pending = grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING
        while self._closing is None and (state := self._channel.get_state(try_to_connect=True)) in pending:
            await self._channel.wait_for_state_change(state)
        return None

    async def stream(self, method: str, **options: Any) -> "GrpcioCall":
        await self.connect()
        return GrpcioCall(self, method, **options)

    async def unary(self, method: str, request: bytes, *, timeout_s: float | None = None) -> bytes:
        try:
            async with asyncio.timeout(timeout_s):
                return await (await self.stream(method, timeout_s=timeout_s)).ask(request)
        except TimeoutError:
            raise RpcError(StatusCode.DEADLINE_EXCEEDED, f"no answer within {timeout_s:g} s") from None

    def abandon(self) -> None:
        self._closing = self._closing or start_task(self._close())

    async def _close(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self._connecting is not None:
            await await_on(self.grpcio_loop(), self._close_channel())
            await asyncio.gather(self._connecting, *self._tasks, return_exceptions=True)

    async def _close_channel(self) -> None:
        if self._channel is not None:
            await self._channel.close()

    async def close(self) -> None:
        self._closing = self._closing or start_task(self._close())
        await asyncio.wait([self._closing])


@mutable
class GrpcioCall:
    """A call of any kind. grpcio pulls the requests from a queue, and a task delivers the responses.

    Only ``_exchange`` and ``_requests`` run on grpcio's loop. All state changes on the caller's loop.
    """

    channel: GrpcioChannel
    path: str
    metadata: Metadata = ()
    timeout_s: float | None = None
    on_message: Callable[[bytes], None] | None = None
    on_end: Callable[[RpcError | None], None] | None = None
    on_drained: Callable[[], None] | None = None
    is_over: bool = False
    we_ended: bool = False
    _error: RpcError | None = None
    _loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.get_running_loop)
    _outgoing: asyncio.Queue[bytes | None] = field(default_factory=asyncio.Queue)
    """The requests, followed by None."""
    _unsent: int = 0
    _unread: deque[bytes] = field(default_factory=deque)
    _changed: asyncio.Event = field(default_factory=asyncio.Event)
    _task: asyncio.Task[None] | None = None

    def __post_init__(self) -> None:
        self._task = self.channel.spawn(self._run())
        self._task.add_done_callback(lambda _: self.cancel())

    async def _until(self, condition: Callable[[], object]) -> None:
        while not (condition() or self.is_over):
            self._changed.clear()
            await self._changed.wait()

    async def _requests(self) -> AsyncIterator[Any]:
        request_type, _ = message_types(self.path)
        while (request := await self._outgoing.get()) is not None and not self.is_over:
            yield request_type.FromString(request)
            call_on(self._loop, self._sent)

    def _sent(self) -> None:
        self._unsent -= 1
        self._changed.set()
        if not self._unsent and self.on_drained is not None:
            self.on_drained()

    async def _exchange(self) -> None:
        method = method_of(self.path)
        requests = self._requests()
        call = None
        try:
            call = self.channel.stub_method(self.path)(
                requests if method.client_streaming else [each async for each in requests].pop(),
                metadata=grpc.aio.Metadata(*self.metadata),
                timeout=self.timeout_s and min(self.timeout_s, TIMEOUT_S_MAX),
            )
            if method.server_streaming:
                async for response in call:
                    await await_on(self._loop, self._deliver(response.SerializeToString()))
            else:
                await await_on(self._loop, self._deliver((await call).SerializeToString()))
        finally:
            if call is not None:
                call.cancel()
            self._outgoing.put_nowait(None)  # an interceptor's task may still wait for a request

    async def _run(self) -> None:
        try:
            await await_on(self.channel.grpcio_loop(), self._exchange())
            self._end(None)
        except grpc.aio.AioRpcError as error:
            code = StatusCode[error.code().name]
            details = error.details() or ""
            is_broken = code in (StatusCode.UNKNOWN, StatusCode.INTERNAL) and BROKEN.search(details)
            self._end(RpcError(StatusCode.UNAVAILABLE if is_broken else code, details))
        except Exception as error:  # for example, from an interceptor
            self._end(RpcError(StatusCode.INTERNAL, repr(error)))

    async def _deliver(self, message: bytes) -> None:
        if self.on_message is not None:
            self.on_message(message)
        else:
            await self._until(lambda: not self._unread)
            self._unread.append(message)
            self._changed.set()

    def _end(self, error: RpcError | None) -> None:
        if not self.is_over:
            # A cancelled task refers to grpcio's call, which keeps the socket of a closed channel open.
            self.is_over, self._error, self._task = True, error, None
            self._changed.set()
            if self.on_end is not None:
                self.on_end(error)

    def cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()
            self._end(RpcError(StatusCode.CANCELLED, "the call was cancelled here"))

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent)

    def write_nowait(self, message: bytes, *, end: bool = False) -> bool:
        if self._error is not None:
            raise self._error
        self._unsent += 1
        self.we_ended = end
        for each in (message, None) if end else (message,):
            call_on(self.channel.grpcio_loop(), self._outgoing.put_nowait, each)
        return False

    def write_together(self, *messages: bytes) -> None:
        for message in messages:
            self.write_nowait(message)

    async def write(self, message: bytes) -> None:
        self.write_nowait(message)
        await self._until(lambda: not self._unsent)
        if self._error is not None:
            raise self._error

    async def read(self) -> bytes | None:
        await self._until(lambda: self._unread)
        if self._error is not None and not self._unread:
            raise self._error
        self._changed.set()
        return self._unread.popleft() if self._unread else None

    async def ask(self, request: bytes) -> bytes:
        """Sends the only request, and returns the only response."""
        try:
            self.write_nowait(request, end=True)
            return await self.read() or b""
        finally:
            self.cancel()

    def ping(self, on_pong: Callable[[], None]) -> None:
        """Makes a call, because grpcio has no API for PING frames."""
        GrpcioCall(self.channel, PROBE, on_end=lambda _: on_pong()).write_nowait(b"", end=True)

    def progress(self) -> None:
        """grpcio shows only whole messages. Its keepalive ends the call if no bytes arrive."""

    def certificate(self) -> None:
        """grpcio checks the CA and the host of the server's certificate, but does not show it."""

    def set_limits(self, limits: Limits) -> None:
        """grpcio cannot change the limits of an open connection."""
