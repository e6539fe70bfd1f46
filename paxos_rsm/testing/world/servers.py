"""Real servers in a simulated world, each on its own machine."""

import asyncio
import errno
from collections.abc import Callable, Iterator
from typing import Any

from paxos_rsm.client.async_client import AsyncClient
from paxos_rsm.client.transport.endpoints import parse_endpoints
from paxos_rsm.config import ServerConfig, Tuning
from paxos_rsm.errors import DiskFull, StorageError
from paxos_rsm.server.app import Server
from paxos_rsm.server.assembly import ServerHost
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.testing.engine.machine import Machine
from paxos_rsm.testing.engine.writer import SimulatedWriter
from paxos_rsm.testing.local.in_process import Maker
from paxos_rsm.testing.local.leaders import wait_for_leader
from paxos_rsm.testing.world.base import WorldBase
from paxos_rsm.testing.world.rules import ProtocolRules
from paxos_rsm.testing.world.supervised import Supervised

CLIENT_PORT, PEER_PORT = 2379, 2380


class SimulatedCluster:
    """Servers ``n1``, ``n2``, ... and their clients."""

    def __init__(
        self,
        world: WorldBase,
        supervise: Callable[..., Supervised],
        size: int,
        make_machine: Maker,
        tuning: Tuning,
        *,
        tls: bool = False,
    ) -> None:
        """``supervise`` runs a main coroutine on a machine. See ``World.supervise``."""
        self._tls = world.certificate("root") if tls else None
        self._world = world
        self._supervise = supervise
        self._make_machine = make_machine
        self._tuning = tuning
        self._rules = ProtocolRules(world)
        self.replicas = self._rules.replicas
        self._servers: dict[str, Supervised] = {}
        self._machines: list[Machine] = []
        self._machine_count = 0
        machines = [self._next_machine() for _ in range(size)]
        members = {machine.name: self._peer_url(machine) for machine in machines}
        for machine in machines:
            self._start(machine, members, "new")

    def __getitem__(self, name: str) -> Supervised:
        return self._servers[name]

    def __iter__(self) -> Iterator[Supervised]:
        return iter(self._servers.values())

    def __len__(self) -> int:
        return len(self._servers)

    @property
    def endpoints(self) -> list[str]:
        """Addresses for clients of all servers, running or not."""
        return list(parse_endpoints([f"{each.machine.address}:{CLIENT_PORT}" for each in self], self._tls))

    def client(self, **options: Any) -> AsyncClient:
        """Returns a client of all servers. ``options`` are those of AsyncClient."""
        return AsyncClient(self.endpoints, **options)

    async def wait_for_leader(self, timeout_s: float = 60.0) -> str:
        """Waits until all servers follow one leader that is not cut off from the majority. Returns its name.

        :raises LocalClusterError: there is no such leader after ``timeout_s`` simulated seconds.
        """
        network = self._world.network
        earlier_cuts = set(network.cuts)  # waiting for the end of later ones would change recorded runs

        def is_isolated(name: str) -> bool:
            cuts, leader = earlier_cuts & network.cuts, self[name].machine
            linked = sum(cuts.isdisjoint({(leader, peer), (peer, leader)}) for peer in self._machines)
            return linked <= len(self) // 2

        return await wait_for_leader(self.endpoints, len(self), timeout_s, is_isolated)

    async def add(self, client: AsyncClient) -> Supervised:
        """Adds a member and starts its server on a new machine. It becomes a voter once it has caught up.

        Returns the new server's process. ``client`` sends the request, and raises the errors of ``member_add``.
        """
        machine = self._next_machine()
        members = {each.name: self._peer_url(each.machine) for each in self}
        members[machine.name] = self._peer_url(machine)
        await client.member_add(members[machine.name])
        return self._start(machine, members, "existing")

    async def remove(self, client: AsyncClient, name: str) -> Supervised:
        """Removes a member. Its server ends with RefusedByCluster once most of the members it knows confirm this.

        Returns the removed server's process. ``client`` sends the request, and raises the errors of ``member_remove``.
        """
        removed = self._servers[name]
        removed.on_error = None
        removed.machine.cluster = None
        self._machines.remove(removed.machine)
        await client.member_remove(name)
        return self._servers.pop(name)

    def _next_machine(self) -> Machine:
        self._machine_count += 1
        machine = self._world.network.add_machine(f"n{self._machine_count}")
        machine.cluster = self._machines
        return machine

    def _start(self, machine: Machine, members: dict[str, str], state: str) -> Supervised:
        config = ServerConfig(
            name=machine.name,
            data_dir=DATA_DIRECTORY,
            listen_client_urls=(self._url(machine, CLIENT_PORT),),
            listen_peer_urls=(self._peer_url(machine),),
            initial_cluster=",".join(f"{name}={url}" for name, url in members.items()),
            initial_cluster_state=state,
            tuning=self._tuning,
            insecure=True,  # no outsider can reach the simulated network
            **self._certificate(machine),
        )
        server = self._supervise(machine, _serve, config, self._make_machine, self._rules)
        server.on_error = self._world.fail
        self._servers[machine.name] = server
        self._machines.append(machine)
        return server

    def _certificate(self, machine: Machine) -> dict[str, Any]:
        """With TLS, issues a server's certificate. Returns the settings that require clients and peers to have one."""
        if self._tls is None:
            return {}
        tls = self._world.certificate(machine.name, [machine.address])
        files = {"cert_file": tls.cert_file, "key_file": tls.key_file, "trusted_ca_file": tls.ca_file}
        return files | {f"peer_{name}": file for name, file in files.items()}

    def _url(self, machine: Machine, port: int) -> str:
        return f"{'http' if self._tls is None else 'https'}://{machine.address}:{port}"

    def _peer_url(self, machine: Machine) -> str:
        return self._url(machine, PEER_PORT)


async def _serve(config: ServerConfig, make_machine: Maker, rules: ProtocolRules) -> None:
    """Runs a server. If a simulated disk fault explains its StorageError, raises OSError to have it restarted."""
    machine = make_machine()
    if isinstance(machine, KeyValueMachine):
        rules.world.events.watch(machine)
    disk = here().machine.disk
    host = ServerHost(files=disk.files, make_writer=SimulatedWriter, has_threads=False, watch=rules.watch)
    try:
        async with Server(config, machine, host=host) as server:
            disk.flipped = None
            await server.wait()
    except StorageError as error:
        if not isinstance(error, DiskFull) and not disk.flip_back():
            raise
        raise OSError(errno.EIO, str(error)) from error
    await asyncio.sleep(0)
