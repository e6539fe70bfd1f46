"""``simulate_program`` runs a whole asyncio program in a simulated world, once per seed.

See docs/keys/testing.md.

The servers, the client library and the program's own coroutines run unchanged. Clocks, network, disks and faults are
simulated, and all random choices are drawn from the seed. So the same seed gives the same run.
"""

import asyncio
import gc
import logging
import os
import warnings
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping
from contextlib import closing
from dataclasses import replace
from functools import partial
from math import inf
from random import Random
from typing import Any

from paxos_rsm.config import Tuning
from paxos_rsm.errors import ConfigError, PaxosRsmError
from paxos_rsm.services import is_service
from paxos_rsm.testing.engine.failure import SimResult
from paxos_rsm.testing.engine.faults import FAULTS_MISSED, PROGRAM_FAULTS, rng_for
from paxos_rsm.testing.engine.loop import Process
from paxos_rsm.testing.engine.machine import Machine
from paxos_rsm.testing.engine.minimize import minimize
from paxos_rsm.testing.engine.runner import Simulate, cores, results
from paxos_rsm.testing.local.errors import LocalClusterError
from paxos_rsm.testing.local.in_process import Maker, maker
from paxos_rsm.testing.world.base import WorldBase
from paxos_rsm.testing.world.explain import explain
from paxos_rsm.testing.world.program_run import TIMEOUT_S, ProgramRun, program_faults
from paxos_rsm.testing.world.random_faults import Faults
from paxos_rsm.testing.world.servers import SimulatedCluster
from paxos_rsm.testing.world.sockets import WorldLoop
from paxos_rsm.testing.world.supervised import Main, Supervised
from paxos_rsm.testing.world.surroundings import PatchSites, find_patch_sites, patch_surroundings

MINIMIZE_S = 20.0
"""Maximum seconds of real time to look for a smaller failure, about as long as some seeds take."""
SEGMENT_BYTES = 1 << 20
"""Size of a log segment. Small, because disks are in memory."""
CHATTER = (
    "paxos_rsm.slot_log.transport",
    "paxos_rsm.client",
    "paxos_rsm.slot_log.replica.members.roster",
    "paxos_rsm.server.etcd.housekeeping",
)
"""Loggers whose INFO messages add nothing to a timeline."""

Program = Callable[["World"], Coroutine[Any, Any, Any]]


class ProgramFailed(PaxosRsmError, AssertionError):
    """A simulated program has failed. The message has the seed, the reason, and the events before the failure."""


