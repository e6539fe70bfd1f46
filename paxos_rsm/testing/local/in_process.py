"""A cluster inside a test: several servers in this process.

::

    async with InProcessCluster(3, machine=Counter) as cluster:
        async with cluster.client() as client:
            await client.submit(b"5")
        assert cluster["n1"].machine.total == 5      # the state of a server can be inspected

``async with`` runs the servers in the event loop of the caller. A plain ``with`` runs them in a background thread, and
gives a :class:`BlockingCluster`.

The servers are complete, with their own ports, peers and data directories. Breakpoints, ``print`` and coverage work
in the state machine. Use ``LocalCluster`` for SIGKILL, SIGSTOP and broken links.

If a server stops because of an error, for example in the machine, the end of the block raises that error.
"""

import asyncio
import contextlib
import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeAlias

from paxos_rsm.client.async_client import AsyncClient
from paxos_rsm.client.background import Background
from paxos_rsm.client.client import Client
from paxos_rsm.config import ServerConfig, Tuning
from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.server.app import Server
from paxos_rsm.server.bootstrap.machine_loading import load_machine, load_store
from paxos_rsm.testing.local.errors import LocalClusterError
from paxos_rsm.testing.local.first_start import permit_founding
from paxos_rsm.testing.local.leaders import wait_for_leader
from paxos_rsm.testing.local.ports import PortHolder

if TYPE_CHECKING:
    from paxos_rsm.objects import Replicated

Maker: TypeAlias = "Callable[[], StateMachine | Replicated]"

HOST = "127.0.0.1"


class InProcessServer:
    """A server that can be stopped and started again with the same data."""

    def __init__(self, config: ServerConfig, client_port: int, make: Maker) -> None:
        self.config = config
        self.name = config.name
        self.endpoint = f"{HOST}:{client_port}"
        """Address for clients, ``host:port``."""
        self._make = make
        self._has_started = False
        self._machine: StateMachine | Replicated | None = None
        self._server: Server | None = None
        self._waiting: asyncio.Task[None] | None = None

    @property
    def running(self) -> bool:
        """Whether the server was started and has not stopped since."""
        return self._waiting is not None and not self._waiting.done()

    @property
    def machine(self) -> Any:
        """The state machine since the last start. Read it, but never change it."""
        if self._machine is None:
            raise LocalClusterError(f"{self.name} has not been started: it has no state machine yet")
        return self._machine

    async def start(self) -> None:
        """Starts the server with the existing data. Does not wait for a leader.

        :raises LocalClusterError: the server is already started.
        """
        if self._server is not None:
            raise LocalClusterError(f"{self.name} is started already: stop it first")
        if not self._has_started and len(self.config.members) == 1 and not self.config.joins:
            permit_founding(self.config.directory)
        self._has_started = True
        machine = self._make()
        server = Server(self.config, machine)
        await server.start()
        self._machine, self._server = machine, server
        self._waiting = asyncio.create_task(server.wait())

    async def stop(self) -> None:
        """Stops the server after the commands in flight. If it had failed before, raises that error."""
        server, waiting = self._server, self._waiting
        self._server = self._waiting = None
        if server is None or waiting is None:
            return
        ended = waiting.done()
        waiting.cancel()
        await server.stop()
        with contextlib.suppress(asyncio.CancelledError):
            await waiting
        if ended and not waiting.cancelled():
            waiting.result()

    async def restart(self) -> None:
        """Stops the server and starts it again with its data. Does not wait for a leader."""
        await self.stop()
        await self.start()


