"""A simulated server: a data directory, and a replica that runs on it. The oracle checks every effect.

It replaces ``server/app.py`` and ``replica/loop.py``. An *armed* server loses its power after a given number of further
effects or disk operations, for example between a write and the message that depends on it.
"""

import logging
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, NamedTuple, Protocol

from paxos_rsm.codec.entries import CHANGED_CONFIG, entry_to_kind
from paxos_rsm.errors import DiskFull, LogIOError, MachineFailed, RefusedByCluster, StorageError
from paxos_rsm.ground.structs import mutable
from paxos_rsm.machines.kv.machine import KeyValueMachine
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import Accept, Accepted, CatchUpReply, Envelope, Message, Promise
from paxos_rsm.paxos.ready import Write, WriteCompacted
from paxos_rsm.paxos.types import ConfigChange, Entry, NodeId, Slot
from paxos_rsm.replica.api import SessionSink
from paxos_rsm.replica.blueprint import Blueprint
from paxos_rsm.replica.comparison import Difference, Verdict
from paxos_rsm.replica.forming import InitialCluster
from paxos_rsm.replica.founding import recovered_node
from paxos_rsm.replica.local_sessions import Attachment
from paxos_rsm.replica.own_sessions import OwnSessions
from paxos_rsm.replica.replica import Effects
from paxos_rsm.replica.snapshot_keeper import Done, Work, sound_snapshot
from paxos_rsm.replica.turns import REBUILDS_MAX
from paxos_rsm.settings.definitions import Tuning
from paxos_rsm.sim.clock import SimClock
from paxos_rsm.sim.disk import SimDisk
from paxos_rsm.sim.executions import Executions, Watched
from paxos_rsm.sim.exposure import Exposure
from paxos_rsm.sim.failure import Broken
from paxos_rsm.sim.marks import Marks
from paxos_rsm.sim.oracle import DiskModel, Oracle
from paxos_rsm.sim.read_lease_checks import ReadLeaseChecks
from paxos_rsm.sim.scenario import TICK_UNITS, Scenario
from paxos_rsm.sim.stage import Stage
from paxos_rsm.sim.workload import LEASES, KvWorkload
from paxos_rsm.storage.backup_format import BackupHead, write_backup
from paxos_rsm.storage.base import Recovered
from paxos_rsm.storage.directory import DataDirectory
from paxos_rsm.storage.memory import CrashMode, MemoryFiles, PowerLost
from paxos_rsm.storage.restore import restore_directory
from paxos_rsm.storage.snapshot_files import SnapshotInfo, SnapshotStore, snapshot_slot
from paxos_rsm.transport.handshake import LEVEL, LEVEL_OF, Hello, PeerBook, Reason, Refusal

DIRECTORY = "/data"
SNAPSHOTS = f"{DIRECTORY}/snapshots"
CLUSTER_ID = 7
# These modules log damaged snapshots and different states for operators. Here such logs are expected.
for name in ("paxos_rsm.replica.snapshot_keeper", "paxos_rsm.replica.turns", "paxos_rsm.replica.founding"):
    logging.getLogger(name).addHandler(logging.NullHandler())

BEGINNING = 7
"""Mark of a state that was restored from a backup."""

CRASH_MODES = tuple(CrashMode)
UPGRADED_AT = 80 * TICK_UNITS
"""Time at which all servers get the newest version of a VersionedStateMachine."""
CHANGED_CODE = 0.1
"""Share of starts at which the code of the state machine is new, so that the server does not keep older entries."""
TURNS_MAX = 200
PIECE_BYTES = (100, 400, 3000)
"""Sizes of the pieces in which a new snapshot is written. One of them is drawn for each snapshot."""
OWN_SESSIONS = 2
"""Number of sessions of a server for unary calls. Real servers have more, which would fill the short logs."""
TUNING = Tuning(unary_in_flight_max=4)
"""Few unary calls in flight, so that some are refused and a frame with all of them fits into any entry."""
CHECK_TURNS = 64
"""Turns between two checks of the node's own invariants, whose cost is proportional to the log."""

