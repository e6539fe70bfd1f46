"""Simulates one seed, from the first start to the check that the cluster has recovered.

First, random faults happen until most of the events are over. Then all faults end, except for lost disks. Within
``HEAL_ELECTIONS`` election time-outs there must be one leader, every command in flight must have its result, a client
at every server must have written and read, every lease and timer must have expired, all members must have applied
everything that was chosen, and removed members must have stopped. At the end, a checker judges the answers that clients
of the key-value store got (``answer_checks.py``).
"""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from paxos_rsm.core.replica.comparison import StateVerdict
from paxos_rsm.errors import ConfigError, InvariantViolation, MachineFailed
from paxos_rsm.lab.checks.answer_checks import judge
from paxos_rsm.lab.checks.executions import Executions
from paxos_rsm.lab.checks.kv_reference import EndedLease
from paxos_rsm.lab.checks.oracle import Oracle
from paxos_rsm.lab.checks.workload import Asked, KvWorkload, Workload
from paxos_rsm.lab.engine.failure import Broken, SimFailure, SimResult
from paxos_rsm.lab.sim.checked_loop import Judges
from paxos_rsm.lab.sim.client import SimClient
from paxos_rsm.lab.sim.late_recovery import LateRecovery
from paxos_rsm.lab.sim.nemesis import SimNemesis
from paxos_rsm.lab.sim.network import MessageNetwork
from paxos_rsm.lab.sim.read_lease_checks import ReadLeaseChecks
from paxos_rsm.lab.sim.scenario import (
    ELECTION_TICKS,
    ENTRY_BYTES,
    OBJECTS_SHARE,
    SPARES,
    TICK_UNITS,
    Scenario,
)
from paxos_rsm.lab.sim.server import SimServer, number_of
from paxos_rsm.lab.sim.stage import Stage
from paxos_rsm.lab.sim.targeted_partitions import TargetedPartitions
from paxos_rsm.lab.sim.unary_client import UnaryClient

HEAL_ELECTIONS = 40
"""Maximum number of election time-outs for the recovery. Distances remain, and add a round trip to each."""
HEALING_EVENTS = 350
"""Number of events reserved for the recovery. If it needs fewer, the cluster continues without faults."""
IDLE_TICKS_MAX = 200_000
"""Maximum ticks of a run, in case too few events happen."""
PEACE_EVENTS = 100
"""Minimum number of events after the recovery of a cluster with objects."""
PROBE_COMMANDS = 2
LOOK_UNITS = 370
"""Interval at which the recovery is checked. Not a multiple of a tick, when messages are always in flight."""