class World(WorldBase):
    """The simulated world, which is passed to the program.

    Faults occur at random, and you can also inject them yourself:

    - A :meth:`process`, or a server such as ``cluster["n1"]``, has ``kill()``, ``lose_power()``, ``freeze()``,
      ``thaw()`` and ``start()``.
    - ``world.network.cuts.add((a.machine, b.machine))`` cuts the link from one of them to another, in that direction.
    - ``cluster["n1"].machine.disk.lie_about_syncs()`` makes that disk lose synced data.
    - ``await cluster.add(client)`` and ``await cluster.remove(client, "n1")`` change the membership.
    """

    def __init__(self, loop: WorldLoop, drawn: Random, run: ProgramRun) -> None:
        super().__init__(loop, drawn, run.seed)
        self.processes: list[Supervised] = []
        self._attempts_random = rng_for(run.seed, "attempts")
        self._faults = Faults(self, self.processes, run.faults, run.faults_end_s)
        self._faults.start()

    async def cluster(
        self,
        size: int = 3,
        machine: "Maker | str | None" = None,
        tuning: Tuning | None = None,
        *,
        objects: "Mapping[str, Maker | str] | None" = None,
        tls: bool = False,
    ) -> SimulatedCluster:
        """Starts servers, each on its own machine, and waits for a leader.

        :param size: number of servers.
        :param machine: a class or function that creates a state machine, or its name as ``module:Class``. The default
            is the key-value store. The code of a service's tasks never runs: their attempts succeed without
            scheduling anything, and during faults they also fail or time out.
        :param tuning: the timeouts and limits of all servers.
        :param objects: the classes of replicated objects that run alongside the store, by name.
        :param tls: require certificates from servers and clients. ``cluster.endpoints`` and ``cluster.client()`` use a
            certificate for the user ``root``.
        :raises ConfigError: both ``machine`` and ``objects`` are given, or one of them is invalid.
        """
        tuning = tuning or Tuning(log_segment_bytes=SEGMENT_BYTES)
        make = partial(self._without_threads, maker(machine, objects or {}))
        cluster = SimulatedCluster(self, self.supervise, size, make, tuning, tls=tls)
        await cluster.wait_for_leader()
        return cluster

    def _without_threads(self, make: Maker) -> Any:
        """Returns a new machine. The tasks of a service get simulated attempts, unless it brings its own workers."""
        machine: Any = make()
        if is_service(type(machine)):
            from paxos_rsm.services.machine.service_machine import local_state_of
            from paxos_rsm.testing.world.workers import SimulatedWorkers  # the store does not load these

            local = local_state_of(machine)
            if local.new_workers is None:
                local.new_workers = lambda: SimulatedWorkers(
                    self._attempts_random, calls_methods=False, has_faults=lambda: not self._faults.have_ended
                )
        return machine

    def process(self, main: Main | str, *arguments: Any, name: str | None = None) -> Supervised:
        """Runs ``await main(*arguments)`` as a process on its own machine. Await the returned object for the result.

        A process that a random fault kills is restarted after a while, and so is one that raises ClientError or
        OSError. After your own ``kill()``, call its ``start()``, or :meth:`heal`.

        Functions share the global variables of their modules. To import the module again for each process, pass a
        name: ``"package.module:main"``.

        :param name: the name of the process and its machine in failure reports, by default that of ``main`` with a
            number.
        """
        if name is None:
            kind = main if isinstance(main, str) else getattr(main, "__name__", "process")
            name = f"{kind}-{1 + sum(each.name.startswith(f'{kind}-') for each in self.processes)}"
        return self.supervise(self.network.add_machine(name), main, *arguments)

    def supervise(self, machine: Machine, main: Main | str, *arguments: Any) -> Supervised:
        """Like :meth:`process`, but runs on an existing machine."""
        self._faults.prepare(machine)
        supervised = Supervised(self, machine, main, arguments)
        self.processes.append(supervised)
        return supervised

    async def sleep(self, seconds: float) -> None:
        """Sleeps for the given time on the simulated clock."""
        await asyncio.sleep(seconds)

    async def heal(self) -> None:
        """Ends all faults permanently: starts all stopped processes and restores all links."""
        self.note("world", "all faults end")
        self._faults.heal()

    @property
    def faults_begun(self) -> Mapping[str, float]:
        """The kinds of faults that have occurred, each with the time when it last started."""
        return self._faults.begun

    @property
    def faults_missed(self) -> bool:
        """Whether faults are on, but none has hit a process of the program so far."""
        return self._faults.have_missed


