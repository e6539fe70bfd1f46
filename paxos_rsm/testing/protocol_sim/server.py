"""A simulated server: starts the real ``ReplicaLoop`` on its data directory, and restarts it like ``server/app.py``."""

import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, cast

from paxos_rsm.calls.sessions.own_sessions import OwnSessions
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.errors import DiskFull, LogIOError, MachineFailed, RefusedByCluster, StorageError
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.kinds import RAW_KINDS
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import Accept, Accepted, CatchUpReply, Message, Promise
from paxos_rsm.paxos.types import Entry, NodeId, Slot
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.slot_log.datadir.backup_format import BackupHead, write_backup
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.restore import restore_directory
from paxos_rsm.slot_log.replica.checks.forked_logs import LogForked
from paxos_rsm.slot_log.replica.driver.founding import recovered_node
from paxos_rsm.slot_log.replica.driver.loop import REBUILDS_MAX
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.slot_log.replica.members.roster import InitialCluster
from paxos_rsm.slot_log.replica.surroundings import Peers
from paxos_rsm.slot_log.replica.timing.lease_ages import AgeRules
from paxos_rsm.slot_log.transport.handshake import Hello, PeerBook, Refusal, RefusalReason
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.testing.checks.executions import WatchedMachine
from paxos_rsm.testing.checks.exposure import Exposure
from paxos_rsm.testing.checks.marks import Marks
from paxos_rsm.testing.checks.oracle import DiskModel
from paxos_rsm.testing.checks.workload import LEASES, KvWorkload
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.engine.loop import Process
from paxos_rsm.testing.engine.memory import MemoryFiles, PowerLost
from paxos_rsm.testing.protocol_sim.checked_loop import CheckedLoop, Checkers
from paxos_rsm.testing.protocol_sim.clock import SimClock
from paxos_rsm.testing.protocol_sim.environment import EventKind, SimEnvironment
from paxos_rsm.testing.protocol_sim.host import Host
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS, UNIT_S, Scenario
from paxos_rsm.util.structs import mutable

if TYPE_CHECKING:
    from paxos_rsm.testing.checks.bank_workload import BankWorkload

CLUSTER_ID = 7
# These modules log damaged snapshots, lost files and full disks for operators. Here such logs are expected.
for name in ("driver", "members"):
    logging.getLogger(f"paxos_rsm.slot_log.replica.{name}").addHandler(logging.NullHandler())

BEGINNING = 7
"""Mark of a state that was restored from a backup."""

CHANGED_CODE = 0.1
"""Share of starts at which the code of the state machine is new, so that the server does not keep older entries."""
OWN_SESSIONS = 2
"""Number of sessions of a server for unary calls. Real servers have more, which would fill the short logs."""
TUNING = Tuning(unary_in_flight_max=4)
"""Few unary calls in flight, so that some are refused and a frame with all of them fits into any entry."""


def number_of(member_id: int) -> int:
    """Returns the number of the server of a member. A server may have been several members, one after the other."""
    return member_id % 100


class Copy(NamedTuple):
    """A backup of a server's disk, made in its start number ``boot_count``."""

    files: MemoryFiles
    model: DiskModel
    boot_count: int


@mutable
class Seen:
    """What a process has seen of a peer. The simulator notes it, independently of the PeerBook."""

    boot_count: int = 0
    votes: Accepted | None = None
    """The votes that arrived last."""


class Connections(Protocol):
    """What a server needs from the network (network.py), which knows the other servers."""

    def peers_of(self, server: "SimServer") -> Peers: ...

    def went_down(self, peer: "SimServer") -> None: ...

    def describe(self, number: int) -> Configuration | None: ...


