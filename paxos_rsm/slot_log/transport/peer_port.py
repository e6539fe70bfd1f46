"""Listens for peers."""

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Callable, Sequence

from paxos_rsm.config.checks import Port, ports_of
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.builtin.codes import PEER_PORT, StatusCode
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.server_call import ServerCalls
from paxos_rsm.net.builtin.tls_listener import LEFT, PortTls
from paxos_rsm.net.handlers import by_path
from paxos_rsm.net.interface import Handlers, IncomingCall, RpcListener
from paxos_rsm.net.services import service_of
from paxos_rsm.slot_log.codec.messages import MalformedMessage
from paxos_rsm.slot_log.transport.handshake import Hello
from paxos_rsm.slot_log.transport.log import RepeatLog
from paxos_rsm.slot_log.transport.options import QUIET_HANDSHAKES, STREAMS_MAX, TransportOptions, wire_limits
from paxos_rsm.slot_log.transport.peer_frames import decode_hello
from paxos_rsm.slot_log.transport.peer_tls import PeerTls

logger = logging.getLogger(__name__)

BURST_S, RETRIES_S = 0.5, 10.0
"""Aborted handshakes count as one within ``BURST_S``, as after a freeze, and as a series within ``RETRIES_S``."""


def peer_server(
    handlers: Handlers,
    urls: Sequence[str],
    tls: PeerTls,
    options: TransportOptions,
    log: RepeatLog,
) -> RpcListener:
    """Returns a server for the peer URLs, not started yet. Raises ConfigError if an address cannot be used."""
    left_at: deque[float] = deque(maxlen=QUIET_HANDSHAKES + 1)

    def refused(host: str, why: str) -> None:
        if why == LEFT:  # a peer that distrusts our certificate keeps trying
            now = asyncio.get_running_loop().time()
            if not left_at or now - left_at[-1] >= BURST_S:
                left_at.append(now)
            if len(left_at) <= QUIET_HANDSHAKES or now - left_at[0] > RETRIES_S:
                return
        log.say(logging.WARNING, f"TLS {host} {why}", f"refused a peer's TLS connection from {host}: {why}")

    def tls_of(port: Port) -> PortTls:
        if tls.incoming is None:
            raise ConfigError(f"{port.url} needs a certificate for TLS")
        return PortTls(tls.incoming, port.is_mixed, on_refused=refused)

    if tls.uses_grpcio:
        from paxos_rsm.slot_log.transport.grpcio_peers import GrpcioPeerServer

        server: RpcListener = GrpcioPeerServer(handlers, options)
    else:
        methods = by_path([service_of("Paxos").full_name], handlers)
        server = RpcServer(ServerCalls(methods, STREAMS_MAX, no_method=PEER_PORT), wire_limits(options))
    for port in ports_of(urls):
        try:
            server.add_port(port.address, tls_of(port) if port.is_secure else None)
        except OSError as error:
            raise ConfigError(
                f"cannot listen for peers on {port.url}: {error.strerror}. Stop what listens there, or change "
                "--listen-peer-urls"
            ) from None
    return server


async def is_called(
    cluster_id: int,
    urls: Sequence[str],
    tls: PeerTls,
    timeout_s: float,
    *,
    on_other: Callable[[Hello], None] = lambda hello: None,
) -> bool:
    """Listens until a member of the cluster opens a stream, and ends that stream. Returns False after ``timeout_s``.

    Members keep connecting to all peer URLs of their configuration. So a call shows that this server is at one of them.
    ``on_other`` gets the Hello of each caller from another cluster.
    """
    called = asyncio.Event()

    def begin(call: IncomingCall) -> None:
        def take_hello(data: bytes) -> None:
            with contextlib.suppress(MalformedMessage):
                hello = decode_hello(data)
                if hello.cluster_id == cluster_id:
                    called.set()
                else:
                    on_other(hello)
            call.fail(StatusCode.UNAVAILABLE, "this server is starting")

        call.on_message = take_hello

    server = peer_server({"Stream": begin}, urls, tls, TransportOptions(), RepeatLog(logger))
    try:
        await server.start()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(called.wait(), timeout_s)
    finally:
        await server.stop(None)
    return called.is_set()
