"""Runs a replica on the event loop. The synchronous core is ``replica.py``; the services use ``handle.py``.

::

    messages of a peer --+
    a durable batch -----+--> change the replica at once --> one turn --> send --> write --> apply
    frames and reads ----+
    the timer -----------+

An input requests a turn, unless an answer is enough. The turn runs after all inputs of this iteration of the event
loop and covers them: one entry, one write to the log, one frame to each peer. :meth:`ReplicaLoop._turn` has its steps.

A message that must wait for a write (rule 4) is not among the effects of that turn. The replica releases it when the
storage thread has reported the batch as durable (:meth:`ReplicaLoop._release`).

An error in an input or a turn stops the replica, and ``failed`` has the error.
"""

import asyncio
import contextvars
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

from paxos_rsm.errors import MachineFailed, RefusedByCluster
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.machines.slices import preloaded
from paxos_rsm.machines.upgrade import ServicePhase
from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.messages import Envelope, Message
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.ready import Write
from paxos_rsm.paxos.types import NodeId, Slot
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotInfo
from paxos_rsm.slot_log.replica.checks.comparison import Difference, StateVerdict, describe_difference
from paxos_rsm.slot_log.replica.checks.forked_logs import LogForked, fork_against
from paxos_rsm.slot_log.replica.checks.hashers import StateHasher
from paxos_rsm.slot_log.replica.checks.repair import STAND_BY_S
from paxos_rsm.slot_log.replica.checks.state_check import StateCheck
from paxos_rsm.slot_log.replica.driver.apply_steps import ApplySteps
from paxos_rsm.slot_log.replica.driver.entry_times import EntryTimes
from paxos_rsm.slot_log.replica.driver.file_watch import CHECK_INTERVAL_S, FileWatch
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import SLOW_DUMP, Outcome, SnapshotKeeper
from paxos_rsm.slot_log.replica.driver.snapshot_thread import SnapshotThread
from paxos_rsm.slot_log.replica.driver.ticker import Ticker
from paxos_rsm.slot_log.replica.members.roster import InitialCluster, Roster
from paxos_rsm.slot_log.replica.pending_reads import ReadDone
from paxos_rsm.slot_log.replica.policy import Policy, ReplicaParts
from paxos_rsm.slot_log.replica.replica import Effects, Replica
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.replica.surroundings import Clock
from paxos_rsm.slot_log.replica.timing.notices import Notices
from paxos_rsm.slot_log.replica.timing.voter_clocks import VoterClocks
from paxos_rsm.slot_log.transport.handshake import Hello, Refusal, RefusalReason
from paxos_rsm.slot_log.wal.base import LogWriter
from paxos_rsm.util.futures import settle
from paxos_rsm.util.histogram import WAIT_SECONDS, Histogram
from paxos_rsm.util.os.threads import in_thread

if TYPE_CHECKING:
    from paxos_rsm.slot_log.transport.transport import Transport

log = logging.getLogger(__name__)

REBUILDS_MAX = 3
"""Times that a store may replace a wrong state. More often means a permanent fault, not a random one."""
LEAVE_TIMEOUTS = 5
"""Election timeouts for which a stopping member of a service waits for the leader's answer."""
LEAVE_S_MAX = 8.0
"""Limits that wait, because a process whose stop makes no progress for 10 s exits without its last snapshot."""
STANDS_BY = (
    "the state of this member has differed, probably because a command is not deterministic. It copies another "
    f"member's state, and answers calls only while it leads, until it has not differed for {STAND_BY_S} s. Run "
    "`paxos-rsm doctor` (docs/operate/runbook.md#states-differ)"
)
REPLAY_SLOTS = 256
"""Slots that are replayed at a time."""

NOTHING = Effects()
"""Empty effects. Applying them serves the reads that are ready, without a turn."""


