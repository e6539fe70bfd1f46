"""The real ``ReplicaLoop`` of a simulated server, with a check of every effect and every applied slot."""

from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from paxos_rsm.errors import DiskFull, MachineFailed
from paxos_rsm.paxos.messages import Envelope
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.ready import Write, WriteCompacted
from paxos_rsm.paxos.types import Slot
from paxos_rsm.server.kinds import policy_of
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotInfo, SnapshotStore
from paxos_rsm.slot_log.replica.checks.comparison import Difference, StateVerdict
from paxos_rsm.slot_log.replica.driver.loop import ReplicaLoop
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import Done, Work, newest_valid_snapshot
from paxos_rsm.slot_log.replica.members.roster import InitialCluster
from paxos_rsm.slot_log.replica.replica import Effects
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.replica.surroundings import Clock, Peers
from paxos_rsm.slot_log.wal.segments import SegmentLog
from paxos_rsm.testing.checks.executions import Executions, WatchedMachine
from paxos_rsm.testing.checks.oracle import DiskModel, Oracle
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.engine.memory import CrashMode
from paxos_rsm.testing.engine.writer import SimulatedWriter
from paxos_rsm.testing.protocol_sim.environment import EventKind
from paxos_rsm.testing.protocol_sim.host import INITIAL, SNAPSHOTS, Host
from paxos_rsm.testing.protocol_sim.read_lease_checks import ReadLeaseChecks

if TYPE_CHECKING:
    from paxos_rsm.slot_log.transport.transport import Transport

TURNS_MAX = 200
"""Maximum number of turns in a row without a pause. More count as an endless loop."""
PIECE_BYTES = (100, 400, 3000)
"""Sizes of the pieces in which a new snapshot is written. One of them is drawn for each snapshot."""
FILE_CHECK_S = 15.0
"""Seconds between two checks for lost files. A check each second, as in real servers, would slow a run by a tenth."""
CHECK_TURNS = 64
"""Turns between two checks of the node's own invariants, whose cost is proportional to the log."""


class Checkers(NamedTuple):
    """The checks that all servers of a run share."""

    oracle: Oracle
    executions: Executions
    read_leases: ReadLeaseChecks | None


class CheckedLog:
    """Tells the oracle what a writer appends to a log, and when that is synced."""

    def __init__(self, log: SegmentLog, model: DiskModel, oracle: Oracle) -> None:
        self._log = log
        self._model = model
        self._oracle = oracle

    def append(self, writes: Sequence[Write]) -> None:
        self._model.unsynced += writes  # first, because a write that fails may still reach the disk
        self._log.append(writes)
        self._oracle.appended(self._model, writes)

    def sync(self) -> None:
        self._log.sync()
        self._oracle.synced(self._model)