TICK, WRITTEN, CALLED, BOOTED, DIED, FILED = range(1, 7)
"""Kinds of events for the record."""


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

    def came_up(self, peer: "SimServer") -> None: ...

    def went_down(self, peer: "SimServer") -> None: ...

    def formed(self, peer: "SimServer") -> None: ...

    def describe(self, number: int) -> Configuration | None: ...

    def send(self, sender: "SimServer", envelopes: Iterable[Envelope]) -> None: ...

    def arrived(self, peer: "SimServer") -> list[Member]: ...

    def all_know(self, number: int, message: type) -> bool: ...

    def distances_ms(self, number: int) -> Mapping[NodeId, int]: ...


class SimServer:
    """A simulated server. ``lost`` is the reason if it can never start again, otherwise empty."""

    def __init__(
        self,
        number: int,
        stage: Stage,
        world: Scenario,
        network: Connections,
        oracle: Oracle,
        executions: Executions,
        read_leases: ReadLeaseChecks | None,
        *,
        joins: bool = False,
    ) -> None:
        self.number = number
        self.joins = joins
        """Whether it is not one of the first members, but is added later, perhaps repeatedly."""
        self.wanted = not joins
        """Whether its operator wants it to run."""
        self.stage = stage
        self._world = world
        self._network = network
        self._oracle = oracle
        self._read_leases = read_leases
        self._executions = executions
        self._workload = executions.workload
        self._random = stage.chance(f"server {number}")
        self._disk_random = stage.chance(f"disk {number}")
        self._snapshot_random = stage.chance(f"snapshots {number}")
        self._options_random = stage.chance(f"options {number}")
        self._upgrades_random = stage.chance(f"upgrades {number}")
        self._renewals_random = stage.chance(f"renewals {number}")
        self.clock = SimClock(stage, number, world)
        self.files = MemoryFiles()
        self.up = False
        self.life = 0
        self.lost = ""
        self.spoilt = False
        """Whether its files were damaged or deleted. It may refuse to start, or be refused."""
        self.rotten = False
        """Whether a snapshot was damaged or lost. It starts, but may have to fetch another."""
        self.suspect = False
        """Whether its state, or the one on its disk, is wrong (marks.py)."""
        self.wrong = False
        """Whether it has found out that its state is wrong. Then it must not answer reads."""
        self.paused_until = 0
        self.sync_units = world.sync_units
        self.lazy = world.lazy
        self.armed: int | None = None
        self.exposure: Exposure | None = None
        """Set from a deletion of its files until it has written them anew."""
        self.book = PeerBook(set())
        self.seen: defaultdict[NodeId, Seen] = defaultdict(Seen)
        self.node: NodeId = 0
        self.boot_count = 0
        self._models = {0: DiskModel(0)}
        """The content of its disk by incarnation."""
        self._turn_due = False
        self._turns_taken = 0
        self.is_old = number == world.old_server
        """Whether its version does not know changes of the members."""
        self._told_ids: set[int] = set()
        self.member_id = 100 + number
        """Changes each time that the server is added again. See :func:`number_of`."""
        if world.restored and not joins:
            self._found()

    # ---- life ------------------------------------------------------------------------------------------------

    def boot(self) -> None:
        """Starts the server with the data on its disk, if possible. Otherwise see ``lost``."""
        if self.up or self.lost or not self._knows_the_members():
            return
        world = self._world
        self.life += 1
        settings = world.settings_at_start(self._options_random)
        try:
            directory = self.open_directory(self.files, settings.read_hold_us)
            self.node, self.boot_count = directory.identity.incarnation, directory.identity.boot_count
            self._watched = self._machine(self.node)
            self._look_at_log(directory.recovered)
            node = recovered_node(directory, self._watched, settings, self._random)
        except PowerLost:
            self._lose_power()
            return
        except (StorageError, RefusedByCluster) as error:
            self._cannot_start(error)
            return
        self._look_at_snapshots(directory.recovered.compacted_through if node.log.waits_for_state else 0)
        me = replace(self.introduction, incarnation=self.node, learner=False)
        self.book = PeerBook(self._told_ids)
        founders = () if self.joins else sorted(self._told_ids)
        self.seen.clear()
        self._disk = SimDisk(directory.log, self._model, self._oracle, self._written)
        self.file_work: deque[tuple[Work, Done]] = deque()
        self.clock.restart()
        self.turns = Blueprint(
            directory,
            node,
            self._watched,
            InitialCluster(CLUSTER_ID, founders, me, world.phase2),
            replace(world.replica, digest_slots=world.compared_slots),
            confirm_delay=self._random.randint(1, TICK_UNITS // 8),
        ).build(self, self.clock, self)
        self.replica, self.snapshots = self.turns.replica, self.turns.snapshots
        directory.on_lost, directory.on_repaired = self.files_lost, self.turns.repaired
        self._start()

    def open_directory(self, files: MemoryFiles, hold_us: int = 0) -> DataDirectory:
        return DataDirectory.open(
            DIRECTORY,
            files,
            cluster_id=CLUSTER_ID,
            member_id=self.member_id,
            name=f"n{self.number}",
            draw_bits=self._random.getrandbits,
            segment_bytes=self._world.segment_bytes,
            joined=self.joins,
            repair=True,
            hold_us=hold_us,
        )

    def _found(self) -> None:
        self.stage.fire("founded on a backup")
        machine = self._machine(0, BEGINNING)
        name = f"{type(machine).__module__}:{type(machine).__qualname__}"
        head = BackupHead(0, CLUSTER_ID, self.member_id, 0, 0, name)
        restore_directory(
            self.files,
            DIRECTORY,
            lambda file: write_backup(file, head, machine.snapshot()),
            name=f"n{self.number}",
            member_id=self.member_id,
            cluster_id_of=lambda sha256: CLUSTER_ID,
            draw_bits=self._random.getrandbits,
        )

    def _machine(self, node: NodeId, beginning: int = 0) -> Watched:
        marks = Marks(beginning) if self._world.is_marked else None
        return Watched(node, self._workload.machine(), self._executions, marks)

    def _knows_the_members(self) -> bool:
        if not self.joins:
            self._told_ids = {100 + number for number in range(1, self._world.servers + 1)}
        elif not self._told_ids:
            configuration = self._network.describe(self.number)
            if configuration is None or configuration.by_member_id(self.member_id) is None:
                return False
            self._told_ids = {member.member_id for member in configuration.members}
        return True

    def _look_at_log(self, found: Recovered) -> None:
        model = self._model = self._models.setdefault(self.node, DiskModel(self.node))
        if self._oracle.recovered(model, found):
            self.stage.fire("unsynced writes lost")
        if found.unreadable:
            self.stage.fire("unreadable")
            if not self.spoilt:
                raise Broken(
                    "4", f"n{self.number} cannot read slots {sorted(found.unreadable)} of an undamaged disk"
                )

    def _look_at_snapshots(self, missing: Slot) -> None:
        """Checks that a snapshot covers all slots before the log. ``missing`` is the last slot without one, or 0."""
        # If a wrong state has spread to a majority, a server with the right one gives it up, too.
        if missing and not (self.rotten or self.spoilt or self.suspect or self.wrong):
            raise Broken(
                "7",
                f"the log of n{self.number} starts above slot {missing}, but no snapshot reaches that slot",
            )
        if missing:
            self.stage.fire("state missing")
        self.rotten = bool(missing)

    def _start(self) -> None:
        self.up = True
        self._has_pending = False
        self._turn_due = False
        self._preparing: list[Callable[[], None]] = []
        self.stage.event(BOOTED, self.number, self.boot_count)
        self.stage.tell(f"n{self.number} starts, boot {self.boot_count}, incarnation {self.node:x}")
        if self._upgrades_random.random() < CHANGED_CODE:
            self.fire("new code of the state machine")
            self.replica.compact_all()
        self.snapshots.restore()
        if self.replica.machine.applied_slot:
            self._expect_base()
        self.wrong = False
        self.look_at_marks()
        self.feed(self._replay)
        if self.up:
            self._network.came_up(self)

    def _replay(self) -> None:
        for _ in self.turns.start():
            pass
        if self._world.unary_clients:
            self.own_sessions = OwnSessions(self, TUNING, session_count=OWN_SESSIONS)

    def _cannot_start(self, error: StorageError | RefusedByCluster) -> None:
        if isinstance(error, DiskFull | LogIOError):
            self.stage.fire("cannot start now")
        elif self.spoilt:
            self.lost = str(error)
            self.stage.fire("damage found")
        else:
            raise Broken(
                "liveness", f"n{self.number} does not start on an undamaged directory: {error}"
            ) from error
        self.files.kill()
        self.stage.tell(f"n{self.number} does not start: {error}")

    def kill(self, story: str = "is killed") -> None:
        """Ends the process. Its unsynced writes survive in the page cache."""
        self._die()
        self.files.kill()
        self.stage.tell(f"n{self.number} {story}")

    def crash(self) -> None:
        """Simulates a power failure."""
        self._die()
        self._lose_power()

    def _die(self) -> None:
        if self.up:
            self.up = False
            self.stage.event(DIED, self.number)
            self._network.went_down(self)
        self.life += 1
        self.armed = self.exposure = None
        self.paused_until = 0

    def _lose_power(self) -> None:
        mode = self._disk_random.choice(CRASH_MODES)
        self.stage.fire(f"power loss: {mode.value}")
        self.files.crash(self._disk_random, mode)
        self.stage.tell(f"n{self.number} loses its power ({mode.value})")

    def copy(self) -> Copy:
        return Copy(self.files.clone(), self._model.clone(), self.boot_count)

    def put_back(self, copy: Copy) -> None:
        """Kills the server and starts it with an old copy of its disk."""
        self.kill()
        self.stage.tell(f"n{self.number} gets an old copy of its disk")
        self.spoilt = True
        self.lost = ""
        self.files = copy.files
        self._models[self.node] = copy.model
        self.boot()

    def refused(self, refusal: Refusal) -> None:
        named = self._oracle.configuration
        is_removed = named is not None and self.node in named.removed
        if not self.spoilt and not (is_removed and refusal.reason is Reason.REMOVED):
            raise Broken(
                "9", f"n{self.number} is refused although it has its own directory: {refusal.message}"
            )
        self.lost = refusal.message
        if refusal.reason is Reason.ROLLED_BACK:
            self.turns.directory.mark_refused(refusal.message)
        self.kill()

    def start_anew(self, member_id: int) -> None:
        """Starts the server with an empty directory, because its operator has added it again."""
        if self.up:
            self.kill()
        self.member_id = member_id
        self.files = MemoryFiles()
        self.lost = ""
        self.spoilt = self.rotten = self.suspect = False
        self.joins = self.wanted = True
        self._told_ids = set()
        self.boot()

    def leave(self, why: RefusedByCluster) -> None:
        """Stops the server because it was removed."""
        named = self._oracle.configuration
        if named is None or self.node not in named.removed:
            raise Broken("10", f"n{self.number} stops as if it had been removed, but it is a member")
        self.stage.fire("removed and stopped")
        self.lost = str(why)
        self.kill()

    def understands(self, message: Message) -> bool:
        if not self.is_old:
            return True
        if type(message) in LEVEL_OF:
            raise Broken("12", f"n{self.number} gets a message that its version does not know: {message}")
        if not any(map(_is_news, entries_of(message))):
            return True
        self.stage.fire("unknown entry")
        self.kill("stops: an entry of a later version must not be skipped")
        return False

    def arm(self, effects: int, disk_operations: int | None = None) -> None:
        """Makes the server lose its power after this number of effects or, if given, disk operations."""
        self.armed = effects
        if disk_operations is not None:
            self.files.power_off_after(disk_operations)

    def disarm(self) -> None:
        """Cancels planned failures of its power and its disk."""
        self.armed = None
        self.files.power_off_after(None)
        self.files.forget_failures()
        self.files.capacity_bytes = None

    # ---- called by other parts of the simulation ---------------------------------------------------------------

    def peer_up(self, member: Member) -> None:
        self.feed(self.turns.peer_up, member)

    def peer_alive(self, node: NodeId) -> None:
        self.feed(self.replica.node.peer_alive, node)

    def peer_down(self, node: NodeId) -> None:
        self.feed(self.replica.peer_down, node)

    def hello(self) -> Hello:
        hello = self.turns.hello()
        if self.is_old:
            return replace(hello, level=0, lives=(), durable_record=0)
        return replace(hello, heard_records=self.book.heard_records())

    @property
    def durable_record(self) -> int:
        """The number that its frames report."""
        return 0 if self.is_old else self.turns.directory.log.durable_record

    def glance(self) -> None:
        """Reads from the server. The result must include everything that any server had applied by now (rule 8)."""
        asked_at = self._oracle.applied_through

        def done(applied: Slot | None) -> None:
            if applied is not None:
                self.serves(asked_at, applied)

        self.feed(self.replica.read, done)
        if self.up:
            self.keep_alive()

    def keep_alive(self) -> None:
        """Renews all leases like the Lease service, or looks how long they still run."""
        workload = self._workload
        if not isinstance(workload, KvWorkload):
            return
        sent_at, store, leases = self.stage.now, self._watched.machine, range(1, LEASES + 1)
        restarts = self._renewals_random.random() < 0.9

        def told(remaining_ms: Sequence[int] | None) -> None:
            for lease, left_ms in zip(leases, remaining_ms or (), strict=False):
                found = store.lease(lease) if isinstance(store, KeyValueMachine) else None
                if restarts and found is not None and left_ms >= 0:
                    self.fire("renewed a lease without the log")
                    workload.renewed(lease, found.armed, sent_at)

        self.feed(partial(self.replica.timer_requests.ask, restarts=restarts), leases, told)

    # ---- inputs ----------------------------------------------------------------------------------------------

    def feed(self, action: Callable[..., Any], *args: Any) -> bool:
        """Gives the replica an input and takes its turn. Returns whether that had any effect."""
        try:
            self.turns.catch_up()
            if action(*args) is False:
                return False  # no turn is needed
            return self._turn()
        except PowerLost:
            self.crash()
        except (LogIOError, DiskFull) as error:
            self.stage.fire("stopped by its disk")
            self.kill(f"stops: {error}")
        except RefusedByCluster as error:
            self.leave(error)
        except MachineFailed as error:
            if self.turns.rebuilds <= REBUILDS_MAX:
                raise
            self.stage.fire("stopped by its memory")
            self.kill(f"stops: {error}")
        return True

    def receive(self, sender: NodeId, message: Message) -> None:
        if self.lazy and self._random.random() < self.lazy:
            self.turns.catch_up()
            self.replica.receive(sender, (message,))
            if not self._turn_due:
                self._turn_due = True
                self.later(self._random.randint(1, TICK_UNITS // 4), self._late_turn)
        else:
            self.feed(self.turns.receive, sender, (message,))

    def _late_turn(self) -> None:
        self._turn_due = False
        self.feed(nothing)

    def call(self, action: Callable[..., Any], *args: Any) -> None:
        """Executes a client's call. Raises the error if the server refuses it."""
        self.stage.event(CALLED, self.number)
        self.feed(action, *args)

    def wake_at(self, at: float) -> None:
        self._wakes_at = at
        self.later(int(at) - self.stage.now, self._wake)

    def ask_turn(self) -> None:
        """Does nothing: a turn follows each input."""

    def _wake(self) -> None:
        if self.stage.now >= self._wakes_at:
            self.turns.wake()
            if self.feed(nothing):
                self.stage.event(TICK, self.number, self.replica.node.decided_through)

    def later(self, delay: int, action: Callable[[], object]) -> None:
        """Schedules ``action`` in ``delay`` units, or after a pause. It is dropped if this process ends before."""
        self.stage.schedule(delay, self._due, self.life, action)

    def _due(self, life: int, action: Callable[[], object]) -> None:
        if life != self.life or not self.up:
            return
        if self.paused_until > self.stage.now:
            self.later(self.paused_until - self.stage.now, action)
        else:
            action()

    # ---- what SessionHost describes --------------------------------------------------------------------------

    def attach(self, sink: SessionSink) -> Attachment:
        return self.replica.attach(sink)

    def before_turn(self, prepare: Callable[[], None]) -> None:
        self._preparing.append(prepare)

    def watch_leader(self, changed: Callable[[bool], None]) -> None:
        """Lets the server register its sessions at once. The requests wait for a leader."""
        changed(True)

    # ---- the disk --------------------------------------------------------------------------------------------

    def _after_io(self, rnd: Random, kind: int, action: Callable[[], Any]) -> None:
        """Feeds ``action`` after the time that an operation of the disk takes."""

        def finish() -> None:
            self.stage.event(kind, self.number)
            self.feed(action)

        self.later(1 + int(rnd.random() * 2 * self.sync_units), finish)

    def _written(self) -> None:
        self._after_io(self._disk_random, WRITTEN, self._durable)

    def _durable(self) -> bool:
        batch, synced = self._disk.finish()
        if synced:
            self._oracle.synced(self._model)
        self._disk.go_on()
        if self.stage.trace is not None:
            self.stage.tell(f"n{self.number} has batch {batch} {'on disk' if synced else 'written'}")
        needs_turn = self.turns.durable(batch)
        if self.exposure is not None and not self.turns.held_batch:
            self.exposure.released(batch)
        return needs_turn

    # ---- deleted files ---------------------------------------------------------------------------------------

    def expose(self) -> Exposure:
        """Begins the checks for files that are about to be deleted."""
        self.exposure = Exposure(self.files, self.turns.directory, self._model)
        return self.exposure

    def end_exposure(self) -> bool:
        """Checks that all files are there again. Returns whether that includes the state."""
        exposure, self.exposure = self.exposure, None
        if exposure is not None:
            exposure.expect_whole("finds nothing to repair")
        return exposure is not None and exposure.needs_state

    def look_at_files(self, done: Callable[[], object] = lambda: None) -> None:
        """Looks for lost files, like ``replica/file_watch.py``."""

        def look() -> None:
            self.turns.directory.look()
            self.snapshots.look(done)

        self.feed(look)

    def files_lost(self, paths: Sequence[str]) -> None:
        if self.exposure is None and not (self.spoilt or self.rotten):
            raise Broken("liveness", f"n{self.number} reports files as lost that are not: {paths}")
        self.fire("lost files noticed")

    def finish_work_on_files(self) -> None:
        """Does all work on snapshots at once."""
        while self.up and self.file_work:
            self.feed(self._file)

    # ---- snapshots -------------------------------------------------------------------------------------------

    def work_on_files(self, work: Work, done: Done) -> None:
        self.file_work.append((work, done))
        if len(self.file_work) == 1:
            self._after_io(self._snapshot_random, FILED, self._file)

    def _file(self) -> None:
        if not self.file_work:
            return  # finish_work_on_files() has done it
        work, done = self.file_work[0]
        try:
            result, failure = work(), None
        except StorageError as error:
            result, failure = None, error
        else:
            self.effect()
        done(result, failure)
        self.file_work.popleft()
        if self.file_work:
            self._after_io(self._snapshot_random, FILED, self._file)

    def cut(self, slices: Iterator[bytes]) -> Iterator[bytes]:
        """Returns small pieces, so that much happens between them."""
        self._expect_base()
        size = self._snapshot_random.choice(PIECE_BYTES)
        return (part[at : at + size] for part in slices for at in range(0, len(part), size))

    def installing(self, begins: bool) -> None:
        if begins:
            self._excuse_state()
            return
        self._expect_base()
        self.rotten = False
        if self.wrong:
            self.fire("rebuilt")
            self._expect_rebuilt()
        self.look_at_marks()
        self.turns.look_at_configuration()

    def report(self, event: str, detail: SnapshotInfo | Exception | None = None) -> None:
        self.fire(event)
        if isinstance(detail, DiskFull):
            self._excuse_state()

    def _excuse_state(self) -> None:
        if self.exposure is not None:
            self.exposure.needs_state = False

    def _expect_rebuilt(self) -> None:
        self.wrong = False
        if len(self.snapshot_slots) != 1:
            raise Broken(
                "7",
                f"n{self.number} has replaced its wrong state by that of another server, but still has snapshots of "
                f"the old state: slots {self.snapshot_slots}",
            )

    def look_at_marks(self) -> None:
        """Records the marks of a state that was restored from a snapshot or is new."""
        marks = self._watched.marks
        flaw = marks.flaw if marks is not None else 0
        self.suspect = bool(flaw)
        self._oracle.flaws.note(self.node, flaw)

    @property
    def can_go_wrong(self) -> bool:
        """Whether its state is right and complete, so that the others could detect an error in it."""
        return (
            self._watched.marks is not None
            and hasattr(self._watched, "running_digest")
            and not (self.suspect or self.replica.node.log.waits_for_state or self.replica.transfer.fetching)
        )

    def go_wrong(self, flaw: int) -> None:
        """Flips a bit in the server's memory."""
        marks = self._watched.marks
        if marks is not None:
            marks.flaw = flaw
            self.look_at_marks()
            self.stage.tell(f"the state of n{self.number} becomes wrong")

    def serves(self, asked_at: Slot, applied: Slot) -> None:
        """Checks that the server may answer a read: its state must be new, complete, and not known to be wrong."""
        if self.replica.node.log.waits_for_state:
            raise Broken(
                "8", f"n{self.number} serves a read at slot {applied}, but its state is wrong or missing"
            )
        self._oracle.reads(self.node, asked_at, applied)

    def _expect_base(self) -> None:
        applied = self.replica.machine.applied_slot
        self._oracle.stands_for(self.node, self.replica.node.base(applied), applied)
        self.compare_digest()

    def fire(self, what: str) -> None:
        """Counts an event and adds it to the trace."""
        self.stage.fire(what)
        self.stage.tell(f"n{self.number}: {what}")

    def _expect_snapshot(self, through: Slot) -> None:
        """Checks that a durable snapshot has all slots that the log is about to compact."""
        disk = self.files.clone()
        disk.crash(self._disk_random, CrashMode.DROP)
        if sound_snapshot(SnapshotStore.open(disk, SNAPSHOTS), through) is None:
            raise Broken(
                "7",
                f"n{self.number} compacts slots up to {through}, but has no durable snapshot of them",
            )

    # ---- turns -----------------------------------------------------------------------------------------------

    def _turn(self) -> bool:
        replica = self.replica
        while self._preparing:
            self._preparing.pop()()
        changed = False
        for _ in range(TURNS_MAX):
            if self.turns.take():
                changed = True
            if not replica.needs_turn:
                break
        else:
            raise Broken("liveness", f"n{self.number} still needs a turn after {TURNS_MAX} turns")
        if self._read_leases is not None:
            self._read_leases.check(replica.node, self.clock.read_us(), is_spoilt=self.spoilt)
        self._turns_taken += 1
        if self._turns_taken % CHECK_TURNS == 0:
            replica.node.check()
        return changed

    def differs(self, difference: Difference) -> None:
        self.fire(f"states found {difference.verdict.value}")
        configuration = self.replica.node.configuration
        self._oracle.flaws.judged(
            self.node, difference, configuration.nodes if configuration is not None else ()
        )
        self.wrong |= difference.verdict is Verdict.MINORITY

    def write(self, batch: int, writes: Sequence[Write], sync: bool) -> None:
        self.effect()
        if self.exposure is not None:
            self.exposure.written(batch, writes)
        for write in writes:
            if type(write) is WriteCompacted and self.exposure is None:
                self._expect_snapshot(write.slot)
        self._disk.submit(batch, writes, sync)

    def send(self, envelopes: list[Envelope]) -> None:
        self._oracle.says(self.node, self.boot_count, self._model, envelopes)
        if self._read_leases is not None:
            self._read_leases.says(self.node, envelopes)
        if self.armed is None:
            self._network.send(self, envelopes)
            return
        for envelope in envelopes:
            self.effect()
            self._network.send(self, [envelope])

    def effect(self) -> None:
        """Counts an effect. Raises PowerLost if the server is armed and this was the last one."""
        if self.armed is not None:
            self.armed -= 1
            if self.armed < 0:
                raise PowerLost("power failure between two effects")

    def apply(self, effects: Effects) -> None:
        replica, executions, machine = self.replica, self._executions, self._watched
        if not effects.decided:
            replica.apply(effects)
            return
        if self.snapshots.installing:
            raise Broken("7", f"n{self.number} applies slots while its state is being replaced")
        digest_slots = self._world.digest_slots
        for slot, entry in effects.decided:
            self.effect()
            self._oracle.applies(self.node, replica.machine.applied_slot, slot, entry)
            executions.applies(slot, entry)
            machine.ran = 0
            replica.apply(Effects(decided=[(slot, entry)]))
            executions.applied(self.node, slot, machine.ran)
            if slot % digest_slots == 0:
                self.compare_digest()

    def compare_digest(self) -> None:
        """Checks the digest of the state. Servers with the same applied slot must have the same one."""
        machine = self.replica.machine
        digest = machine.digest()
        self.stage.mix(digest)
        self._oracle.digest(self.node, machine.applied_slot, digest)

    def form(self, configuration: Configuration) -> None:
        self._has_pending = any(not member.incarnation for member in configuration.members)
        self.book.form(configuration)
        self._network.formed(self)

    def arrived(self) -> list[Member]:
        return self._network.arrived(self) if self._has_pending else []

    def all_know(self, message: type) -> bool:
        return self._network.all_know(self.number, message)

    def distances_ms(self) -> Mapping[NodeId, int]:
        return {} if self.is_old else self._network.distances_ms(self.number)

    def least_level(self) -> int:
        return LEVEL if self._all_are_new else 0

    def least_versions(self) -> Mapping[int, int]:
        return {
            timer: version if self._all_are_new else 1 for timer, version in self._watched.versions.items()
        }

    def other_forms(self) -> Mapping[int, set[int | None]]:
        return {timer: {form if self._all_are_new else 0} for timer, form in self._watched.forms.items()}

    @property
    def _all_are_new(self) -> bool:
        """Whether all servers have the newest version of the state machine."""
        return self.stage.now > UPGRADED_AT or max(self._watched.versions.values()) == 1

    # ---- state ---------------------------------------------------------------------------------------------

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
        """Whether it considers itself the leader."""
        return self.up and self.replica.node.proposer.leading is not None

    def describe(self) -> str:
        if not self.up:
            return f"n{self.number} is down ({self.lost or 'not started'})"
        node = self.replica.node
        leader = self.replica.node.leader
        return (
            f"n{self.number}: {node.role}, follows {leader[1] if leader else 'no leader'}, "
            f"promised {node.acceptor.promised}, decided {node.decided_through}, "
            f"applied {self.replica.machine.applied_slot}"
        )

    @property
    def decided_on_disk(self) -> Slot:
        """Highest slot up to which its disk has all entries, as snapshot or log, marked as decided."""
        return self._models[self.node].decided_through

    @property
    def forgotten_through(self) -> Slot:
        """Highest slot that its log has compacted, or will compact at the next start."""
        return max([self._models[self.node].compacted_through, *self.snapshot_slots])

    @property
    def snapshot_slots(self) -> list[Slot]:
        """Slots of the complete snapshots on its disk."""
        slots = (snapshot_slot(path.rpartition("/")[2]) for path in self.files.paths(SNAPSHOTS))
        return [slot for slot in slots if slot is not None]

    @property
    def knows_genesis(self) -> bool:
        """Whether its disk marks the genesis entry as decided."""
        return self.decided_on_disk >= 1


def nothing() -> None:
    """Does nothing, to take a turn without an input."""


def _is_news(entry: Entry) -> bool:
    """Whether versions before changes of the members do not know this kind of entry."""
    return type(entry) is ConfigChange and entry_to_kind(entry)[0] == CHANGED_CONFIG


def entries_of(message: Message) -> Iterable[Entry]:
    kind = type(message)
    if kind is Accept:
        return (message.entry,)  # type: ignore[union-attr]
    if isinstance(message, CatchUpReply):
        return [entry for _, entry in message.entries]
    if isinstance(message, Promise):
        return [*(entry for _, _, entry in message.accepted), *(entry for _, entry in message.decided)]
    return ()