class Simulation:
    """Simulates one seed, once.

    ``changes`` replace values that the seed draws: fields of the scenario, or rates by the name of a fault. ``history``
    requests a record of all answers to clients.
    """

    def __init__(
        self,
        seed: int,
        *,
        events: int = 1000,
        changes: Mapping[str, Any] | None = None,
        workload: Workload | None = None,
        traced: bool = False,
        history: bool = False,
    ) -> None:
        self.stage = stage = Stage(seed, traced)
        changes = changes or {}
        scenario = Scenario.draw(stage.chance("world")).with_reads(stage.chance("reads"))
        scenario = scenario.with_users(stage.chance("users"))
        if workload is None:
            scenario = scenario.with_unary_clients(stage.chance("unary clients"))
            # Not for the machine of a user, which would get fewer commands in the same number of events.
            scenario = scenario.with_distances(stage.chance("distances"))
            objects = stage.chance("objects")
            if changes.get("objects", objects.random() < OBJECTS_SHARE and not changes.get("users")):
                scenario = scenario.with_objects(objects)
        else:
            scenario = replace(scenario, users=0.0)
            # A user's commands may have any size, but only our own fit into the small entries of some scenarios.
            scenario = replace(scenario, settings=replace(scenario.settings, entry_bytes_max=ENTRY_BYTES))
        self.scenario = scenario.but(changes)
        if self.scenario.objects and (workload is not None or self.scenario.users):
            raise ConfigError("objects=true works only with the simulator's own workload, and without users")
        self.events_wanted = events
        self.oracle = Oracle()
        read_leases = ReadLeaseChecks(stage, self.scenario) if self.scenario.hold_ticks else None
        self.workload = workload or self._own_workload()
        self.executions = Executions(self.workload)
        if isinstance(self.workload, KvWorkload):
            self.workload.has_users = self.scenario.users > 0
            self.workload.has_rules = self.scenario.rules > 0
            self.workload.clock = lambda: stage.now
            self.workload.units_per_s = 1000 / self.scenario.replica.tick_ms * min(self.scenario.tick_units)
        self._healed_in_ticks = 0
        self._due = 0
        self._is_judged = workload is None
        self.history: list[Asked] | None = [] if history or self._is_judged else None
        self.network = MessageNetwork(stage, self.scenario)
        first, spares = self.scenario.servers, SPARES if self.scenario.changes else 0
        self.servers = self.network.peers
        judges = Judges(self.oracle, self.executions, read_leases)
        for number in range(1, first + spares + 1):
            self.servers[number] = SimServer(
                number,
                stage,
                self.scenario,
                self.network,
                judges,
                joins=number > first,
            )
        self.clients = [self._client(number) for number in range(1, self.scenario.clients + 1)]
        # They need commands that write unique values.
        unary_clients = self.scenario.unary_clients if isinstance(self.workload, KvWorkload) else 0
        self.unary_clients = [
            UnaryClient(200 + number, self.network, self.executions, self.history)
            for number in range(unary_clients)
        ]
        self.nemesis = SimNemesis(self.network, self.oracle)
        self.targeted_partitions = TargetedPartitions(self.network, self.oracle, self.nemesis)
        self.late_recovery = LateRecovery(self.network, self.oracle, self.nemesis)

    def _own_workload(self) -> KvWorkload:
        if not self.scenario.objects:
            return KvWorkload()
        from paxos_rsm.lab.checks.object_workload import ObjectWorkload  # needs an optional package

        return ObjectWorkload(self.stage.seed)

    def _client(self, number: int) -> SimClient:
        return SimClient(number, self.network, self.oracle, self.executions, self.history)

    @property
    def ended(self) -> list[tuple[EndedLease, int]]:
        """All ended leases, with the times."""
        return self.workload.ended if isinstance(self.workload, KvWorkload) else []

    def run(self) -> SimResult:
        failure: SimFailure | None = None
        stage = self.stage
        try:
            stage.perform(self._play)
            stage.perform(self._heal)
            if self._is_judged and self.history is not None and isinstance(self.workload, KvWorkload):
                for client in self.unary_clients:
                    client.judge()
                verdict = judge(
                    self.workload.judge_objects(self.history), self.executions, stage.now, self.ended
                )
                stage.fired["lease ended"] += len(self.ended)
                stage.fire(f"history {verdict.value}")
                if not verdict:
                    raise Broken(
                        "undecided", "the checker could not judge the clients' history, which is not a pass"
                    )
        except Broken as broken:
            failure = SimFailure(broken.rule, str(broken), stage.events, stage.tick)
        except (InvariantViolation, MachineFailed) as error:
            # A failed check inside a machine arrives as a failure of the machine.
            cause = error.__cause__
            what = cause if isinstance(cause, Broken) else Broken("invariant", str(error))
            failure = SimFailure(what.rule, str(what), stage.events, stage.tick)
        except Exception as error:
            failure = SimFailure("error", f"{type(error).__name__}: {error}", stage.events, stage.tick)
        if isinstance(self.workload, KvWorkload) and self.workload.access.refused:
            stage.fired["permission denied"] += self.workload.access.refused
        if self.scenario.objects:
            stage.fired["stale effect"] += self.executions.stale
            stage.fired["effects recovered late"] += self.late_recovery.count()
        stage.fired["slots"] += self.oracle.chosen_through
        stage.fired["ballots"] += len(self.oracle.ballots)
        stage.fired["members changed"] += max(0, len(self.oracle.changes) - 1)
        stage.fired["commands answered"] += sum(client.answered for client in self.clients)
        stage.fired["unary calls answered"] += sum(client.answered for client in self.unary_clients)
        stage.fired["reads answered"] += sum(client.read for client in self.clients)
        return SimResult(
            stage.seed,
            stage.events,
            stage.trace_hash,
            failure,
            stage.fired,
            self._healed_in_ticks,
            stage.trace or [],
        )

    def _play(self) -> None:
        stage = self.stage
        for client in self.clients:
            client.start()
        for unary_client in self.unary_clients:
            unary_client.start()
        self.nemesis.begin()
        self.targeted_partitions.begin()
        self.late_recovery.begin()
        while self.nemesis.held_back and stage.tick < IDLE_TICKS_MAX:
            stage.next()
            self.nemesis.held_back = 1 not in self.oracle.chosen
        enough = max(stage.events + self.events_wanted // 2, self.events_wanted - HEALING_EVENTS)
        while stage.events < enough and stage.tick < IDLE_TICKS_MAX:
            stage.next()

    # ---- recovery --------------------------------------------------------------------------------------------

    def _heal(self) -> None:
        stage = self.stage
        stage.tell("all faults end")
        self.network.scenario = replace(
            self.scenario,
            delay_units=20,
            fifo=True,  # as in real streams; a part of a snapshot that comes too early is requested again much later
            loss=0.0,
            duplicate=0.0,
            late=0.0,
            moves=0.0,
            sleeps=0.0,
            ends=0.0,
            reads=0.5,
            client_units=100,
        )
        self.nemesis.heal()
        for client in self.clients:
            client.commands_left = client.reads_left = 0
        for unary_client in self.unary_clients:
            unary_client.end()
        probes = []
        for number in self.servers:
            if self.servers[number] in self._members():
                probe = self._client(100 + number)
                probe.home, probe.commands_left, probe.reads_left = number, PROBE_COMMANDS, 1
                probe.start()
                probes.append(probe)
        began = stage.tick
        self._wait_until_whole(probes)
        self._healed_in_ticks = max(1, stage.tick - began)
        self._go_on_in_peace(probes)
        for probe in probes:
            probe.give_up()  # its server may have been removed
        for server in self._members():
            if server.up:
                server.loop.compare_digest()
                server.replica.node.check()

    def _wait_until_whole(self, probes: list[SimClient]) -> None:
        stage = self.stage
        round_trip_units = 2 * self.scenario.distance_units
        deadline = stage.now + HEAL_ELECTIONS * (ELECTION_TICKS * TICK_UNITS + round_trip_units)
        next_look = stage.now
        while not self._is_whole(probes):
            if stage.now > deadline and self.nemesis.stranded():
                stage.fire("stranded")
                for client in self.clients:
                    client.give_up()
                return
            if stage.now > deadline:
                raise Broken("liveness", self._story(probes))
            if any(self._is_wrong(server) for server in self._members()):
                self.nemesis.nudge()  # states are only compared at some slots, so the log must grow
            # A chosen entry needs a round trip to be known everywhere.
            next_look += LOOK_UNITS + round_trip_units
            if self.oracle.configuration is not None:
                self.nemesis.start_added(self.oracle.configuration)
            while stage.now < next_look:
                stage.next()

    def _go_on_in_peace(self, probes: list[SimClient]) -> None:
        stage = self.stage
        if self.scenario.objects:
            # Clients that move to another server would hide a frame that is stuck in the gate.
            self.network.scenario = replace(self.network.scenario, patience_ticks=IDLE_TICKS_MAX, reads=0.1)
            self.events_wanted = max(self.events_wanted, stage.events + PEACE_EVENTS)
        if stage.events >= self.events_wanted:
            return
        for probe in probes:
            probe.commands_left = probe.reads_left = math.inf
        while stage.events < self.events_wanted:
            stage.next()
        for probe in probes:
            probe.commands_left = probe.reads_left = 0
        self._wait_until_whole(probes)

    def _members(self) -> list[SimServer]:
        """Returns the servers that must recover: those with intact disks that are members, or that may become one."""
        named = self.oracle.configuration
        everybody = named.everybody if named is not None else ()
        return [
            server
            for server in self.servers.values()
            if not server.spoilt and (server.node in everybody or (named is None and not server.joins))
        ]

    def _is_wrong(self, server: SimServer) -> bool:
        if not server.up:
            return False
        if server.replica.node.log.waits_for_state:
            return True
        named = self.oracle.configuration
        if named is None or self.oracle.flaws.have_spread(named.nodes):
            return False
        return server.suspect or server.replica.comparison.standing.verdict is not StateVerdict.EQUAL

    def _is_whole(self, probes: list[SimClient]) -> bool:
        members = self._members()
        if not all(server.up for server in members):
            return False
        named = self.oracle.configuration
        if named is not None:
            if any(s.up and not s.joins and s.node not in named.everybody for s in self.servers.values()):
                return False  # a server that was wiped or removed has not learned it yet
            if any(s.up and s.node in named.removed for s in self.servers.values()):
                return False
            if any(
                (m.promote or not m.incarnation) and not self.servers[number_of(m.member_id)].spoilt
                for m in named.members
            ):
                return False  # a server has yet to join or to become a voter
        if any(self._is_wrong(server) for server in members):
            return False
        probes = [probe for probe in probes if self.servers[probe.home or 0] in members]
        if any(client.window.has_commands for client in (*self.clients, *probes)):
            return False
        if any(client.has_commands for client in self.unary_clients):
            return False
        if not all(probe.answered >= PROBE_COMMANDS and probe.read for probe in probes):
            return False
        leaders = {server.replica.node.leader for server in members}
        # Clients keep their sessions alive, so the log always grows. Check what was chosen at the last look.
        due, self._due = self._due, self.oracle.chosen_through
        applied = min((server.replica.machine.applied_slot for server in members), default=0)
        # No client renews a lease any more, so all of them must expire.
        workload = self.workload
        if isinstance(workload, KvWorkload) and any(
            workload.has_timers(s.loop.watched.machine) for s in members
        ):
            return False
        return len(leaders) == 1 and None not in leaders and 0 < due <= applied

    def _story(self, probes: list[SimClient]) -> str:
        servers = "; ".join(server.describe() for server in self.servers.values())
        waiting = [c.number for c in self.clients if c.window.has_commands]
        waiting += [c.number for c in self.unary_clients if c.has_commands]
        starved = [p.home for p in probes if p.answered < PROBE_COMMANDS or not p.read]
        return (
            f"not recovered {HEAL_ELECTIONS} election timeouts after the end of all faults: {servers}; "
            f"clients without results: {waiting}; servers that have not served their clients: {starved}"
        )


def run_seed(
    seed: int,
    *,
    events: int = 1000,
    changes: Mapping[str, Any] | None = None,
    workload: Workload | None = None,
    traced: bool = False,
) -> SimResult:
    """Simulates a seed with at least ``events`` events. Returns failures in the result. Raises ConfigError."""
    return Simulation(seed, events=events, changes=changes, workload=workload, traced=traced).run()
