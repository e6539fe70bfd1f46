"""A gRPC server on asyncio: its ports, its connections, and its end. ``server_call.py`` has the calls.

Connections that do not start with HTTP/2 go to ``fallback``, and so do requests that are not gRPC (http_stream.py). So
one port serves gRPC, browsers and other clients of HTTP.
"""

import asyncio
import contextlib
import functools
import socket
import ssl
from typing import Protocol

from paxos_rsm.net.builtin.bind import ACCEPTED_AT_ONCE, BACKLOG, bind
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.server_call import ServerCall, ServerCalls
from paxos_rsm.net.builtin.socket_end import Fallback, SocketEnd
from paxos_rsm.net.builtin.tls_listener import PortTls, TlsListener
from paxos_rsm.util.ordered_set import OrderedSet

CLOSE_S = 1.0
"""Seconds for connections and cancelled calls to end after the grace period of a stop."""


class ServerEnd(Protocol):
    """The server's end of a connection: a SocketEnd, or an InnerChannel."""

    received_bytes: int
    sent_bytes: int

    @property
    def core(self) -> Connection: ...
    def drain(self) -> None: ...
    def close(self) -> None: ...
    def abort(self, reason: str) -> None: ...


class RpcServer:
    """Owns the listening sockets and the connections of a gRPC server, so that it can shut them down gracefully.

    Call :meth:`add_port` for each address, and then :meth:`start`. The server tracks each connection until it is lost
    or passed to ``fallback``, which then owns it.
    """

    def __init__(
        self, calls: ServerCalls, limits: Limits | None = None, fallback: Fallback | None = None
    ) -> None:
        """``calls`` has the methods to serve. ``fallback`` creates the protocol for clients that do not speak gRPC."""
        self.calls = calls
        self.limits = limits or Limits()
        self._fallback = fallback
        self._bound: list[tuple[socket.socket, PortTls | None]] = []
        self._listening: list[asyncio.Server | TlsListener] = []
        self._ends: OrderedSet[ServerEnd] = OrderedSet()
        self._past_received = self._past_sent = 0
        """Bytes of the connections that are closed."""
        self._closed = asyncio.Event()
        self._undrained: set[ServerEnd] | None = None
        """Connections on which new calls may still arrive. None before :meth:`drain`."""
        self._drained = asyncio.Event()
        self._stopping = False
        self._stopped = asyncio.Event()

    # ---- start and stop ------------------------------------------------------------------------------------

    def add_port(self, address: str, tls: PortTls | ssl.SSLContext | None = None) -> int:
        """Binds an address and returns its port, which is 0 for a Unix socket. Raises OSError."""
        if isinstance(tls, ssl.SSLContext):
            tls = PortTls(tls)
        if tls is not None:
            tls.context.set_alpn_protocols(["h2", "http/1.1"] if self._fallback else ["h2"])
        bound = bind(address)
        self._bound.extend((each, tls) for each in bound)
        socket_address = bound[0].getsockname()
        return int(socket_address[1]) if isinstance(socket_address, tuple) else 0

    async def start(self) -> None:
        for listener, tls in self._bound:
            if tls is not None:
                self._listening.append(TlsListener(listener, tls, self.connect, self.limits.descriptor_max))
                continue
            self._listening.append(
                await self.calls.loop.create_server(self.connect, sock=listener, backlog=ACCEPTED_AT_ONCE)
            )
            listener.listen(BACKLOG)  # asyncio would use one number for this and for accepts per turn

    async def drain(self, timeout_s: float) -> None:
        """Makes clients use other servers for new calls, while calls in progress continue.

        Waits until no new calls can arrive, unless a client does not answer in time.
        """
        if self._undrained is None:
            self._close_ports()
            self._undrained = set(self._ends)
            for end in self._ends:
                end.core.on_capacity = functools.partial(self._on_drain_progress, end)
                end.drain()
        if self._undrained:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._drained.wait()

    def _close_ports(self) -> None:
        for server in self._listening:
            server.close()
        for each, _ in self._bound:
            each.close()

    def _on_drain_progress(self, end: ServerEnd) -> None:
        """Notes when no new calls can arrive on a draining connection, and closes it after its last call."""
        if end.core.is_drained:
            self._forget_undrained(end)
            if not end.core.streams:
                end.close()

    def _forget_undrained(self, end: ServerEnd) -> None:
        """Notes that no new call can arrive on ``end``. Wakes :meth:`drain` once that holds for all connections."""
        if self._undrained is not None:
            self._undrained.discard(end)
            if not self._undrained:
                self._drained.set()

    async def stop(self, grace: float | None) -> None:
        """Refuses new calls and waits ``grace`` seconds for those in progress. May be called twice."""
        if self._stopping:
            await self._stopped.wait()
            return
        self._stopping = True
        self._close_ports()
        if grace:
            await self.drain(0)
            await self._wait_closed(grace)
        tasks = []
        for end in self._ends:
            for stream in list(end.core.streams.values()):
                if isinstance(stream, ServerCall):
                    if stream.task is not None:
                        tasks.append(stream.task)
                    stream.fail(StatusCode.UNAVAILABLE, "this server is shutting down")
            end.close()
        if tasks:
            await asyncio.wait(tasks, timeout=CLOSE_S)
        await self._wait_closed(CLOSE_S)
        for end in self._ends:
            end.abort("this server has stopped")
        self._stopped.set()

    async def _wait_closed(self, seconds: float) -> None:
        """Waits up to ``seconds`` until all connections are closed. A timeout is not an error."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds if self._ends else 0):
                while self._ends:
                    self._closed = asyncio.Event()
                    await self._closed.wait()

    # ---- connections ---------------------------------------------------------------------------------------

    def connect(self) -> SocketEnd:
        """Returns the server's end of a new connection."""
        end = SocketEnd(self.limits, self.calls.accept, fallback=self._fallback, on_lost=self.detach)
        end.core.budget = self.calls.budget
        self.attach(end)
        return end

    def attach(self, end: ServerEnd) -> None:
        """Includes a connection in the traffic totals, and in :meth:`drain` and :meth:`stop`."""
        self._ends.add(end)

    def traffic(self) -> tuple[int, int]:
        """Returns the received and the sent bytes of all connections since the start, without TLS."""
        received, sent = self._past_received, self._past_sent
        for end in self._ends:
            received += end.received_bytes
            sent += end.sent_bytes
        return received, sent

    def detach(self, end: ServerEnd) -> None:
        """Forgets a connection that was closed or passed to ``fallback``, but keeps its bytes in the traffic totals."""
        self._ends.discard(end)
        self._forget_undrained(end)
        self._past_received += end.received_bytes
        self._past_sent += end.sent_bytes
        if not self._ends:
            self._closed.set()
