"""Simulates one seed, from the first start to the check that the cluster has recovered.

First, random faults happen until most of the events are over. Then all faults end, except for lost disks. Within
``HEAL_ELECTIONS`` election timeouts there must be one leader, every command in flight must have its result, a client
at every server must have written and read, every lease and timer must have expired, all members must have applied
everything that was chosen, and removed members must have stopped. At the end, a checker judges the answers that clients
of the key-value store got (``answer_checks.py``).
"""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from paxos_rsm.errors import ConfigError, InvariantViolation, MachineFailed
from paxos_rsm.slot_log.replica.checks.comparison import StateVerdict
from paxos_rsm.testing.bank.features import Feature
from paxos_rsm.testing.checks.answer_checks import judge
from paxos_rsm.testing.checks.executions import Executions
from paxos_rsm.testing.checks.kv_reference import EndedLease
from paxos_rsm.testing.checks.oracle import Oracle
from paxos_rsm.testing.checks.workload import ClientCall, KvWorkload, Workload
from paxos_rsm.testing.engine.failure import Broken, SimFailure, SimResult
from paxos_rsm.testing.protocol_sim.checked_loop import Checkers
from paxos_rsm.testing.protocol_sim.client import SimClient
from paxos_rsm.testing.protocol_sim.environment import SimEnvironment
from paxos_rsm.testing.protocol_sim.late_recovery import LateRecovery
from paxos_rsm.testing.protocol_sim.nemesis import SimNemesis
from paxos_rsm.testing.protocol_sim.network import MessageNetwork
from paxos_rsm.testing.protocol_sim.read_lease_checks import ReadLeaseChecks
from paxos_rsm.testing.protocol_sim.scenario import (
    ELECTION_TICKS,
    ENTRY_BYTES,
    OBJECTS_SHARE,
    SPARES,
    TICK_UNITS,
    Scenario,
)
from paxos_rsm.testing.protocol_sim.server import SimServer, number_of
from paxos_rsm.testing.protocol_sim.targeted_partitions import TargetedPartitions
from paxos_rsm.testing.protocol_sim.unary_client import UnaryClient

if TYPE_CHECKING:
    from paxos_rsm.testing.checks.bank_workload import BankWorkload