class InProcessCluster:
    """Servers ``n1``, ``n2``, ... in this process.

    ::

        async with InProcessCluster(3) as cluster, cluster.client() as kv:
            await kv.put("door", "open")
            await cluster["n1"].restart()

    In synchronous code use ``with``, which returns a :class:`BlockingCluster`.

    :param size: number of servers.
    :param machine: a class or function that creates a state machine, or its name as ``module:Class``. The default is
        the key-value store.
    :param objects: the classes of replicated objects that run alongside the store, by name.
    :param directory: where the data is kept. The default is a temporary directory, which :meth:`close` removes.
    :param tuning: the timeouts and limits of all servers.
    :raises ConfigError: both ``machine`` and ``objects`` are given, or one of them is invalid.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        machine: "Maker | str | None" = None,
        objects: "Mapping[str, Maker | str] | None" = None,
        directory: Path | None = None,
        tuning: Tuning | None = None,
    ) -> None:
        if size < 1:
            raise LocalClusterError(f"a cluster cannot have {size} servers: it needs one at least")
        make = maker(machine, objects or {})
        self._ports = PortHolder()
        self._temporary = directory is None
        self.directory = Path(tempfile.mkdtemp(prefix="paxos-rsm-")) if directory is None else directory
        ports = self._ports.take(2 * size)
        names = [f"n{number}" for number in range(1, size + 1)]
        members = ",".join(f"{name}=http://{HOST}:{ports[size + at]}" for at, name in enumerate(names))
        self._servers: dict[str, InProcessServer] = {}
        self._blocking: BlockingCluster | None = None
        for name, client_port, peer_port in zip(names, ports[:size], ports[size:], strict=True):
            config = ServerConfig(
                name=name,
                data_dir=str(self.directory / name),
                listen_client_urls=(f"http://{HOST}:{client_port}",),
                listen_peer_urls=(f"http://{HOST}:{peer_port}",),
                initial_cluster=members,
                tuning=tuning or Tuning(),
            )
            self._servers[name] = InProcessServer(config, client_port, make)

    def __getitem__(self, name: str) -> InProcessServer:
        return self._servers[name]

    def __iter__(self) -> Iterator[InProcessServer]:
        return iter(self._servers.values())

    def __len__(self) -> int:
        return len(self._servers)

    @property
    def names(self) -> list[str]:
        """Names of all servers, running or not. ``cluster[name]`` returns the server."""
        return list(self._servers)

    @property
    def endpoints(self) -> list[str]:
        """Client addresses (``host:port``) of all servers, running or not."""
        return [server.endpoint for server in self]

    def client(self, **options: Any) -> AsyncClient:
        """Returns a client for all servers, which the caller must close. ``options`` are those of AsyncClient."""
        return AsyncClient(self.endpoints, **options)

    async def start(self, *, wait: bool = True, timeout_s: float = 30.0) -> None:
        """Starts every server that is not running. With ``wait``, waits until all of them follow one leader.

        :raises LocalClusterError: the wait took longer than ``timeout_s``.
        """
        async with asyncio.TaskGroup() as group:
            for server in self:
                if not server.running:
                    group.create_task(server.start())
        if wait:
            await self.wait_for_leader(timeout_s, everyone=True)

    async def wait_for_leader(self, timeout_s: float = 30.0, *, everyone: bool = False) -> str:
        """Waits for a leader that a majority follows (all servers, with ``everyone``), and returns its name.

        :raises LocalClusterError: there is no such leader after ``timeout_s``.
        """
        followers = len(self) if everyone else len(self) // 2 + 1
        return await wait_for_leader(self.endpoints, followers, timeout_s)

    def let_go(self) -> None:
        """Releases the ports of a cluster that was never started or is closed."""
        self._ports.close()

    async def close(self) -> None:
        """Stops every server and removes a temporary directory. Raises LocalClusterError if one had failed."""
        try:
            outcomes = await asyncio.gather(*(server.stop() for server in self), return_exceptions=True)
        finally:
            self._ports.close()
            if self._temporary:
                shutil.rmtree(self.directory, ignore_errors=True)
        for server, outcome in zip(self, outcomes, strict=True):
            if isinstance(outcome, BaseException):
                raise LocalClusterError(f"{server.name} stopped by itself: {outcome}") from outcome

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            with contextlib.suppress(LocalClusterError):
                await self.close()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            await self.close()
        except LocalClusterError as stopped:
            if error is None:
                raise
            error.add_note(str(stopped))

    def __enter__(self) -> "BlockingCluster":
        self._blocking = BlockingCluster(self).__enter__()
        return self._blocking

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        blocking, self._blocking = self._blocking, None
        if blocking is not None:
            blocking.__exit__(kind, error, traceback)


class BlockingServer:
    """A server of a :class:`BlockingCluster`. Its methods block until they are done."""

    def __init__(self, server: InProcessServer, background: Background) -> None:
        self.name = server.name
        self.endpoint = server.endpoint
        """Address for clients, ``host:port``."""
        self._server = server
        self._background = background

    @property
    def running(self) -> bool:
        """Whether the server was started and has not stopped since."""
        return self._server.running

    @property
    def machine(self) -> Any:
        """The state machine since the last start. Another thread runs it, so read it only while no command runs."""
        return self._server.machine

    def start(self) -> None:
        """Starts the server with the existing data. Does not wait for a leader.

        :raises LocalClusterError: the server is already started.
        """
        self._background.run(self._server.start)

    def stop(self) -> None:
        """Stops the server after the commands in flight. If it had failed before, raises that error."""
        self._background.run(self._server.stop)

    def restart(self) -> None:
        """Stops the server and starts it again."""
        self._background.run(self._server.restart)


class BlockingCluster:
    """An :class:`InProcessCluster` whose servers run in a background thread, for synchronous code.

    ::

        with InProcessCluster(3) as cluster:
            cluster.client().put("door", "open")
            cluster[cluster.wait_for_leader()].restart()
    """

    def __init__(self, cluster: InProcessCluster) -> None:
        self.names = cluster.names
        self.endpoints = cluster.endpoints
        """Client addresses (``host:port``) of all servers, running or not."""
        self._cluster = cluster
        self._background = Background(cluster.close)
        self._clients = contextlib.ExitStack()

    def __getitem__(self, name: str) -> BlockingServer:
        return BlockingServer(self._cluster[name], self._background)

    def __iter__(self) -> Iterator[BlockingServer]:
        return (self[name] for name in self.names)

    def __len__(self) -> int:
        return len(self.names)

    def client(self, **options: Any) -> Client:
        """Returns a blocking client, which is closed with the cluster. ``options`` are those of Client."""
        return self._clients.enter_context(Client(self.endpoints, **options))

    def wait_for_leader(self, timeout_s: float = 30.0, *, everyone: bool = False) -> str:
        """Waits for a leader that a majority follows (all servers, with ``everyone``), and returns its name.

        :raises LocalClusterError: there is no such leader after ``timeout_s``.
        """
        return self._background.run(partial(self._cluster.wait_for_leader, timeout_s, everyone=everyone))

    def __enter__(self) -> Self:
        try:
            self._background.run(self._cluster.__aenter__)
        except BaseException:
            self._background.stop()
            raise
        return self

    def __exit__(self, *exc_info: Any) -> None:
        try:
            self._clients.close()
            self._background.run(partial(self._cluster.__aexit__, *exc_info))
        finally:
            self._background.stop()


def maker(machine: "Maker | str | None", objects: "Mapping[str, Maker | str]") -> Maker:
    """Returns a function that creates the state machine of each server. Raises ConfigError."""
    for each in (machine, *objects.values()):
        if not (each is None or isinstance(each, str) or callable(each)):
            raise ConfigError(f"{each!r} is not a state machine: give a class, or its name as module:Class")
    if machine is None:
        return lambda: load_store(objects)
    if objects:
        raise ConfigError(
            "objects are for the key-value store, and machine names another: leave one of them out"
        )
    return machine if callable(machine) else lambda: load_machine(machine)