class CheckedLoop(ReplicaLoop):
    """The ``ReplicaLoop`` of one process of a simulated server. Its overrides report to the checkers.

    ``stop(error)`` gets every error that ends the process, and every broken rule.
    """

    def __init__(
        self,
        directory: DataDirectory,
        node: Node,
        machine: WatchedMachine,
        initial: InitialCluster,
        settings: ReplicaSettings,
        peers: Peers,
        clock: Clock,
        host: Host,
        model: DiskModel,
        checkers: Checkers,
        stop: Callable[[BaseException], None],
    ) -> None:
        self._host, self._env, self._model, self._stop = host, host.env, model, stop
        self._oracle, self._executions, self._read_leases = checkers
        self._node, self._boot_count = directory.identity.incarnation, directory.identity.boot_count
        self.watched = machine
        self._turns_taken = self._turns_in_a_row = 0
        self._has_acted = False
        """Whether it has written, sent or applied anything since its timer fired."""
        log = cast(SegmentLog, CheckedLog(directory.log, model, checkers.oracle))
        writer = SimulatedWriter(log, self.on_durable, self.on_storage_failure, self.on_storage_full)
        net = cast("Transport", peers)
        super().__init__(
            directory, node, machine, initial, settings, lambda _: net, lambda _: writer, policy_of, clock
        )
        self.work_on_files, self.cut = self._work_on_files, self._cut
        self.file_check_s = FILE_CHECK_S
        self.files_lost = self._expect_lost
        directory.report_to(self._expect_lost, directory.on_repaired)

    def on_failed(self, error: BaseException) -> None:
        super().on_failed(error)
        self._stop(error)

    def feed(self, action: Callable[..., object], *arguments: Any) -> None:
        self._feed(action, *arguments)

    def _restore(self, slices: Iterator[bytes]) -> None:
        super()._restore(slices)
        if self.replica.machine.applied_slot:
            self._expect_base()
        self._host.knows_diverged = False
        self._note_marks()

    def _turn(self) -> None:
        """Takes a turn, and checks for an endless loop, the read leases, and periodically the node's invariants."""
        super()._turn()
        if not self.is_running:
            return
        node = self.replica.node
        self._turns_in_a_row = self._turns_in_a_row + 1 if self._turn_due else 0
        if self._turns_in_a_row >= TURNS_MAX:
            why = f"n{self._host.number} still needs a turn after {TURNS_MAX} turns"
            self.on_failed(Broken("liveness", why))  # raising would not stop the next turn, which is due
            return
        if self._read_leases is not None and not self._turn_due:
            self._read_leases.check(node, self.clock.read_us(), is_corrupted=self._host.corrupted)
        self._turns_taken += 1
        if self._turns_taken % CHECK_TURNS == 0:
            node.check()

    def _wake(self) -> None:
        """Handles the timer. Records a tick event only if the replica did something."""
        self._has_acted = False
        super()._wake()
        if self._has_acted:
            self._env.event(EventKind.TICK, self._host.number, self.replica.node.decided_through)

    def _write(self, batch: int, writes: Sequence[Write], sync: bool) -> None:
        """Submits a batch to the log, after checking that a snapshot covers each compaction in it."""
        host = self._host
        self._has_acted = True
        host.count_effect()
        if host.exposure is not None:
            host.exposure.written(batch, writes)
        for write in writes:
            if type(write) is WriteCompacted and host.exposure is None:
                self._expect_snapshot(write.slot)
        super()._write(batch, writes, sync)

    def _durable(self, batch: int) -> None:
        host = self._host
        self._env.event(EventKind.WRITTEN, host.number)
        if self._env.trace is not None:
            self._env.log(f"n{host.number} has written batch {batch}")
        super()._durable(batch)
        if host.exposure is not None and not self.deferred_batch:
            host.exposure.released(batch)

    def says(self, envelopes: list[Envelope]) -> None:
        self._has_acted = True
        self._oracle.says(self._node, self._boot_count, self._model, envelopes)
        if self._read_leases is not None:
            self._read_leases.says(self._node, envelopes)

    def _apply(self, effects: Effects) -> None:
        """Applies decided slots one at a time, and checks each with the oracle and the expected executions."""
        replica, executions, machine = self.replica, self._executions, self.watched
        if not effects.decided:
            super()._apply(effects)
            return
        if self.snapshots.installing:
            raise Broken("7", f"n{self._host.number} applies slots while its state is being replaced")
        self._has_acted = True
        digest_slots = self._host.scenario.digest_slots
        for slot, entry in effects.decided:
            self._host.count_effect()
            self._oracle.applies(self._node, replica.machine.applied_slot, slot, entry)
            executions.applies(slot, entry)
            machine.ran = 0
            super()._apply(Effects(decided=[(slot, entry)]))
            executions.applied(self._node, slot, machine.ran)
            if slot % digest_slots == 0:
                self.compare_digest()
            if slot % self._host.scenario.compared_slots == 0 and (running := replica.machine.digests()):
                self._oracle.running_digest(self._node, *running[-1])

    def _tick(self) -> None:
        super()._tick()
        if (states := self.replica.states) is not None and states.differing:
            self._oracle.flaws.check_finding(self._node, by_results=states.results_differ)

    def _report_difference(self, difference: Difference) -> None:
        self._host.count(f"states found {difference.verdict.value}")
        configuration = self.replica.node.configuration
        voters = configuration.nodes if configuration is not None else ()
        self._oracle.flaws.check_verdict(self._node, difference, voters)
        self._host.knows_diverged |= difference.verdict is StateVerdict.MINORITY

    def compare_digest(self) -> None:
        """Checks the digest of the state. Servers with the same applied slot must have the same one."""
        machine = self.replica.machine
        digest = machine.digest()
        self._env.add_to_hash(digest)
        self._oracle.digest(self._node, machine.applied_slot, digest, has_retired=self._host.has_retired)

    def serves(self, asked_at: Slot, applied: Slot) -> None:
        """Checks that the server may answer a read: its state must be new, complete, and not known to be wrong."""
        if self.replica.node.log.waits_for_state:
            why = f"n{self._host.number} serves a read at slot {applied}, but its state is wrong or missing"
            raise Broken("8", why)
        self._oracle.reads(self._node, asked_at, applied)

    def _expect_base(self) -> None:
        """Checks the slot, configuration and digest of a state that goes into a snapshot or comes from one."""
        applied = self.replica.machine.applied_slot
        self._oracle.stands_for(self._node, self.replica.node.base(applied), applied)
        self.compare_digest()

    def _note_marks(self) -> None:
        marks = self.watched.marks
        flaw = marks.flaw if marks is not None else 0
        self._host.diverged = bool(flaw)
        self._oracle.flaws.note(self._node, flaw)

    @property
    def can_corrupt_state(self) -> bool:
        """Whether its state is right and complete, so that the others could detect an error in it."""
        is_complete = not (self.replica.node.log.waits_for_state or self.replica.transfer.fetching)
        is_comparable = self.watched.marks is not None and self.watched.interfaces.checked is not None
        return is_comparable and is_complete and not self._host.diverged

    def corrupt_state(self, flaw: int) -> None:
        """Simulates a flipped bit in the server's memory, by putting the number ``flaw`` into its state (marks.py)."""
        marks = self.watched.marks
        if marks is not None:
            marks.flaw = flaw
            self._note_marks()
            self._env.log(f"the state of n{self._host.number} becomes wrong")

    @property
    def works_on_snapshot(self) -> bool:
        return self.snapshots.taking or self.snapshots.installing or bool(self.replica.transfer.fetching)

    def _work_on_files(self, work: Work, done: Done) -> None:
        """Runs file work in the background. Work on a snapshot counts as an event, and the power may fail after it."""

        def counted() -> Any:
            self._env.event(EventKind.FILED, self._host.number)
            result = work()
            self._host.count_effect()
            return result

        # Regular checks for lost files do not count as events, or an idle cluster would soon end its run.
        self._files.work_on_files(counted if self.works_on_snapshot else work, done)

    def _cut(self, slices: Iterator[bytes]) -> Iterator[bytes]:
        """Cuts the slices of a new snapshot into small pieces, so that faults can happen between them."""
        self._expect_base()
        size = self._host.snapshot_random.choice(PIECE_BYTES)
        return (part[at : at + size] for part in slices for at in range(0, len(part), size))

    def installing(self, begins: bool) -> None:
        """Called when the installation of a fetched snapshot begins or ends. At the end, checks the new state."""
        if begins:
            if self.replica.settings.is_raw:  # it may copy later, and fetch a usual snapshot meanwhile
                self._host.knows_diverged = self.replica.repair.is_copying
            self._waive_state_check()
        else:
            self._expect_base()
            self._host.lacks_snapshot = False
            if self._host.knows_diverged:
                self._host.count("rebuilt")
                self._expect_rebuilt()
            self._note_marks()
        super().installing(begins)

    def report(self, event: str, detail: SnapshotInfo | Exception | None = None) -> None:
        self._host.count(event)
        if isinstance(detail, MachineFailed):  # a retry would hide the bug
            raise detail.__cause__ or detail
        if isinstance(detail, DiskFull):
            self._waive_state_check()

    def _waive_state_check(self) -> None:
        """Stops requiring the server to rewrite its state after a deletion of files, because it cannot now."""
        if self._host.exposure is not None:
            self._host.exposure.needs_state = False

    def _expect_rebuilt(self) -> None:
        """Checks that a server that has replaced its wrong state has kept only the new snapshot."""
        self._host.knows_diverged = False
        if len(slots := self._host.snapshot_slots) != 1:
            what = f"n{self._host.number} has replaced its wrong state by that of another server"
            raise Broken("7", f"{what}, but still has snapshots of the old state: slots {slots}")

    def _expect_snapshot(self, through: Slot) -> None:
        """Checks that a durable snapshot has all slots that the log is about to compact."""
        disk = self._host.files.clone()
        disk.crash(Random(0), CrashMode.DROP)
        if newest_valid_snapshot(SnapshotStore.open(disk, SNAPSHOTS), through) is None:
            why = f"n{self._host.number} compacts slots up to {through}, but has no durable snapshot of them"
            raise Broken("7", why)

    def _expect_lost(self, paths: Sequence[str]) -> None:
        """Checks that a fault explains the files that the server reports as lost."""
        host = self._host
        is_known = host.lacks_initial and list(paths) == [INITIAL]
        if host.exposure is None and not (host.corrupted or host.lacks_snapshot or is_known):
            raise Broken("liveness", f"n{host.number} reports files as lost that are not: {paths}")
        host.count("lost files noticed")
