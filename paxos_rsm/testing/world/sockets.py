"""Sockets that a program creates and passes to the event loop, and the loop's methods for connections."""

import asyncio
import errno
import gc
import os
import socket
from collections.abc import Callable
from random import Random
from typing import Any, NoReturn, Self, cast

from paxos_rsm.testing.engine.loop import Process, SimulatedLoop
from paxos_rsm.testing.world.network import End, Listener, Network
from paxos_rsm.testing.world.not_simulated import NotSimulated
from paxos_rsm.testing.world.simulated_tls import Certificates, handshake

COLLECT_ROUNDS = 10_000
"""Rounds between two garbage collections. Finalizers may have effects, so their time must be the same in each run."""


class SimulatedSocket:
    """Replaces ``socket.socket``. The event loop can connect it or accept connections. Blocking calls are refused."""

    network: Network
    """The network of the world. An operating-system process has only one."""

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None) -> None:
        self.family = socket.AF_INET if family == -1 else family
        self.type = socket.SOCK_STREAM if type == -1 else type
        self.proto = max(proto, 0)
        self.end: End | None = None
        self.listener: Listener | None = None
        self.address: tuple[str, int] = ("0.0.0.0", 0)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def bind(self, address: tuple[Any, ...]) -> None:
        if self.family != socket.AF_INET:
            raise OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))
        self.listener = self.network.bind(int(address[1]))
        self.address = str(address[0]), self.listener.port

    def getsockname(self) -> tuple[str, int]:
        return self.end.sockname if self.end is not None else self.address

    def getpeername(self) -> tuple[str, int]:
        if self.end is None:
            raise OSError(errno.ENOTCONN, os.strerror(errno.ENOTCONN))
        return self.end.peername

    def close(self) -> None:
        """Releases the port, if the socket was not passed to the event loop."""
        if self.listener is not None:
            self.listener.close()
            self.listener = None

    def fileno(self) -> int:
        return -1

    def gettimeout(self) -> float:
        return 0.0

    def _ignore(self, *_: Any, **__: Any) -> None:
        """Does nothing: the socket never blocks and has no options, and the event loop accepts its connections."""

    listen = setblocking = settimeout = setsockopt = _ignore

    def getsockopt(self, *_: Any) -> int:
        return 0

    def _refuse(self, *_: Any, **__: Any) -> NoReturn:
        raise NotSimulated(
            "a simulated program can only use sockets through the event loop: use asyncio's streams or protocols"
        )

    connect = connect_ex = accept = recv = recv_into = recvfrom = send = sendall = sendto = makefile = _refuse


class _Server(asyncio.AbstractServer):
    def __init__(self, loop: "WorldLoop", listeners: list[Listener]) -> None:
        self._loop = loop
        self._listeners = listeners
        self.sockets: tuple[SimulatedSocket, ...] = ()

    def get_loop(self) -> "WorldLoop":
        return self._loop

    def close(self) -> None:
        for listener in self._listeners:
            listener.close()

    def is_serving(self) -> bool:
        return any(listener.accept is not None for listener in self._listeners)

    async def wait_closed(self) -> None:
        """Returns at once."""

    async def start_serving(self) -> None:
        """Does nothing: the server accepts connections from its creation on."""

    async def serve_forever(self) -> None:
        await asyncio.get_running_loop().create_future()


class WorldLoop(SimulatedLoop):
    """A simulated event loop whose connections and servers use the simulated network."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self.network = Network(self, random)
        self.network.make_socket = _socket_of
        self.certificates = Certificates()
        self._never_freed: list[Any] = []

    def on_killed(self, process: Process) -> None:
        """Keeps the frames of a killed process, because Python runs ``finally`` blocks when it frees a frame."""
        self._never_freed.append(process)
        # Libraries may create tasks without the factory. Their process is unknown, so they are kept too.
        tasks = asyncio.all_tasks(self)
        self._never_freed += [task for task in tasks if getattr(task, "process", process) is process]

    def _run_once(self) -> None:
        super()._run_once()
        if not self.rounds % COLLECT_ROUNDS:
            gc.collect()

    async def subprocess_exec(self, *args: Any, **kwargs: Any) -> Any:
        raise NotSimulated(
            "a simulated program cannot start subprocesses: use world.process for each of them"
        )

    subprocess_shell = subprocess_exec

    def _ip_address(self, host: Any) -> str:
        name = host.decode() if isinstance(host, bytes) else host or "0.0.0.0"
        address = self.network.resolve(name)
        if address is None:
            raise socket.gaierror(socket.EAI_NONAME, f"this world has no machine {name}")
        return address

    def resolve(self, host: Any, port: Any) -> list[tuple[Any, ...]]:
        """Returns the result of ``getaddrinfo``. Raises socket.gaierror."""
        address = self._ip_address(host), int(port or 0)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", address)]

    async def getaddrinfo(self, host: Any, port: Any, **_: Any) -> list[tuple[Any, ...]]:
        return self.resolve(host, port)

    async def create_server(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: Any = None,
        port: int | None = None,
        *,
        sock: Any = None,
        ssl: Any = None,
        **_: Any,
    ) -> _Server:
        if ssl:
            raise NotSimulated("TLS is simulated only for paxos_rsm: use a server without it")
        listener = sock.listener if sock is not None else self.network.bind(port or 0)
        listener.accept = lambda end: end.attach(protocol_factory())
        server = _Server(self, [listener])
        sock = sock if sock is not None else SimulatedSocket()
        sock.address = self.network.resolve("localhost"), listener.port
        server.sockets = (sock,)
        return server

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: Any = None,
        port: int | None = None,
        *,
        sock: Any = None,
        ssl: Any = None,
        server_hostname: str | None = None,
        **_: Any,
    ) -> tuple[End, asyncio.BaseProtocol]:
        if sock is not None:
            end = sock.end
        else:
            end = await self.network.connect(self._ip_address(host), int(port or 0))
        protocol = protocol_factory()
        if ssl:
            await handshake(end, protocol, ssl, server_hostname or host or "", None)
        else:
            end.attach(protocol)
        return end, protocol

    async def sock_accept(self, sock: Any) -> tuple[Any, tuple[str, int]]:
        listener: Listener = sock.listener
        if listener.accept is None:
            listener.accept = listener.arrived.put_nowait
        end = await listener.arrived.get()
        return _socket_of(end), end.peername

    async def connect_accepted_socket(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        sock: SimulatedSocket,
        *,
        ssl: Any = None,
        ssl_handshake_timeout: float | None = None,
        **_: Any,
    ) -> tuple[End, asyncio.BaseProtocol]:
        end, protocol = cast(End, sock.end), protocol_factory()
        if ssl:
            await handshake(end, protocol, ssl, None, ssl_handshake_timeout)
        else:
            end.attach(protocol)
        return end, protocol

    async def sock_connect(self, sock: Any, address: Any) -> None:
        sock.end = await self.network.connect(self._ip_address(address[0]), int(address[1]))


def _socket_of(end: End) -> SimulatedSocket:
    sock = SimulatedSocket()
    sock.end = end
    return sock