class ReplicaLoop:
    """Connects the synchronous :class:`Replica` to the network, the disk and the clock.

    Only the code that starts and stops a server uses it directly. Invariants:

    - Inputs and turns run on the event loop and never await, so they cannot interleave.
    - A turn hands over its messages and writes before it applies entries.
    - After an error, the replica gets no further messages or turns, and ``failed`` holds the first error.

    ``node`` comes from ``founding.recovered_node``. ``connect`` creates the peer transport, and ``open_log`` the log
    writer. Both of those call the ``on_...`` methods, but not before :meth:`start`.
    """

    file_check_s = CHECK_INTERVAL_S

    def __init__(
        self,
        directory: DataDirectory,
        node: Node,
        machine: StateMachine,
        initial: InitialCluster,
        settings: ReplicaSettings,
        connect: Callable[["ReplicaLoop"], "Transport"],
        open_log: Callable[["ReplicaLoop"], LogWriter],
        policy_of: Callable[[ReplicaParts], Policy],
        clock: Clock | None = None,
        hasher: StateHasher | None = None,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()
        """Has what the user's module has set, such as the rounding of ``decimal``. Callbacks from threads lack that."""
        self.failed: asyncio.Future[None] = self._loop.create_future()
        """Fails with the error that must stop this server: damage, a broken invariant, a refusal by the cluster."""
        self.is_running = False
        self._is_stopped = False

        # The parts.
        self.directory = directory
        self._initial = initial
        self.clock = clock = clock or Clock(settings.tick_ms)
        self.ticker = Ticker(node, clock, self._loop.call_at, self._wake)
        self.network = connect(self)
        self.writer = open_log(self)
        self._voter_clocks = clocks = VoterClocks(node, clock)
        sessions = SessionMachine(machine, decode_frame, digest_slots=settings.digest_slots)
        self._notices = Notices(
            sessions.interfaces,
            self.network,
            clock,
            settings.tick_ms,
            lambda: sessions.applied_slot,
            clocks.day_ms,
        )
        notices = self._notices if self._notices.versions else None
        states = StateCheck(node, sessions, settings, clock, hasher) if settings.digest_point_ticks else None
        self.replica = Replica(
            node,
            sessions,
            settings,
            self.network,
            clock.now,
            self.ask_turn,
            clocks.any_day_ms,
            policy_of,
            directory.results,
            notices,
            states,
        )
        self.roster = Roster(node, self.network, initial, settings.tick_ms)
        self._files = SnapshotThread(self.ask_turn, self.on_failed)
        self.work_on_files, self.cut = self._files.work_on_files, self._files.cut
        self.snapshots = SnapshotKeeper(
            self.replica, directory.snapshots, initial.cluster_id, self, clock.work_s
        )
        may_block = self.replica.policy.may_block
        on_blocked = self.snapshots.begin_installing
        self._steps = (
            ApplySteps(self.replica, clock, self._apply, self.ask_turn, on_blocked) if may_block else None
        )
        self.file_watch = FileWatch(directory, self.writer, self.snapshots, self._from_thread, self.failed)
        self.files_lost = self.file_watch.lost

        # The next turn.
        self._turn_due = False
        self._preparing: list[Callable[[], None]] = []
        self._is_timing_reads = False
        self.deferred_batch = 0
        """The last durable batch whose messages wait until a lost state is on disk again; 0: none."""

        # What others may observe, mostly through ``handle.py``.
        self.applied_watchers: list[Callable[[], None]] = []
        self.install_watchers: list[Callable[[bool], None]] = []
        self.load_watchers: list[Callable[[bool], None]] = []
        self.is_loading = False
        """Whether a fetched snapshot is being loaded. Any thread may read it."""
        self.refusal_watchers: list[Callable[[bool], None]] = []
        self._refused_calls = self._stood_by = False
        """What the watchers and the log were last told about a repair."""
        self._has_other_results = False
        self.times = EntryTimes()
        self.read_waits = Histogram(WAIT_SECONDS)
        self.started_at_slot: Slot = 0
        """The slot of the snapshot that was loaded at the start."""
        self.rebuilds = 0
        """Times that the state of this server's store was found to be wrong."""

    # ---- starting and stopping -------------------------------------------------------------------------------

    async def start(
        self, *, has_new_code: bool = False, on_restored: Callable[[], None] | None = None
    ) -> None:
        """Restores the snapshot, replays the log after it into the state machine, and connects to the peers.

        ``has_new_code``: the code of the state machine has changed, so peers must not fetch older entries from here.
        ``on_restored`` runs in a thread after the snapshot has loaded, and before any command.
        """
        slices = self.snapshots.read_base()
        if self.replica.machine.restores_on_loop:
            self._restore(await asyncio.to_thread(preloaded, slices))
        else:
            await asyncio.to_thread(self._restore, slices)
        self.started_at_slot = self.replica.machine.applied_slot
        if on_restored is not None:
            await asyncio.to_thread(on_restored)
        self.replica.policy.note_started(from_backup=bool(self.directory.identity.restored_from))
        if (has_new_code or self._notices.terms_are_too_old) and not self.replica.node.waits_for_state:
            self.replica.log_samples.keep()
            self.replica.snapshot_policy.compact_all()
        self.snapshots.resume()
        effects = self.replica.turn(self.clock.read_us())
        for first in range(0, len(effects.decided), REPLAY_SLOTS):
            self._context.run(self._apply, Effects(decided=effects.decided[first : first + REPLAY_SLOTS]))
            await asyncio.sleep(0)
        await self._finish_backlog()
        self._perform(effects)
        if (states := self.replica.states) is not None:
            states.start(self.replica.snapshot_policy.snapshot_bytes or self.directory.initial_bytes)
        self.ticker.start()
        self.roster.update_network()
        self.roster.meet(self._initial.me)  # it may be the only initial member
        self.is_running = True
        self.file_watch.start(self.file_check_s)
        await self.network.start()
        self.ask_turn()

    def _restore(self, slices: Iterator[bytes]) -> None:
        self.snapshots.restore(slices)

    async def _finish_backlog(self) -> None:
        """Applies the whole backlog of a raw machine, while no turns run."""
        while self._steps is not None and self._steps.has_backlog and not self.failed.done():
            self._context.run(self._steps.step)
            await asyncio.sleep(0)

    async def take_last_snapshot(self) -> bool:
        """Stops learning decisions, applies the backlog, and takes a final snapshot.

        Returns whether a snapshot covers all decided slots. Only then may changed code start on this log.
        """
        self.replica.local.stop()
        await self._wait_for_leave()
        # If the snapshot were ahead of the log's watermark, the next start would drop the whole log.
        self.replica.node.write_watermark()
        self._context.run(self._turn)
        self._halt()
        await self.file_watch.check()
        if self.replica.repair.is_copying and not self.snapshots.installing:
            self.replica.repair.abandon_copy()  # the next start may bring the code that fixes the cause
        if self.replica.node.waits_for_state:
            return False
        if self.failed.done():
            # A server that was refused for its old code must be able to start with new code.
            is_refused = not self.failed.cancelled() and isinstance(self.failed.exception(), RefusedByCluster)
            return is_refused and self.replica.node.decided_through <= self.replica.transfer.newest
        while self.replica.node.decided_through > self.replica.transfer.newest:
            answer: asyncio.Future[Outcome] = self._loop.create_future()
            try:
                await self._finish_backlog()
                self.snapshots.take(partial(settle, answer))
            except Exception as error:
                self.on_failed(error)
            either: set[asyncio.Future[Any]] = {answer, self.failed}
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            outcome = answer.result() if answer.done() else None
            if isinstance(outcome, MachineFailed):  # no retry will follow
                self.on_failed(outcome)
            if not isinstance(outcome, SnapshotInfo):
                return False
        return True

    async def _wait_for_leave(self) -> None:
        """Keeps voting while the others need that to pause a service."""
        if not self.is_running:
            return
        granted: asyncio.Future[None] = self._loop.create_future()
        self._feed(self.replica.policy.ask_to_leave, partial(settle, granted, None))
        if not granted.done():
            timeout_s = LEAVE_TIMEOUTS * self.replica.node.election_ticks * self.clock.tick
            timeout_s = min(timeout_s, LEAVE_S_MAX)
            await asyncio.wait([granted, self.failed], timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)

    @property
    def is_blocked(self) -> bool:
        """Whether this server's code cannot execute its log. That can last long, so it still follows the members."""
        return self.replica.policy.phase is ServicePhase.BLOCKED

    @property
    def slow_dump_ms(self) -> int:
        """For how long a user's code blocked this server in the last snapshot or backup. 0: it risked no election."""
        ms, replica = round(1000 * self.snapshots.blocked_s), self.replica
        risked_election = 2 * ms > replica.node.election_ticks * replica.settings.tick_ms
        return ms if replica.policy.may_block and risked_election else 0

    def progress(self) -> tuple[Slot, int]:
        """Returns a value that changes as long as slots are applied, or a snapshot is written or read."""
        return self.replica.machine.applied_slot, self.snapshots.pieces

    async def stop(self) -> None:
        """Refuses new requests, finishes pending writes, and closes the log and the streams."""
        if self._is_stopped:
            return
        self._is_stopped = True
        self.replica.local.stop()
        self._halt()
        if self.replica.states is not None:
            self.replica.states.close()
        async with AsyncExitStack() as steps:  # they run from the last to the first, also after an error
            steps.callback(self.failed.cancel)
            steps.push_async_callback(in_thread, self.writer.close)
            steps.push_async_callback(self.file_watch.finish_marking)
            steps.push_async_callback(self.network.close)
            steps.callback(self.snapshots.close)
            steps.push_async_callback(self._files.close)
            await self.file_watch.stop()

    def on_failed(self, error: BaseException) -> None:
        """Stops the replica, and sets the error on ``failed``."""
        self._halt()
        if isinstance(error, LogForked):
            self.file_watch.mark_refused_once(str(error))
        if not self.failed.done():
            self.failed.set_exception(error)
            # Marks the exception as retrieved, or asyncio would warn if nothing awaits the future.
            self.failed.exception()

    def _halt(self) -> None:
        """Stops further inputs, turns and ticks. The log and the connections stay open."""
        self.is_running = False
        self.ticker.cancel_timer()

    # ---- the turn --------------------------------------------------------------------------------------------

    def ask_turn(self) -> None:
        """Requests a turn after the inputs of this iteration of the event loop."""
        if self.is_running and not self._turn_due:
            self._turn_due = True
            self._loop.call_soon(self._turn, context=self._context)

    def _turn(self) -> None:
        """Processes all inputs since the last turn. An error stops the replica."""
        replica, node, ticker = self.replica, self.replica.node, self.ticker
        try:
            # 1. The services submit the commands and reads that they have collected.
            preparing, self._preparing = self._preparing, []
            for prepare in preparing:
                prepare()
            self._turn_due = self._is_timing_reads = False
            if not self.is_running:
                return

            # 2. Work that is due by now adds to the inputs.
            ticker.catch_up()
            ticks = ticker.passed
            if ticks >= ticker.idle:
                self._tick()
            if self.deferred_batch and not self.snapshots.saving:
                replica.durable(self.deferred_batch)
                self.deferred_batch = 0
            if ticker.now >= ticker.polls_all_at:
                ticker.widen_poll()

            # 3. The replica turns all inputs into effects. It requests one read index for all reads so far (rule 8).
            effects = replica.turn(self.clock.read_us() if node.needs_clock else None)

            # 4. Messages and writes come first, so that the peers and the disk work during step 5. A client that has
            # its answer, and then reads at another server, usually finds its write there.
            self._perform(effects)

            # 5. The state machine executes the decided entries. Sessions and reads get their answers.
            if self._steps is not None:
                self._steps.turn()
            if effects.decided or replica.reads.granted:
                self._apply(effects)
            if effects.decided or (self._steps is not None and (not node.waits_for_state or self.is_blocked)):
                self.roster.update_network()

            # 6. Nothing was due in the remaining ticks, so their work comes last. After a vote it waits for the next
            # turn or the timer, because the storage thread needs the interpreter lock now.
            if ticker.passed and not effects.sync:
                self._tick()
            ticker.set_timer(replica, has_ticked=ticks > 0 and not ticker.passed)
        except Exception as error:
            self.on_failed(error)
            return
        if replica.needs_turn:
            self.ask_turn()
        route = node.route
        if route is not self.roster.route:
            self._stop_if_forked()
            self.roster.change_route(route)

    def _perform(self, effects: Effects) -> None:
        """Hands the messages to the network, the writes to the log, and the snapshot tasks to the keeper."""
        if effects.messages:
            self._send(effects.messages)
        if effects.batch:
            self._write(effects.batch, effects.writes, effects.sync)
        if effects.snapshot_tasks:
            self.snapshots.perform(effects.snapshot_tasks)

    @property
    def _exchanges_clocks(self) -> bool:
        """Whether a time of day in the log has an effect: in notices, or in the jump of a restored store."""
        return bool(self._notices.versions or self.directory.identity.restored_from)

    def _send(self, envelopes: list[Envelope]) -> None:
        if self._exchanges_clocks:
            self._voter_clocks.stamp(envelopes)
        self.network.send(envelopes)

    def _write(self, batch: int, writes: Sequence[Write], sync: bool) -> None:
        """Submits a batch to the storage thread. Records the time if it needs a sync, to explain slow requests."""
        if sync:
            self.times.written(self.ticker.now, batch, self.replica.node.max_slot)
        self.writer.submit(batch, writes, sync)

    def _apply(self, effects: Effects) -> None:
        """Applies the decided entries, serves the reads that waited for them, and notifies the watchers."""
        self.times.begin_applying(self.ticker.now)
        self.replica.apply(effects)
        self.times.end_applying()
        if self._steps is not None:
            self._follow_replay_check()
        if effects.decided and not self._has_other_results:
            for applied in self.applied_watchers:
                applied()

    def _follow_replay_check(self) -> None:
        """Takes the state out of use when its results are overruled, and back into use if they stand."""
        has_other_results = self.replica.policy.has_other_results
        if has_other_results == self._has_other_results:
            return
        self._has_other_results = has_other_results
        if has_other_results:
            self.snapshots.begin_installing()
        else:
            self.snapshots.cancel_installing()

    def _tick(self) -> None:
        """Does the periodic work for the elapsed ticks: timeouts, state comparisons, joining members and snapshots.

        Raises RefusedByCluster if this server was removed, and MachineFailed if its store has diverged too often.
        """
        replica, node = self.replica, self.replica.node
        rtts_ms = self.network.rtts_ms()
        if rtts_ms or node.farthest_ticks:
            self.roster.fit_time_outs(rtts_ms)
        node.note_congestion(self.network.check_deliveries())
        snapshots_fail = bool(self.snapshots.failure)
        replica.tick(self.ticker.take(), self.file_watch.is_log_waiting, snapshots_fail=snapshots_fail)
        if node.removed:
            raise RefusedByCluster(
                "this server was removed from the cluster, which no longer accepts its data directory. After "
                "`paxos-rsm member replace`, just start it again. Otherwise add it as a new member and start it with "
                "an empty data directory"
            )
        while replica.differences:
            difference = replica.differences.pop(0)
            self._report_difference(difference)
            if difference.verdict is StateVerdict.MINORITY and not replica.settings.is_raw:
                self.rebuilds += 1
            if self.rebuilds > REBUILDS_MAX:
                raise MachineFailed(
                    f"the state of this server has gone wrong {self.rebuilds} times since the start. Its memory or "
                    "CPU may be faulty, or it runs another version of the state machine than the other members. "
                    "Run the member on another machine, or remove it from the cluster"
                )
        if replica.settings.is_raw:
            self._announce_repair()
            self._follow_replay_check()
        for member in self.network.arrived():
            node.request_join(member)
        self.snapshots.tick()

    def _announce_repair(self) -> None:
        """Tells the services when this member begins or ceases to refuse calls, and logs a stand-by."""
        repair = self.replica.repair
        if repair.refuses_calls != self._refused_calls:
            self._refused_calls = repair.refuses_calls
            for watcher in self.refusal_watchers:
                watcher(self._refused_calls)
        stands_by = repair.stand_by_s > 0
        if stands_by and not self._stood_by:
            log.error(STANDS_BY)
        elif self._stood_by and not stands_by:
            log.info("the state of this member has stopped differing, so it answers calls again")
        self._stood_by = stands_by

    def _report_difference(self, difference: Difference) -> None:
        """Logs that the states of the servers differ, or that they are equal again."""
        configuration = self.replica.node.configuration
        members = configuration.members if configuration is not None else ()
        names = {member.incarnation: member.name for member in members}
        is_over = difference.verdict is StateVerdict.EQUAL
        text = describe_difference(difference, names, is_raw=self.replica.settings.is_raw)
        log.log(logging.INFO if is_over else logging.ERROR, "%s", text)

    def _wake(self) -> None:
        """Runs a turn when the timer fires, unless one is already scheduled.

        The turn need not be deferred, because the event loop reads its sockets before it runs timers.
        """
        if not self._turn_due:
            self._context.run(self._turn)

    # ---- inputs of the network and the storage thread --------------------------------------------------------

    def _feed(self, handler: Callable[..., object], *arguments: Any) -> None:
        """Calls the handler of an input, and requests a turn unless it returns False. An error stops the replica."""
        if not self.is_running:
            return
        try:
            self.ticker.catch_up()
            needs_turn = self._context.copy().run(handler, *arguments)  # a turn may have entered the original
        except Exception as error:
            self.on_failed(error)
            return
        # Ticks alone need no turn: the timer is set for the next work.
        if needs_turn is not False:
            self.ask_turn()

    def _answer(self, needs_turn: bool) -> bool:
        """Sends the messages and serves the reads that an input has released. Returns whether a turn must follow."""
        replica = self.replica
        if replica.reads.granted and not needs_turn:
            self._apply(NOTHING)
            needs_turn = replica.needs_turn  # for what the callers of the reads do next
        if replica.released:
            self._send(replica.take_released())
        return needs_turn

    def on_messages(self, sender: NodeId, messages: Sequence[Message]) -> None:
        """Called by the network with a peer's messages. They are handled at once, and a turn follows if needed."""
        self._feed(self._receive, sender, messages)

    def _receive(self, sender: NodeId, messages: Sequence[Message]) -> bool:
        """Handles a peer's messages, and sends the immediate replies. Returns whether a turn must follow."""
        if self._exchanges_clocks:
            self._voter_clocks.receive(sender, messages)
        needs_turn = self.replica.receive(sender, messages)
        if needs_turn and self._steps is not None:
            self._follow_replay_check()
        return self._answer(needs_turn)

    def _from_thread(self, callback: Callable[..., None], *arguments: Any) -> None:
        """Schedules a callback on the event loop. Any thread may call this."""
        try:
            self._loop.call_soon_threadsafe(callback, *arguments)
        except RuntimeError:
            log.debug("ignored a report of the storage thread: the event loop is closed")

    def on_durable(self, batch: int) -> None:
        """Called by the storage thread when all batches up to ``batch`` are durable."""
        self._from_thread(self._durable, batch)

    def _durable(self, batch: int) -> None:
        """On the event loop, records that ``batch`` is durable, and releases the messages that waited for it."""
        self.times.durable(self.clock.now(), batch)
        self._feed(self._release, batch)

    def _release(self, batch: int) -> bool:
        """Sends the messages that waited for ``batch`` to be durable (rule 4). Returns whether a turn must follow.

        While a deleted snapshot is being replaced, the messages stay deferred, and a later turn releases them.
        """
        if self.snapshots.saving:
            self.deferred_batch = batch
            return False
        return self._answer(self.replica.durable(batch))

    def on_storage_failure(self, error: BaseException) -> None:
        """Called once by the storage thread when the log can no longer be written."""
        self._from_thread(self.on_failed, error)

    def on_storage_full(self, is_full: bool) -> None:
        """Called by the storage thread when the log has started or stopped waiting for disk space."""
        self._from_thread(self._set_storage_full, is_full)

    def _set_storage_full(self, is_full: bool) -> None:
        """Notes that the log has started or stopped waiting for the disk. A leader resigns while it waits."""
        self.file_watch.log_waits(is_full)
        if is_full and self.is_running:
            self.replica.node.resign()
            self.ask_turn()

    def hello(self) -> Hello:
        """Returns what this server says about itself to a peer."""
        formed = self.replica.node.configuration is not None
        identity = self.directory.identity
        return Hello(
            self._initial.cluster_id,
            self._initial.me,
            identity.boot_count,
            self.replica.barrier.durable_promise,
            formed,
            process=identity.boots[-1].process,
            joining=identity.joined and not formed,
            restored_from=identity.restored_from,
            ancestors=identity.ancestors,
            machine_versions=self._notices.versions,
            machine_forms=self._notices.forms,
            oldest_compatible_version=self._notices.code.oldest_compatible_version,
            program=self._notices.code.program,
            machine_version_min=self.replica.machine.version_floor.version,
            boots=identity.boots,
            durable_record=self.directory.log.durable_record,
            log_samples=self.replica.log_samples.own(),
        )

    def on_peer_up(self, member: Member) -> None:
        """Called by the network when a peer is connected and both sides have identified themselves."""
        self._feed(self._peer_up, member)

    def _peer_up(self, member: Member) -> None:
        self.roster.meet(member)
        self.replica.peer_up(member.incarnation)

    def on_link_up(self, node: NodeId) -> None:
        """Called by the network when messages can be sent to a peer."""
        if self.replica.settings.is_raw:
            self._feed(self.replica.policy.note_link_up, node)

    def on_peer_alive(self, node: NodeId) -> None:
        """Called by the network: a peer is alive, but too busy to send messages."""
        self._feed(self.replica.node.peer_alive, node)

    def on_peer_down(self, node: NodeId) -> None:
        """Called by the network when the last stream to a peer has closed."""
        self._feed(self.replica.peer_down, node)

    def on_refused(self, refusal: Refusal) -> None:
        """Called by the network when a peer has refused this server, or has a conflicting log."""
        if refusal.fatal:
            self.on_failed(RefusedByCluster(refusal.message))
        if refusal.reason is RefusalReason.ROLLED_BACK:
            self.file_watch.mark_refused_once(refusal.message)
        self._stop_if_forked()

    def _stop_if_forked(self) -> None:
        """Stops this server if its log has forked from that of a majority or of the leader."""
        forked = self.network.forked_members()
        if forked and (error := fork_against(self.replica.node, forked)):
            self.on_failed(error)

    # ---- inputs of the clients -------------------------------------------------------------------------------

    def before_turn(self, prepare: Callable[[], None]) -> None:
        """Calls ``prepare`` once, at the start of the next turn. See ``ReplicaHandle.before_turn``."""
        if self.is_running:
            self._preparing.append(prepare)
            self.ask_turn()
        else:
            self._loop.call_soon(prepare)

    def when_readable(self, done: ReadDone, *, serializable: bool = False) -> None:
        """Calls ``done`` once the state is new enough for a read. See ``ReplicaHandle.when_readable``."""
        replica = self.replica
        if serializable and replica.reads.has_caught_up:
            if self._turn_due:
                self._loop.call_soon(done, replica.machine.applied_slot)
            else:
                done(replica.machine.applied_slot)
            return
        if not self._is_timing_reads:  # one measurement covers all reads of a turn
            self._is_timing_reads = True
            replica.reads.add(partial(self._time_reads, self._loop.time()))
        replica.reads.add(done)
        self.ask_turn()

    def _time_reads(self, asked_at: float, applied: Slot | None) -> None:
        """Records how long a successful linearizable read has waited in the ``read_waits`` histogram."""
        if applied is not None:
            self.read_waits.add(self._loop.time() - asked_at)

    # ---- SnapshotHost, with work_on_files, cut and files_lost ------------------------------------------------

    def loading(self, begins: bool) -> None:
        self.is_loading = begins
        for watcher in self.load_watchers:
            watcher(begins)

    def installing(self, begins: bool) -> None:
        """Notifies the watchers that a snapshot begins to replace the state, or has replaced it."""
        self._notices.is_restoring = begins and not self.replica.policy.answers_while_restoring
        for watcher in self.install_watchers:
            watcher(begins)
        if not begins:
            self._has_other_results = False
            for applied in self.applied_watchers:
                applied()
            self.roster.update_network()

    def report(self, event: str, detail: SnapshotInfo | Exception | None = None) -> None:
        """Logs an event of the snapshot keeper, with its snapshot or its error."""
        if isinstance(detail, MachineFailed):
            log.error("%s: %s", event, detail, exc_info=detail.__cause__)
        elif isinstance(detail, Exception):
            log.warning("%s: %s", event, detail)
        else:
            log.info(event, extra={"slot": detail.slot, "bytes": detail.bytes} if detail else None)
            if detail and self.snapshots.taking:
                self.warn_of_slow_dump()

    def warn_of_slow_dump(self) -> None:
        if ms := self.slow_dump_ms:
            log.warning("a slow `dump` has blocked this server. %s", SLOW_DUMP, extra={"ms": ms})