class SimServer(Host):
    """A simulated server. ``fatal_error`` says why it can never start again, and is otherwise empty."""

    def __init__(
        self,
        number: int,
        env: SimEnvironment,
        scenario: Scenario,
        network: Connections,
        checkers: Checkers,
        *,
        joins: bool = False,
    ) -> None:
        super().__init__(number, env, scenario)
        self.joins = joins
        """Whether it is not one of the first members, but is added later, perhaps repeatedly."""
        self.wanted = not joins
        """Whether its operator wants it to run."""
        self._network = network
        self._checkers, self._oracle, self._workload = checkers, checkers.oracle, checkers.executions.workload
        self._random = env.rng_for(f"server {number}")
        self._options_random = env.rng_for(f"options {number}")
        self._upgrades_random = env.rng_for(f"upgrades {number}")
        self._renewals_random = env.rng_for(f"renewals {number}")
        self.clock = SimClock(env, number, scenario)
        self.up = False
        self.generation = 0
        """Grows at each start and end of the process. Scheduled actions compare it to detect a restart."""
        self.fatal_error = ""
        self.paused_until = 0
        self.lazy = scenario.lazy
        self.book = PeerBook(set())
        self.seen: defaultdict[NodeId, Seen] = defaultdict(Seen)
        self.node: NodeId = 0
        self.boot_count = 0
        self._models = {0: DiskModel(0)}
        """The content of its disk by incarnation."""
        self._member_ids: set[int] = set()
        self.member_id = 100 + number
        """Changes each time that the server is added again. See :func:`number_of`."""
        if scenario.restored and not joins:
            self._restore_from_backup()

    def runs_as(self, generation: int) -> bool:
        return self.up and self.generation == generation

    def boot(self) -> None:
        """Recovers the server from its disk, checks what it found, and starts its process.

        The server stays down if the disk fails or is damaged, or if the cluster has not added it yet.
        """
        if self.up or self.fatal_error or not self._learn_members():
            return
        scenario = self.scenario
        self.generation += 1
        settings = scenario.settings_at_start(self._options_random)
        try:
            directory = self.open_directory(self.files, settings.read_hold_us)
            self.node, self.boot_count = directory.identity.incarnation, directory.identity.boot_count
            watched = self._new_machine(self.node)
            self.forms = watched.interfaces.forms
            self._check_log(directory.recovered)
            node = recovered_node(directory, watched, settings, self._random)
        except PowerLost:
            self._lose_power()
            return
        except (StorageError, RefusedByCluster) as error:
            self._cannot_start(error)
            return
        self._check_snapshots(directory.recovered.compacted_through if node.log.waits_for_state else 0)
        # Even with a complete log, it has no state if it has lost the initial state and its snapshots.
        self.lacks_snapshot = node.log.waits_for_state
        me = replace(self.introduction, incarnation=self.node, learner=False)
        self.book = PeerBook(self._member_ids)
        founders = () if self.joins else sorted(self._member_ids)
        self.seen.clear()
        self.clock.restart()
        initial = InitialCluster(CLUSTER_ID, founders, me, scenario.phase2)
        delay_s = self._random.randint(1, TICK_UNITS // 8) * UNIT_S
        limits = replace(scenario.replica, digest_slots=scenario.compared_slots, confirm_delay_s=delay_s)
        # With slow-apply, the store runs as a raw machine, because its answers have the most checks.
        kind = hosting_of(watched.interfaces.original).kind
        is_slow_store = bool(scenario.rates.get("slow-apply")) and watched.interfaces.effects is None
        if kind in RAW_KINDS or is_slow_store:
            limits = replace(limits, is_raw=True, digest_point_ticks=scenario.mark_ticks)
        self.up = True
        self.env.event(EventKind.BOOTED, self.number, self.boot_count)
        self.env.log(f"n{self.number} starts, boot {self.boot_count}, incarnation {self.node:x}")
        self.process = Process(self.env.loop, self.machine.name, self.machine)
        self.process.draw_job_s = self.disk.draw_delay_s
        make_loop = partial(CheckedLoop, directory, node, watched, initial, limits)
        self._start_task(partial(self._start, make_loop))
        self.finish_jobs()

    async def _start(self, make_loop: Callable[..., CheckedLoop]) -> None:
        peers = self._network.peers_of(self)
        self.loop = make_loop(peers, self.clock, self, self._model, self._checkers, self._stop)
        self.replica, self.snapshots = self.loop.replica, self.loop.snapshots
        self.handle = ReplicaHandle(self.loop)
        if self.scenario.checkpoint_ticks and isinstance(self._workload, KvWorkload):
            checkpoint_ms = self.scenario.checkpoint_ticks * self.replica.settings.tick_ms
            self.replica.timers.age_rules = AgeRules(self.scenario.long_lease_s * 1000, checkpoint_ms)
        has_new_code = self._upgrades_random.random() < CHANGED_CODE
        if has_new_code:
            self.count("new code of the state machine")
        await self.loop.start(has_new_code=has_new_code)
        if self.scenario.unary_clients:
            self.own_sessions = OwnSessions(self.handle, TUNING, session_count=OWN_SESSIONS)
        if (started := getattr(self._workload, "started", None)) is not None:
            started(self.handle)

    def open_directory(self, files: MemoryFiles, hold_us: int = 0) -> DataDirectory:
        return DataDirectory.open(
            DATA_DIRECTORY,
            files,
            cluster_id=CLUSTER_ID,
            member_id=self.member_id,
            name=f"n{self.number}",
            draw_bits=self._random.getrandbits,
            segment_bytes=self.scenario.segment_bytes,
            joined=self.joins,
            repair=True,
            hold_us=hold_us,
        )

    def _restore_from_backup(self) -> None:
        """Fills the data directory from a backup, as for a founding member of a restored cluster."""
        self.env.count("founded on a backup")
        machine = self._new_machine(0, BEGINNING)
        name = f"{type(machine).__module__}:{type(machine).__qualname__}"
        head = BackupHead(0, CLUSTER_ID, self.member_id, 0, 0, name)
        restore_directory(
            self.files,
            DATA_DIRECTORY,
            lambda file: write_backup(file, head, machine.snapshot()),
            name=f"n{self.number}",
            member_id=self.member_id,
            cluster_id_of=lambda sha256: CLUSTER_ID,
            draw_bits=self._random.getrandbits,
        )

    def _new_machine(self, node: NodeId, beginning: int = 0) -> WatchedMachine:
        marks = Marks(beginning) if self.scenario.is_marked else None
        machine = self._new_bank() if self.scenario.objects else self._workload.machine()
        return WatchedMachine(node, machine, self._checkers.executions, marks)

    def _new_bank(self) -> StateMachine:
        """Returns a machine with the installed release of the bank. The imports need an optional package."""
        from paxos_rsm.testing.bank.accounts import ROLLED_BACK
        from paxos_rsm.testing.checks.bank_workload import machine_of
        from paxos_rsm.testing.protocol_sim.slow_executor import SlowExecutor

        release = self._release = cast("BankWorkload", self._workload).release
        self.has_retired = release is ROLLED_BACK
        machine = machine_of(release)
        executor = SlowExecutor(self, self.boot_count, machine.objects, lambda: machine_of(release).objects)
        machine.use_executor(executor)
        return machine

    @property
    def is_outdated(self) -> bool:
        """Whether another release of the bank was installed since the server started."""
        return self.scenario.objects and self._release is not cast("BankWorkload", self._workload).release

    def _learn_members(self) -> bool:
        """Sets the member IDs that the server is configured with. Returns False if no peer knows it as a member yet."""
        if not self.joins:
            self._member_ids = {100 + number for number in range(1, self.scenario.servers + 1)}
        elif not self._member_ids:
            configuration = self._network.describe(self.number)
            if configuration is None or configuration.by_member_id(self.member_id) is None:
                return False
            self._member_ids = {member.member_id for member in configuration.members}
        return True

    def _check_log(self, recovered: Recovered) -> None:
        """Checks a recovered log against the model of the disk. Only a corrupted disk may have unreadable slots."""
        model = self._model = self._models.setdefault(self.node, DiskModel(self.node))
        if self._oracle.recovered(model, recovered):
            self.env.count("unsynced writes lost")
        if recovered.unreadable:
            self.env.count("unreadable")
            if not self.corrupted:
                why = f"n{self.number} cannot read slots {sorted(recovered.unreadable)} of an undamaged disk"
                raise Broken("4", why)

    def _check_snapshots(self, missing: Slot) -> None:
        """Checks that a snapshot covers all slots before the log. ``missing`` is the last slot without one, or 0."""
        # If a wrong state has spread to a majority, a server with the right one gives it up, too.
        if missing and self.is_healthy and not self.knows_diverged:
            why = f"the log of n{self.number} starts above slot {missing}, but no snapshot reaches that slot"
            raise Broken("7", why)
        if missing:
            self.env.count("state missing")

    def _cannot_start(self, error: StorageError | RefusedByCluster) -> None:
        """Handles an error at the start. Raises Broken if no fault explains it."""
        if isinstance(error, DiskFull | LogIOError):
            self.env.count("cannot start now")
        elif self.corrupted:
            self.fatal_error = str(error)
            self.env.count("damage found")
        else:
            why = f"n{self.number} does not start on an undamaged directory: {error}"
            raise Broken("liveness", why) from error
        self.files.kill()
        self.env.log(f"n{self.number} does not start: {error}")

    def _stop(self, error: BaseException) -> None:
        """Ends the process after an error. If no fault explains the error, the run fails."""
        config = self._oracle.configuration
        if self.restarts_once and isinstance(error, PowerLost | LogIOError | DiskFull):
            self.restarts_once = False
            self.env.schedule(1, self.boot)
        if isinstance(error, PowerLost):
            self.crash()
        elif isinstance(error, LogIOError | DiskFull):
            self.env.count("stopped by its disk")
            self.kill(f"stops: {error}")
        elif isinstance(error, MachineFailed) and self.loop.rebuilds > REBUILDS_MAX:
            self.env.count("stopped by its memory")
            self.kill(f"stops: {error}")
        elif isinstance(error, MachineFailed) and self.is_outdated and self.snapshots.installing:
            # The snapshot of a server that was rolled back lacks the retired data. The next start must accept it.
            self.env.count("stopped by a rollback")
            self.kill(f"stops: {error}")
        elif isinstance(error, LogForked) or not isinstance(error, RefusedByCluster):
            self.env.fail(error)
        elif self.fatal_error:
            pass  # refused() kills it, once it has marked its directory
        elif config is not None and self.node in config.removed:
            self.env.count("removed and stopped")
            self.fatal_error = str(error)
            self.kill()
        else:
            self.env.fail(Broken("10", f"n{self.number} stops as if it had been removed, but it is a member"))

    def kill(self, what: str = "is killed") -> None:
        """Ends the process. Its unsynced writes survive in the page cache."""
        self._die()
        self.env.log(f"n{self.number} {what}")

    def crash(self) -> None:
        self._die()
        self._lose_power()

    def _die(self) -> None:
        if self.up:
            self.up = False
            self.process.kill()
            self.env.event(EventKind.DIED, self.number)
            self._network.went_down(self)
        self.generation += 1
        self.armed = self.exposure = None
        self.paused_until = 0

    def _lose_power(self) -> None:
        mode = self.disk.lose_power()
        self.env.count(f"power loss: {mode.value}")
        self.env.log(f"n{self.number} loses its power ({mode.value})")

    def copy(self) -> Copy:
        return Copy(self.disk.copy(), self._model.clone(), self.boot_count)

    def put_back(self, copy: Copy) -> None:
        """Kills the server and starts it with an old copy of its disk."""
        self.kill()
        self.env.log(f"n{self.number} gets an old copy of its disk")
        self.corrupted = True
        self.fatal_error = ""
        self.disk.put_back(copy.files)
        self._models[self.node] = copy.model
        self.boot()

    def refused(self, refusal: Refusal) -> None:
        """Stops the server after a peer has refused it permanently. Raises Broken if the refusal is unjustified."""
        config = self._oracle.configuration
        is_removed = config is not None and self.node in config.removed
        if not self.corrupted and not (is_removed and refusal.reason is RefusalReason.REMOVED):
            why = f"n{self.number} is refused although it has its own directory: {refusal.message}"
            raise Broken("9", why)
        self.fatal_error = refusal.message
        self.resume()
        self._enter(self.loop.on_refused, refusal)
        self.finish_jobs()
        self.kill()

    def start_empty(self, member_id: int) -> None:
        """Starts the server with an empty directory, because its operator has added it again."""
        if self.up:
            self.kill()
        self.member_id = member_id
        self.disk.wipe()
        self.fatal_error = ""
        self.corrupted = self.lacks_snapshot = self.diverged = self.lacks_initial = False
        self.joins = self.wanted = True
        self._member_ids = set()
        self.boot()

    # ---- called by other parts of the simulation ---------------------------------------------------------------

    def peer_up(self, member: Member) -> None:
        self._enter(self.loop.on_peer_up, member)

    def peer_alive(self, node: NodeId) -> None:
        self._enter(self.loop.on_peer_alive, node)

    def peer_down(self, node: NodeId) -> None:
        self._enter(self.loop.on_peer_down, node)

    def hello(self) -> Hello:
        return replace(self.loop.hello(), heard_records=self.book.heard_records())

    @property
    def durable_record(self) -> int:
        """The number that its frames report."""
        return self.loop.directory.log.durable_record

    def read(self) -> None:
        """Reads from the server. The result must include everything that any server had applied by now (rule 8)."""
        asked_at = self._oracle.applied_through

        def done(applied: Slot | None) -> None:
            if applied is not None:
                self.loop.serves(asked_at, applied)

        self._enter(self.handle.when_readable, done)
        if self.up:
            self.keep_alive()

    def keep_alive(self) -> None:
        """Renews all leases as the Lease service does, or sometimes only asks for their remaining time."""
        workload = self._workload
        if not isinstance(workload, KvWorkload):
            return
        sent_at, store, leases = self.env.now, self.loop.watched.machine, range(1, LEASES + 1)
        restarts = self._renewals_random.random() < 0.9

        def on_answer(remaining_ms: Sequence[int] | None) -> None:
            for lease, left_ms in zip(leases, remaining_ms or (), strict=False):
                stored = store.lease(lease) if isinstance(store, KeyValueMachine) else None
                if restarts and stored is not None and left_ms >= 0:
                    self.count("renewed a lease without the log")
                    workload.renewed(lease, stored.armed, sent_at)

        self._enter(partial(self.handle.timers.ask, restarts=restarts), leases, on_answer)

    # ---- inputs ----------------------------------------------------------------------------------------------

    def feed(self, action: Callable[..., object], *args: Any) -> None:
        """Gives the replica an input that no real server gets in this way, such as the order to start an election."""
        self._enter(self.loop.feed, action, *args)

    def call(self, action: Callable[..., object], *args: Any) -> None:
        self.env.event(EventKind.CALLED, self.number)
        self._enter(action, *args)

    def receive(self, sender: NodeId, message: Message) -> None:
        """Delivers a message. With the probability ``lazy``, the turn that processes it is delayed."""
        if self.lazy and self._random.random() < self.lazy:
            # The turn waits for a further input, as in a server that reads several sockets at once.
            if not self.process.is_frozen:
                self.process.freeze()
                self.later(self._random.randint(1, TICK_UNITS // 4), self.process.thaw)
        else:
            self.process.thaw()
        self.env.call_in_loop(self.process.call_now, self.loop.on_messages, sender, (message,))

    def _enter(self, action: Callable[..., object], *args: Any) -> None:
        """Calls ``action`` in the process. The turn follows at once, or at the end of a pause."""
        if not self.is_paused:
            self.process.thaw()
        self.env.call_in_loop(self.process.call_now, action, *args)

    def _start_task(self, main: Callable[[], Awaitable[None]]) -> None:

        async def run() -> None:
            try:
                await main()
            except Exception as error:
                self._stop(error)

        self._enter(self.process.run, run())

    def finish_jobs(self) -> None:
        """Does all work on files at once."""
        if not self.is_paused:
            self.process.thaw()
            self.env.call_in_loop(self.process.finish_jobs)

    # ---- pauses ----------------------------------------------------------------------------------------------

    @property
    def is_paused(self) -> bool:
        return self.paused_until > self.env.now

    def pause(self, units: int) -> None:
        self.paused_until = self.env.now + units
        self.process.freeze()
        self.later(units, self.process.thaw)

    def resume(self) -> None:
        self.paused_until = 0
        if self.up:
            self.process.thaw()

    def later(self, delay: int, action: Callable[[], object]) -> None:
        """Schedules ``action`` in ``delay`` units, or after a pause. It is dropped if this process ends before."""
        self.env.schedule(delay, self._run_when_awake, self.generation, action)

    def _run_when_awake(self, generation: int, action: Callable[[], object]) -> None:
        if not self.runs_as(generation):
            return
        if self.is_paused:
            self.later(self.paused_until - self.env.now, action)
        else:
            action()

    # ---- deleted files ---------------------------------------------------------------------------------------

    def expose(self) -> Exposure:
        """Begins the checks for files that are about to be deleted."""
        self.exposure = Exposure(self.files, self.loop.directory, self._model)
        return self.exposure

    def end_exposure(self) -> bool:
        """Checks that all files are there again. Returns whether that includes the state."""
        exposure, self.exposure = self.exposure, None
        if exposure is not None:
            exposure.expect_repaired("finds nothing to repair")
        return exposure is not None and exposure.needs_state

    def check_files(self, done: Callable[[], object] = lambda: None) -> None:
        """Makes the server check for lost files now. Calls ``done`` once it has rewritten them."""

        async def check() -> None:
            await self.loop.file_watch.check()
            done()

        self._start_task(check)

    @property
    def introduction(self) -> Member:
        """The member that an operator adds for this server."""
        url = f"http://n{self.number}:2380"
        return Member(0, self.member_id, f"n{self.number}", url, learner=True)

    @property
    def configuration(self) -> Configuration | None:
        return self.replica.node.configuration if self.up else None

    @property
    def formed(self) -> bool:
        """Whether it knows the members of the cluster."""
        return self.configuration is not None

    @property
    def leads(self) -> bool:
        return self.up and self.replica.node.proposer.leading is not None

    def describe(self) -> str:
        if not self.up:
            return f"n{self.number} is down ({self.fatal_error or 'not started'})"
        node, leader = self.replica.node, self.replica.node.leader  # `leader` is (node id, ballot) or None
        role = f"{node.role}, follows {leader[1] if leader else 'no leader'}"
        slots = f"decided {node.decided_through}, applied {self.replica.machine.applied_slot}"
        return f"n{self.number}: {role}, promised {node.acceptor.promised}, {slots}"

    @property
    def decided_on_disk(self) -> Slot:
        """Highest slot up to which its disk has all entries, as snapshot or log, marked as decided."""
        return self._models[self.node].decided_through

    @property
    def forgotten_through(self) -> Slot:
        """Highest slot that its log has compacted, or will compact at the next start."""
        return max([self._models[self.node].compacted_through, *self.snapshot_slots])

    @property
    def knows_genesis(self) -> bool:
        return self.decided_on_disk >= 1


def entries_of(message: Message) -> Iterable[Entry]:
    if isinstance(message, Accept):
        return (message.entry,)
    if isinstance(message, CatchUpReply):
        return [entry for _, entry in message.entries]
    if isinstance(message, Promise):
        return [*(entry for _, _, entry in message.accepted), *(entry for _, entry in message.decided)]
    return ()
