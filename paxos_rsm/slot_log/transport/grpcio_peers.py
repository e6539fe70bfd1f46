"""The peer port and the channels to peers on ``grpc.aio``, for ``--peer-transport grpcio``.

grpcio needs several turns of an event loop for each message, so it runs on a separate loop in a thread. Handlers and
callbacks run on the server's loop, which takes all waiting messages in one turn.
"""

import asyncio
import logging
import ssl
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from typing import Any
from urllib.parse import unquote

import grpc

from paxos_rsm.errors import ConfigError
from paxos_rsm.net.builtin.bind import bind
from paxos_rsm.net.builtin.codes import PEER_PORT, Misconfigured, StatusCode, StatusError
from paxos_rsm.net.builtin.limits import KIB, Limits
from paxos_rsm.net.builtin.tls_listener import PortTls
from paxos_rsm.net.grpcio_channel import GrpcioChannel, options_of, why_unusable
from paxos_rsm.net.interface import Handlers, IncomingCall
from paxos_rsm.net.other_loop import await_on, call_on
from paxos_rsm.net.services import message_types, method_of, service_of
from paxos_rsm.net.tls.tls import grpcio_files
from paxos_rsm.slot_log.transport.options import STREAMS_MAX, TransportOptions, wire_limits
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.tasks import start_task
from paxos_rsm.v1.paxos_pb2_grpc import PaxosServicer, add_PaxosServicer_to_server

WINDOW_BYTES = 512 * KIB
"""Bytes that a peer may send ahead. grpcio queues that much in its socket, where heartbeats wait behind it."""
QUEUED_BYTES_MAX = 256 * KIB
"""Bytes of one stream after which the thread stops reading until the server's loop has taken them."""
OVERHEAD_BYTES = 256
"""Bytes that a queued message counts in addition to its size."""
YIELD_S, YIELDS_MAX, YIELD_AGAIN_S = 0.001, 40, 0.05
"""Seconds for which a busy loop yields to the thread, how often in a row, and seconds until it may do so again."""

log = logging.getLogger(__name__)