def simulate_program(
    program: Program,
    *,
    seeds: int | Iterable[int] = 20,
    faults: Collection[str] = PROGRAM_FAULTS,
    faults_end_s: float = inf,
    timeout_s: float = TIMEOUT_S,
    minimize_s: float = MINIMIZE_S,
) -> None:
    """Runs ``program(world)`` once for each seed, in a separate operating-system process.

    ::

        async def program(world):
            cluster = await world.cluster(3)
            await world.process(worker, cluster.endpoints)

        simulate_program(program, seeds=100)

    A seed also fails if a server crashes unexpectedly or breaks a rule of the protocol. A nondeterministic state
    machine can cause that, and so can a disk that you have told to lose synced data. Please report any other such seed.

    Issues a UserWarning if all seeds pass, but no fault has hit a process of the program in any of them.

    :param program: a coroutine function that takes a :class:`World`. An exception from it fails the seed.
    :param seeds: the seeds to simulate. A number n means 0 to n-1.
    :param faults: the names of the faults that may occur, or ``()`` for none. The default is every fault that
        ``paxos-rsm sim --faults`` lists.
    :param faults_end_s: simulated seconds after which no fault starts.
    :param timeout_s: simulated seconds after which an unfinished program fails.
    :param minimize_s: real seconds to spend looking for a smaller set of faults that causes the same failure.
    :raises ProgramFailed: a seed has failed. The message describes the first such seed.
    :raises ConfigError: a fault is unknown, or this system cannot fork.
    """
    name = getattr(program, "__name__", "program")
    first = ProgramRun(0, program_faults(faults), faults_end_s, timeout_s, name)
    runs = (replace(first, seed=seed) for seed in (range(seeds) if isinstance(seeds, int) else seeds))
    simulate = program_simulator({name: program})
    failed, missed = None, []
    with closing(results(simulate, runs, jobs=cores())) as finished:
        for run, result in finished:
            if result.failure is not None:
                failed = run, result
                break
            missed.append(result.faults_missed)
    if failed is None:
        if missed and all(missed):
            warnings.warn(FAULTS_MISSED, stacklevel=2)
        return
    original, result = failed
    _, smallest = minimize(simulate, original, result, jobs=cores(), seconds=minimize_s)
    message = f"seed {original.seed} {smallest.failure}"
    if original.call not in message:
        message += f"\nafter a fix, also run the seed with all its faults: {original.call}"
    raise ProgramFailed(message)


def program_simulator(programs: Mapping[str, Program], *, traced: bool = False) -> Simulate[ProgramRun]:
    """Returns a function that simulates one run of any of these programs, for ``results``. Raises ConfigError."""
    if not hasattr(os, "fork"):
        raise ConfigError("programs can only be simulated on Linux and macOS: this system has no fork")
    sites = find_patch_sites()
    return lambda run: _simulate_seed(programs[run.program], sites, run, traced)


def _simulate_seed(program: Program, sites: PatchSites, run: ProgramRun, traced: bool) -> SimResult:
    """Runs one seed. Must be called in a process that ends afterwards."""
    # The garbage collector has been off since the fork, because finalizers may have effects: the loop runs it at fixed
    # times. `gc.freeze` keeps it away from the parent's garbage, where that of grpcio would wait for a missing thread.
    loop = WorldLoop(rng_for(run.seed, "loop"))
    loop.install()
    machine = loop.network.add_machine("program")
    world = World(loop, rng_for(run.seed, "program"), run)
    patch_surroundings(loop, rng_for(run.seed, "surroundings"), sites)
    gc.freeze()
    logging.getLogger().addHandler(world.events)
    logging.getLogger().setLevel(logging.INFO)
    for name in CHATTER:
        logging.getLogger(name).setLevel(logging.WARNING)

    async def main() -> None:
        running = asyncio.ensure_future(program(world))
        ended, _ = await asyncio.wait(
            {running, world.failed}, timeout=run.timeout_s, return_when=asyncio.FIRST_COMPLETED
        )
        if not ended:
            raise LocalClusterError(f"the program has not ended after {run.timeout_s:g} s (timeout_s)")
        if world.failed.done():
            world.failed.result()
        running.result()

    result = SimResult(run.seed, fired=world.events.fault_counts, begun_s=world.faults_begun)
    try:
        loop.run_until_complete(Process(loop, "program", machine).run(main()))
    except Exception as error:
        result.failure = explain(run.before(result.begun_s), error, world.events)
    result.simulated_s = world.now
    result.faults_missed = world.faults_missed
    result.trace = world.events.all_lines if traced else []
    return result