HEAL_ELECTIONS = 40
"""Maximum number of election timeouts for the recovery. Each is extended by the longest round-trip time."""
HEALING_EVENTS = 350
"""Number of events reserved for the recovery. If it needs fewer, the cluster continues without faults."""
IDLE_TICKS_MAX = 200_000
"""Maximum ticks of a run, in case too few events happen."""
FAULT_FREE_EVENTS = 100
"""Minimum number of events after the recovery of a cluster with objects."""
DEPLOYMENT_EVENTS = 1_000
"""Maximum number of additional events for a deployment and its rollback."""
BURST_COMMANDS = 30
"""Number of commands that one client of the bank sends at once after the recovery."""
PROBE_COMMANDS = 2
POLL_UNITS = 370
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
        self.env = env = SimEnvironment(seed, traced)
        changes = changes or {}
        scenario = Scenario.draw(env.rng_for("world")).with_reads(env.rng_for("reads"))
        scenario = scenario.with_users(env.rng_for("users"))
        if workload is None:
            scenario = scenario.with_unary_clients(env.rng_for("unary clients"))
            # Not for the machine of a user, which would get fewer commands in the same number of events.
            scenario = scenario.with_latencies(env.rng_for("distances"))
            scenario = scenario.with_long_leases(env.rng_for("long leases"))
            scenario = replace(scenario, mark_ticks=env.rng_for("marks").choice((0, 50)))
            objects_random = env.rng_for("objects")
            if changes.get("objects", objects_random.random() < OBJECTS_SHARE and not changes.get("users")):
                scenario = scenario.with_objects(objects_random, changes)
        else:
            # A backlog tests only the server, and would leave a user's machine fewer commands.
            scenario = replace(scenario, users=0.0, rates={**scenario.rates, "slow-apply": 0.0})
            # A user's commands may have any size, but only our own fit into the small entries of some scenarios.
            scenario = replace(scenario, settings=replace(scenario.settings, entry_bytes_max=ENTRY_BYTES))
        self.scenario = scenario.but(changes)
        if self.scenario.objects and (workload is not None or self.scenario.users):
            raise ConfigError("objects=true works only with the simulator's own workload, and without users")
        self.events_wanted = events
        self.oracle = Oracle()
        read_leases = ReadLeaseChecks(env, self.scenario) if self.scenario.hold_ticks else None
        self._bank = self._new_bank() if self.scenario.objects else None
        self.workload: Workload = workload or self._bank or KvWorkload()
        self.executions = Executions(self.workload)
        if isinstance(self.workload, KvWorkload):
            self.workload.has_users = self.scenario.users > 0
            self.workload.has_rules = self.scenario.rules > 0
            self.workload.grants = self.scenario.grants
            self.workload.clock = lambda: env.now
            self.workload.units_per_s = 1000 / self.scenario.replica.tick_ms * min(self.scenario.tick_units)
        self._healed_in_ticks = 0
        self._chosen_at_last_poll = 0
        self._checks_history = workload is None
        self.history: list[ClientCall] | None = [] if history or self._checks_history else None
        self.network = MessageNetwork(env, self.scenario)
        founders, spares = self.scenario.servers, SPARES if self.scenario.changes else 0
        self.servers = self.network.peers
        checkers = Checkers(self.oracle, self.executions, read_leases)
        for number in range(1, founders + spares + 1):
            joins = number > founders
            self.servers[number] = SimServer(number, env, self.scenario, self.network, checkers, joins=joins)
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

    def _new_bank(self) -> "BankWorkload":
        from paxos_rsm.testing.checks.bank_workload import BankWorkload  # needs an optional package

        return BankWorkload(self.env.seed, self.scenario.features)

    def _client(self, number: int, burst: int = 0) -> SimClient:
        return SimClient(number, self.network, self.oracle, self.executions, self.history, burst)

    @property
    def ended(self) -> list[tuple[EndedLease, int]]:
        return self.workload.ended if isinstance(self.workload, KvWorkload) else []

    def run(self) -> SimResult:
        """Runs the phase with faults, the recovery and the final checks. Returns a failure in the result."""
        failure: SimFailure | None = None
        env = self.env
        try:
            env.call_in_loop(self._run_with_faults)
            env.call_in_loop(self._heal)
            self._check_history()
        except Broken as broken:
            failure = SimFailure(broken.rule, str(broken), env.events, env.tick)
        except (InvariantViolation, MachineFailed) as error:
            # A failed check inside a machine arrives as a failure of the machine.
            cause = error.__cause__
            violation = cause if isinstance(cause, Broken) else Broken("invariant", str(error))
            failure = SimFailure(violation.rule, str(violation), env.events, env.tick)
        except Exception as error:
            failure = SimFailure("error", f"{type(error).__name__}: {error}", env.events, env.tick)
        if isinstance(self.workload, KvWorkload) and self.workload.access.refused:
            env.fired["permission denied"] += self.workload.access.refused
        if self.scenario.objects:
            env.fired["stale effect"] += self.executions.stale
            env.fired["effects recovered late"] += self.late_recovery.count()
        env.fired["slots"] += self.oracle.chosen_through
        env.fired["ballots"] += len(self.oracle.ballots)
        env.fired["members changed"] += max(0, len(self.oracle.changes) - 1)  # the first is the genesis
        env.fired["commands answered"] += sum(client.answered for client in self.clients)
        env.fired["unary calls answered"] += sum(client.answered for client in self.unary_clients)
        env.fired["reads answered"] += sum(client.read for client in self.clients)
        return SimResult(
            env.seed, env.events, env.trace_hash, failure, env.fired, self._healed_in_ticks, env.trace or []
        )

    def _check_history(self) -> None:
        """Checks that the answers to clients are linearizable, unless the workload is a user's."""
        if not self._checks_history or self.history is None or not isinstance(self.workload, KvWorkload):
            return
        for client in self.unary_clients:
            client.judge()
        verdict = judge(self.workload.judge_objects(self.history), self.executions, self.env.now, self.ended)
        self.env.fired["lease ended"] += len(self.ended)
        self.env.count(f"history {verdict.value}")
        if not verdict:
            raise Broken("undecided", "the checker could not judge the clients' history, which is not a pass")

    def _run_with_faults(self) -> None:
        """Starts clients and faults, and runs until only the events reserved for the recovery are left."""
        env = self.env
        for client in self.clients:
            client.start()
        for unary_client in self.unary_clients:
            unary_client.start()
        self.nemesis.begin()
        self.targeted_partitions.begin()
        self.late_recovery.begin()
        while self.nemesis.is_delayed and env.tick < IDLE_TICKS_MAX:
            env.step()
            self.nemesis.is_delayed = 1 not in self.oracle.chosen
        enough = max(env.events + self.events_wanted // 2, self.events_wanted - HEALING_EVENTS)
        if self._bank is not None and Feature.DEPLOYMENT in self.scenario.features:
            self._deploy(self._bank, enough + DEPLOYMENT_EVENTS)
        while env.events < enough and env.tick < IDLE_TICKS_MAX:
            env.step()

    def _deploy(self, bank: "BankWorkload", events_max: int) -> None:
        from paxos_rsm.testing.protocol_sim.deployment import RollingDeployment  # needs an optional package

        deployment = RollingDeployment(self.network, self.oracle, bank)
        while not deployment.is_over and self.env.events < events_max and self.env.tick < IDLE_TICKS_MAX:
            self.env.step()
        deployment.finish()

    def _heal(self) -> None:
        """Ends all faults, and checks that the cluster recovers. A probe is a new client that uses only one server."""
        env = self.env
        env.log("all faults end")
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
        began = env.tick
        self._wait_for_recovery(probes)
        self._healed_in_ticks = max(1, env.tick - began)
        if self._bank is None:
            self._continue_without_faults(probes)
        else:
            self._check_costs(self._bank, probes)
        for probe in probes:
            probe.give_up()  # its server may have been removed
        for server in self._members():
            if server.up:
                server.loop.compare_digest()
                server.replica.node.check()

    def _wait_for_recovery(self, probes: list[SimClient]) -> None:
        """Runs until the cluster has recovered. Raises Broken at the deadline, unless too many disks were lost."""
        env = self.env
        round_trip_units = 2 * self.scenario.distance_units
        deadline = env.now + HEAL_ELECTIONS * (ELECTION_TICKS * TICK_UNITS + round_trip_units)
        next_poll = env.now
        while not self._has_recovered(probes):
            if env.now > deadline and self.nemesis.stranded():
                env.count("stranded")
                for client in self.clients:
                    client.give_up()
                return
            if env.now > deadline:
                raise Broken("liveness", self._describe_stall(probes))
            if any(self._has_bad_state(server) for server in self._members()):
                self.nemesis.grow_log()  # states are only compared at some slots, so the log must grow
            # A chosen entry needs a round trip to be known everywhere.
            next_poll += POLL_UNITS + round_trip_units
            if self.oracle.configuration is not None:
                self.nemesis.start_added(self.oracle.configuration)
            while env.now < next_poll:
                env.step()

    def _check_costs(self, bank: "BankWorkload", probes: list[SimClient]) -> None:
        """Continues without faults, perhaps with a long queue, and checks the work for the new orders."""
        oracle = self.oracle
        # Clients that move to another server would hide a frame that is stuck in the gate.
        self.network.scenario = replace(self.network.scenario, patience_ticks=IDLE_TICKS_MAX, reads=0.1)
        self.events_wanted = max(self.events_wanted, self.env.events + FAULT_FREE_EVENTS)
        costs, first_slot, ballots = bank.begin_costs(), oracle.chosen_through + 1, len(oracle.ballots)
        if Feature.PIPELINING in self.scenario.features and (members := self._members()):
            importer = self._client(100, BURST_COMMANDS)
            importer.home = self.env.rng_for("importer").choice(members).number
            importer.reads_left = 0
            importer.start()
            self.clients.append(importer)
        self._continue_without_faults(probes)
        if len(oracle.ballots) == ballots:  # a late message of the faults can still cause an election
            costs.check(entry for slot, entry in oracle.chosen.items() if slot >= first_slot)
            self.env.count("costs checked")

    def _continue_without_faults(self, probes: list[SimClient]) -> None:
        """Spends the remaining events on commands and reads without faults, and checks the recovery again."""
        env = self.env
        if env.events >= self.events_wanted:
            return
        for probe in probes:
            probe.commands_left = probe.reads_left = math.inf
        while env.events < self.events_wanted:
            env.step()
        for probe in probes:
            probe.commands_left = probe.reads_left = 0
        self._wait_for_recovery(probes)

    def _members(self) -> list[SimServer]:
        """Returns the servers that must recover: those with intact disks that are members, or that may become one."""
        config = self.oracle.configuration
        intact = [server for server in self.servers.values() if not server.corrupted]
        if config is None:
            return [server for server in intact if not server.joins]
        return [server for server in intact if server.node in config.everybody]

    def _has_bad_state(self, server: SimServer) -> bool:
        """Whether a running server lacks its state, or has one that the comparison of states must still settle."""
        if not server.up:
            return False
        if server.replica.node.log.waits_for_state:
            return True
        config = self.oracle.configuration
        if config is None or self.oracle.flaws.have_spread(config.nodes):
            return False
        return server.diverged or server.replica.comparison.standing.verdict is not StateVerdict.EQUAL

    def _has_recovered(self, probes: list[SimClient]) -> bool:
        """Whether the cluster meets all conditions of recovery that this module's docstring lists."""
        members = self._members()
        if not all(server.up for server in members):
            return False
        config = self.oracle.configuration
        if config is not None:
            if any(s.up and not s.joins and s.node not in config.everybody for s in self.servers.values()):
                return False  # a server that was wiped or removed has not learned it yet
            if any(s.up and s.node in config.removed for s in self.servers.values()):
                return False
            pending = [m.member_id for m in config.members if m.promote or not m.incarnation]
            if any(not self.servers[number_of(member_id)].corrupted for member_id in pending):
                return False  # a server has yet to join or to become a voter
        if any(self._has_bad_state(server) for server in members):
            return False
        probes = [probe for probe in probes if self.servers[probe.home or 0] in members]
        if any(client.window.has_commands for client in (*self.clients, *probes)):
            return False
        if any(client.has_commands for client in self.unary_clients):
            return False
        if not all(probe.answered >= PROBE_COMMANDS and probe.read for probe in probes):
            return False
        leaders = {server.replica.node.leader for server in members}
        # Clients keep their sessions alive, so the log always grows. Check what was chosen at the previous check.
        due, self._chosen_at_last_poll = self._chosen_at_last_poll, self.oracle.chosen_through
        applied = min((server.replica.machine.applied_slot for server in members), default=0)
        # No client renews a lease any more, so all of them must expire.
        machines = (server.loop.watched.machine for server in members)
        if isinstance(self.workload, KvWorkload) and any(map(self.workload.has_timers, machines)):
            return False
        return len(leaders) == 1 and None not in leaders and 0 < due <= applied

    def _describe_stall(self, probes: list[SimClient]) -> str:
        """Describes a cluster that has not recovered: its servers, and the clients that still wait."""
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