@cache
def _thread_loop() -> asyncio.AbstractEventLoop:
    """Returns the loop that all servers of this process share. Every event of grpcio wakes all loops that use it."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="grpcio-peers", daemon=True).start()
    return loop


class _ThreadChannel(GrpcioChannel):
    def grpcio_loop(self) -> asyncio.AbstractEventLoop:
        return _thread_loop()


def _limits(options: TransportOptions) -> Limits:
    return replace(wire_limits(options), stream_window_bytes=WINDOW_BYTES)


def peer_channel(
    address: str, transport: TransportOptions, tls_host: str | None, tls: ssl.SSLContext | None
) -> GrpcioChannel:
    """Returns a channel to a peer whose certificate must have ``tls_host``. None means no TLS."""

    def create(target: str, options: list[tuple[str, Any]]) -> grpc.aio.Channel:
        # grpcio uses the minimum back-off as the timeout of a connection attempt.
        options.append(("grpc.min_reconnect_backoff_ms", transport.connect_timeout_ms))
        options.append(("grpc.enable_http_proxy", 0))
        if tls_host is None:
            return grpc.aio.insecure_channel(target, options)
        try:
            files: list[bytes | None] = [None] if tls is None else grpcio_files(tls)
        except ConfigError as error:
            raise Misconfigured(str(error)) from None
        if not files[0]:  # grpcio would trust its own list of CAs
            raise Misconfigured("--peer-transport grpcio needs --peer-trusted-ca-file for TLS")
        options.append(("grpc.ssl_target_name_override", tls_host))
        return grpc.aio.secure_channel(target, grpc.ssl_channel_credentials(*files), options)

    return _ThreadChannel(address, create, _limits(transport))


class GrpcioPeerServer(grpc.GenericRpcHandler):
    """Serves the handlers through the generated servicer, and refuses all other methods."""

    def __init__(self, handlers: Handlers, options: TransportOptions) -> None:
        if reason := why_unusable():
            raise ConfigError(reason)
        settings = options_of(limits := _limits(options)) | {
            "grpc.so_reuseport": 0,  # otherwise two servers silently share a port
            "grpc.http2.max_ping_strikes": 0,  # otherwise the pings of peers count as abuse
            "grpc.max_concurrent_streams": limits.streams_max,
            "grpc.server_handshake_timeout_ms": options.connect_timeout_ms,
        }

        async def create() -> grpc.aio.Server:
            return grpc.aio.server(options=list(settings.items()), maximum_concurrent_rpcs=STREAMS_MAX)

        self._server = asyncio.run_coroutine_threadsafe(create(), _thread_loop()).result()
        loop = asyncio.get_running_loop()
        servicer = PaxosServicer()  # type: ignore[abstract]  # gets its methods here
        for name, method in service_of("Paxos").methods_by_name.items():
            serve = partial(_serve, loop, name, handlers[name]) if name in handlers else _refuse
            setattr(servicer, name, partial(_as_generator, serve) if method.server_streaming else serve)
        add_PaxosServicer_to_server(servicer, self._server)
        self._server.add_generic_rpc_handlers([self])

    def service(self, handler_call_details: object) -> Any:
        return grpc.stream_stream_rpc_method_handler(partial(_as_generator, _refuse))

    def add_port(self, address: str, tls: PortTls | None) -> int:
        """Binds an address, with mutual TLS unless ``tls`` is None. Raises OSError."""
        for each in bind(address):  # grpcio does not say why an address is unusable
            each.close()
        if tls is None:
            return self._server.add_insecure_port(address)
        fetch = _certificate_fetcher(tls.context)
        credentials = grpc.dynamic_ssl_server_credentials(fetch(), fetch, require_client_authentication=True)
        return self._server.add_secure_port(address, credentials)

    async def start(self) -> None:
        await await_on(_thread_loop(), self._server.start())
        log.info("peers are served by grpcio %s", grpc.__version__)

    async def stop(self, grace: float | None) -> None:
        await await_on(_thread_loop(), self._server.stop(grace))


def _certificate_fetcher(context: ssl.SSLContext) -> Callable[[], Any]:
    """Returns the function that grpcio calls for each connection. It returns None while the files are unchanged.

    A new configuration makes grpcio free the previous one, even if another handshake is using it (grpc#36693).
    """
    in_use: list[bytes | None] = []

    def fetch() -> grpc.ServerCertificateConfiguration | None:
        nonlocal in_use
        if (files := grpcio_files(context)) == in_use:
            return None
        ca, key, certificate = in_use = files
        return grpc.ssl_server_certificate_configuration([(key or b"", certificate or b"")], ca)

    return fetch


async def _as_generator(serve: Callable[..., Awaitable[None]], *arguments: object) -> AsyncIterator[None]:
    """Wraps a streaming handler that writes its responses itself. OpenTelemetry's interceptor needs a generator."""
    await serve(*arguments)
    return
    yield  # type: ignore[unreachable, unused-ignore]


async def _refuse(_request: object, context: Any) -> None:
    await context.abort(grpc.StatusCode.UNIMPLEMENTED, PEER_PORT)


async def _serve(
    loop: asyncio.AbstractEventLoop,
    name: str,
    handler: Callable[[IncomingCall], None],
    request: Any,
    context: Any,
) -> Any:
    """Runs one call. A method of the service has streams either in both directions or in neither."""
    is_stream = method_of(f"Paxos/{name}").client_streaming
    _, response_type = message_types(f"Paxos/{name}")
    call = _GrpcioIncoming(context, b"" if is_stream else request.SerializeToString())
    call_on(loop, call.run, handler, call)
    reader = start_task(call.read_all(context, loop)) if is_stream else None
    try:
        with suppress(grpc.aio.InternalError):  # the caller has left
            while isinstance(outcome := await call.outgoing.get(), bytes):
                if not is_stream:
                    return response_type.FromString(outcome)
                await context.write(response_type.FromString(outcome))
            context.set_code(grpc.StatusCode[outcome.code.name])
            context.set_details(outcome.details)
    finally:
        call_on(loop, call.finish)
        if reader is not None:
            reader.cancel()


class _GrpcioIncoming:
    arriving_bytes = 0  # grpcio shows only whole messages

    def __init__(self, context: Any, request: bytes) -> None:
        self.request = request
        self.on_message: Callable[[bytes], None] | None = None
        self.on_end: Callable[[], None] | None = None
        self.outgoing: asyncio.Queue[bytes | StatusError] = asyncio.Queue()
        """The responses, followed by the status."""
        self._peer, self._auth_context = context.peer(), context.auth_context()
        self._read_at = self._yielded_at = 0.0

    async def read_all(self, context: Any, loop: asyncio.AbstractEventLoop) -> None:
        """Passes the requests to the server's ``loop``, on which all other methods run."""
        queued_bytes = 0
        try:
            while (message := await context.read()) is not grpc.aio.EOF:
                self._read_at = time.monotonic()
                call_on(loop, self._deliver, data := message.SerializeToString(), self._read_at)
                queued_bytes += len(data) + OVERHEAD_BYTES
                if queued_bytes >= QUEUED_BYTES_MAX:
                    queued_bytes, taken = 0, asyncio.Event()
                    call_on(loop, call_on, _thread_loop(), taken.set)
                    await taken.wait()
        except (*DECODE_ERRORS, grpc.aio.BaseError) as error:
            call_on(loop, self.fail, StatusCode.INVALID_ARGUMENT, str(error))
        finally:
            call_on(loop, self.finish)

    def _deliver(self, message: bytes, read_at: float) -> None:
        if self.on_message is not None:
            if time.monotonic() > max(read_at + 2 * YIELD_S, self._yielded_at + YIELD_AGAIN_S):
                self._yield_to_reader()
            self.run(self.on_message, message)

    def _yield_to_reader(self) -> None:
        """Frees the interpreter lock while messages keep coming. grpcio waits for it several times per message."""
        for _ in range(YIELDS_MAX):
            before = self._read_at
            time.sleep(YIELD_S)
            if self._read_at == before:
                break
        self._yielded_at = time.monotonic()

    def run(self, callback: Callable[[Any], None], argument: object) -> None:
        try:
            callback(argument)
        except Exception:
            log.exception("a call of a peer has failed")
            self.fail(StatusCode.INTERNAL, "internal server error; see the server log")

    def send(self, response: bytes) -> None:
        call_on(_thread_loop(), self.outgoing.put_nowait, response)

    answer = send

    def finish(self) -> None:
        self.fail(StatusCode.OK, "")

    def fail(self, code: StatusCode, details: str) -> None:
        call_on(_thread_loop(), self.outgoing.put_nowait, StatusError(code, details))
        on_end, self.on_end, self.on_message = self.on_end, None, None
        if on_end is not None:
            on_end()

    def peer(self) -> str:
        return unquote(self._peer)

    def certificate(self) -> Mapping[str, Any] | None:
        found = self._auth_context
        if found.get("transport_security_type") == [b"insecure"]:
            return None
        kinds = {"peer_dns": "DNS", "peer_ip": "IP Address"}
        hosts = [(kinds[key], each.decode("latin-1")) for key in kinds for each in found.get(key, ())]
        names = [("commonName", each.decode()) for each in found.get("x509_common_name", ())]
        return {"subject": [names], "subjectAltName": hosts}

    def set_limits(self, limits: Limits) -> None:
        """grpcio cannot change the limits of an open connection."""
