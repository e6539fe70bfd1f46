"""The event loop's side of a replica: asyncio around the synchronous core.

Every input (messages of a peer, a durable batch, a tick, a client's frame) changes the replica at once. It requests a
turn, unless an answer is enough (``Turns.receive``). The turn runs after all inputs of this iteration of the event
loop and covers them: one entry, one write to the log, one frame to each peer. An error in a turn stops the replica,
and ``failed`` has the error.
"""

import asyncio
import logging
import secrets
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from paxos_rsm.core.datadir.snapshot_files import SnapshotInfo
from paxos_rsm.core.paxos.configuration_changes import Change
from paxos_rsm.core.paxos.membership import Configuration, Member
from paxos_rsm.core.paxos.messages import Message
from paxos_rsm.core.paxos.ready import Write
from paxos_rsm.core.paxos.types import Ballot, NodeId, Route, Slot
from paxos_rsm.core.replica.api import ReplicaStatus, SessionSink
from paxos_rsm.core.replica.blueprint import Blueprint
from paxos_rsm.core.replica.comparison import Difference, StateVerdict, told
from paxos_rsm.core.replica.entry_times import EntryTimes
from paxos_rsm.core.replica.file_watch import FileWatch
from paxos_rsm.core.replica.local_sessions import Attachment
from paxos_rsm.core.replica.mailbox import Mailbox
from paxos_rsm.core.replica.replica import Effects
from paxos_rsm.core.replica.snapshot_keeper import Outcome
from paxos_rsm.core.replica.snapshot_thread import SnapshotThread
from paxos_rsm.core.replica.surroundings import Clock
from paxos_rsm.core.replica.timer_requests import Told
from paxos_rsm.core.transport.handshake import Refusal, RefusalReason
from paxos_rsm.core.wal.base import LogWriter
from paxos_rsm.core.wal.files import SMALL_DISK
from paxos_rsm.errors import (
    DiskFull,
    MembershipRefused,
    RefusedByCluster,
    SnapshotDamaged,
    StorageError,
    Unavailable,
)
from paxos_rsm.machines.base import Caller
from paxos_rsm.util.histogram import WAIT_SECONDS, Histogram
from paxos_rsm.util.threads import in_thread
from paxos_rsm.wire.after_read import call_after_read

if TYPE_CHECKING:
    from paxos_rsm.core.transport.transport import Transport

T = TypeVar("T")

log = logging.getLogger(__name__)

PAUSE_TICKS_MIN = 12
"""A tick that is late by this many ticks means that this process or its machine was paused."""
PAUSE_FORGOTTEN_S = 1.0
"""Seconds after a pause during which messages that are read may have been sent before or during the pause."""
NO_AGE_MS = (1 << 32) - 1


class ReplicaLoop:
    """A running replica.

    ``connect`` makes the streams to the peers, and ``open_log`` the writer of the log. Both call the ``on_...`` methods
    of this loop, but not before :meth:`start`.
    """

    def __init__(
        self,
        blueprint: Blueprint,
        connect: Callable[["ReplicaLoop"], "Transport"],
        open_log: Callable[["ReplicaLoop"], LogWriter],
        clock: Clock | None = None,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self.failed: asyncio.Future[None] = self._loop.create_future()
        """Fails with the error that must stop this server: damage, a broken invariant, a refusal by the cluster."""
        self._turn_due = False
        self._running = False
        self._stopped = False
        self._tick_s = blueprint.settings.tick_ms / 1000
        self._last_tick_at = self._loop.time()
        self._paused_s = 0.0
        self._woke_at = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        self._read: asyncio.Future[int] | None = None
        self._is_timing_reads = False
        """Whether a read of this turn is being timed."""
        self.read_waits = Histogram(WAIT_SECONDS)
        """Seconds until a read index was confirmed, counted once for all reads of a turn."""
        self.queries = 0
        """Number of queries of sessions."""
        self._preparing: list[Callable[[], None]] = []
        self._leader_watchers: list[Callable[[bool], None]] = []
        self._applied_watchers: list[Callable[[], None]] = []
        self._install_watchers: list[Callable[[bool], None]] = []
        self._route: Route | None = None
        """The way to the leader, as of the last turn."""
        self.leader_changes = 0
        """Number of times that this server has seen a new leader."""
        self._moved: list[asyncio.Event] = []
        self._disk_full = False
        self.times = EntryTimes()
        self._files = SnapshotThread(self.ask_turn, self.on_failed)
        self.work_on_files, self.cut = self._files.work_on_files, self._files.cut
        self._log = blueprint.directory.log
        self._marking: asyncio.Task[None] | None = None
        """Records in the data directory that it was refused as a copy."""
        self._mailbox = Mailbox(self._loop)
        self.network = connect(self)
        self.writer = open_log(self)
        self.turns = blueprint.build(self.network, clock or Clock(blueprint.settings.tick_ms), self)
        self.replica, self.snapshots = self.turns.replica, self.turns.snapshots
        self.file_watch = FileWatch(
            blueprint.directory, self.writer, self.turns, self._mailbox.post, self.failed
        )
        self.files_lost = self.file_watch.lost

    # ---- starting and stopping -------------------------------------------------------------------------------

    async def start(self) -> None:
        """Restores the snapshot, replays the log after it into the state machine, and connects to the peers."""
        self._mailbox.open()
        await asyncio.to_thread(self._restore)
        for _ in self.turns.start():
            await asyncio.sleep(0)
        self._running = True
        self.file_watch.start()
        await self.network.start()
        self.ask_turn()

    def _restore(self) -> None:
        self.snapshots.restore()

    async def take_last_snapshot(self) -> bool:
        """Stops executing commands. Returns whether a snapshot then contains everything that was executed."""
        self.replica.local.stop()
        # If the snapshot were ahead of the log's watermark, the next start would drop the whole log.
        self.replica.node.decisions.mark()
        self._turn()
        self._halt()
        await self.file_watch.look()
        if self.failed.done() or self.replica.node.log.waits_for_state:
            return False
        while self.replica.machine.applied_slot > self.replica.transfer.newest:
            answer: asyncio.Future[Outcome] = self._loop.create_future()
            try:
                self.snapshots.take(partial(_settle, answer))
            except Exception as error:
                self.on_failed(error)
            either: set[asyncio.Future[Any]] = {answer, self.failed}
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            if not answer.done() or not isinstance(answer.result(), SnapshotInfo):
                return False
        return True

    async def stop(self) -> None:
        """Refuses new requests, finishes pending writes, and closes the log and the streams."""
        if self._stopped:
            return
        self._stopped = True
        self.replica.local.stop()
        self._halt()
        await self.file_watch.stop()
        await self._files.close()
        self.snapshots.close()
        await self.network.close()
        if self._marking is not None:
            await self._marking
        await in_thread(self.writer.close)
        self._mailbox.close()
        if not self.failed.done():
            self.failed.cancel()

    def _halt(self) -> None:
        self._running = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def on_failed(self, error: BaseException) -> None:
        """Stops this server."""
        self._halt()
        if not self.failed.done():
            self.failed.set_exception(error)
            # Marks the exception as retrieved, or asyncio would warn if nothing awaits the future.
            self.failed.exception()

    # ---- turns -----------------------------------------------------------------------------------------------

    def before_turn(self, prepare: Callable[[], None]) -> None:
        """Calls ``prepare()`` once, right before the next turn, which includes what it submits. It must not raise."""
        if self._running:
            self._preparing.append(prepare)
            self.ask_turn()
        else:
            self._loop.call_soon(prepare)

    def after_turn(self, callback: Callable[[], None]) -> None:
        """Calls ``callback()`` after the turn that is due, or at once if none is."""
        if self._turn_due:
            call_after_read(self._loop, callback)
        else:
            callback()

    def _turn(self) -> None:
        preparing, self._preparing = self._preparing, []
        try:
            for prepare in preparing:
                prepare()
            self._turn_due = False
            # Later reads need a new read index: this turn requests the one for the earlier reads (rule 8).
            self._read = None
            self._is_timing_reads = False
            if not self._running:
                return
            if self.turns.catch_up():
                self._note_tick()
            self.turns.take()
        except Exception as error:
            self.on_failed(error)
            return
        if self.replica.needs_turn:
            self.ask_turn()
        route = self.replica.node.route
        if route is not self._route:
            self._look_at_leader(route)

    def _look_at_leader(self, route: Route | None) -> None:
        before, self._route = self._route, route
        if route is not None and (before is None or before.leader != route.leader):
            self.leader_changes += 1
        for moved in self._moved:
            moved.set()
        if (before is None) != (route is None):
            for changed in self._leader_watchers:
                changed(route is not None)

    # ---- ticks -----------------------------------------------------------------------------------------------

    def _note_tick(self) -> None:
        """Records the time of a tick, and a pause before it."""
        now = self.turns.now
        if now - self._last_tick_at >= PAUSE_TICKS_MIN * self._tick_s:
            self._paused_s = self._pause_s(now) + now - self._last_tick_at
            self._woke_at = now
        self._last_tick_at = now

    def _wake(self) -> None:
        """Called by the timer. The event loop runs timers after sockets, so all input has been read."""
        self.turns.wake()
        if not self._turn_due:
            self._turn()

    def late_s(self) -> float:
        """Returns by how many seconds the event loop is late for its timer. Any thread may call this."""
        return self._loop.time() - self._timer_at if self._timer is not None else 0.0

    # ---- what MemberHost describes -------------------------------------------------------------------------------

    def ask_turn(self) -> None:
        if self._running and not self._turn_due:
            self._turn_due = True
            call_after_read(self._loop, self._turn)

    def wake_at(self, at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_at(at, self._wake)
        self._timer_at = at

    def write(self, batch: int, writes: Sequence[Write], sync: bool) -> None:
        if sync:
            self.times.written(self.turns.now, batch, self.replica.node.log.max_slot)
        self.writer.submit(batch, writes, sync)

    def apply(self, effects: Effects) -> None:
        times = self.times
        times.applied_at, times.is_applying = self.turns.now, True
        self.replica.apply(effects)
        times.is_applying = False
        if effects.decided:
            for applied in self._applied_watchers:
                applied()

    def installing(self, begins: bool) -> None:
        for installing in self._install_watchers:
            installing(begins)
        if not begins:
            for applied in self._applied_watchers:
                applied()
            self.turns.look_at_configuration()

    def report(self, event: str, detail: SnapshotInfo | Exception | None = None) -> None:
        if isinstance(detail, Exception):
            log.warning("%s: %s", event, detail)
        else:
            log.info(event, extra={"slot": detail.slot, "bytes": detail.bytes} if detail else None)

    def differs(self, difference: Difference) -> None:
        configuration = self.replica.node.configuration
        members = configuration.members if configuration is not None else ()
        names = {member.incarnation: member.name for member in members}
        is_over = difference.verdict is StateVerdict.EQUAL
        log.log(logging.INFO if is_over else logging.ERROR, "%s", told(difference, names))

    # ---- callbacks of the storage thread and the network -------------------------------------------------------

    def on_durable(self, batch: int) -> None:
        """Called by the storage thread when all batches up to ``batch`` are durable."""
        self._mailbox.post(self._durable, batch)

    def on_storage_failure(self, error: BaseException) -> None:
        """Called once by the storage thread when the log can no longer be written."""
        self._mailbox.post(self.on_failed, error)

    def on_storage_full(self, is_full: bool) -> None:
        """Called by the storage thread when the log has started or stopped waiting for disk space."""
        self._mailbox.post(self._full, is_full)

    def _full(self, is_full: bool) -> None:
        was_full, self._disk_full = self._disk_full, is_full and not self._log.obstacle
        self.file_watch.log_waits(is_full)
        if was_full and not is_full:
            log.info("there is disk space for the log again; this server votes as before")
        if self._disk_full:
            log.error(
                "no space left for the log: this server neither votes nor leads until you free some space on its "
                f"disk. It then continues automatically. On a small disk, restart it with {SMALL_DISK}"
            )
        if is_full and self._running:
            self.replica.node.resign()
            self.ask_turn()

    def _durable(self, batch: int) -> None:
        self.times.durable(self.turns.clock.now(), batch)
        self._feed(self.turns.durable, batch)

    def on_messages(self, sender: NodeId, messages: Sequence[Message]) -> None:
        """Called by the network, on the event loop, with the messages of a peer."""
        self._feed(self.turns.receive, sender, messages)

    def on_refused(self, refusal: Refusal) -> None:
        """Called by the network when a peer has refused this server."""
        if refusal.fatal:
            self.on_failed(RefusedByCluster(refusal.message))
        if refusal.reason is RefusalReason.ROLLED_BACK and self._marking is None:
            self._marking = self._loop.create_task(self._mark_refused(refusal.message))

    async def _mark_refused(self, why: str) -> None:
        try:
            await asyncio.to_thread(self.turns.directory.mark_refused, why)
        except StorageError as error:
            log.error("%s. Do not start a server on this directory again", error)

    def on_peer_up(self, member: Member) -> None:
        """Called by the network when a peer is connected and both sides have identified themselves."""
        self._feed(self.turns.peer_up, member)

    def on_peer_alive(self, node: NodeId) -> None:
        """Called by the network: a peer is alive, but too busy to send messages."""
        self._feed(self.replica.node.peer_alive, node)

    def on_peer_down(self, node: NodeId) -> None:
        """Called by the network when the last stream to a peer has closed."""
        self._feed(self.replica.peer_down, node)

    def _feed(self, take: Callable[..., object], *arguments: Any) -> None:
        """Gives the member an input, and requests a turn unless ``take`` returns False."""
        if not self._running:
            return
        try:
            if self.turns.catch_up():
                self._note_tick()
            needs_turn = take(*arguments)
        except Exception as error:
            self.on_failed(error)
            return
        # Ticks alone need no turn: the timer is set for the next work.
        if needs_turn is not False:
            self.ask_turn()

    # ---- for the services --------------------------------------------------------------------------------------

    def set_clients(self, has_clients: bool) -> None:
        """See :meth:`paxos_rsm.core.paxos.node.Node.set_clients`. A new client finds all known decisions applied."""
        node = self.replica.node
        node.set_clients(has_clients)
        if has_clients and node.log.released_through < node.log.decided_through:
            self.ask_turn()

    def owner_of(self, session: int) -> str | None:
        """Returns the user to whom a session belongs. None: to a server, or access control was off."""
        return self.replica.machine.owner_of(session)

    def end_sessions_of(self, user: str) -> bool:
        """Requests the end of all sessions of a user. Returns whether there are any. Repeat it until there are none."""
        ending = self.replica.machine.sessions_of(user)
        for session in ending:
            self.replica.local.expire(session.session, session.last_seq)
        return bool(ending)

    def attach(
        self, sink: SessionSink, session: int = 0, timeout_ms: int = 0, caller: Caller | None = None
    ) -> Attachment:
        """Attaches a session; 0 registers one that may expire after ``timeout_ms`` of silence. ``opened`` follows."""
        if not self._running:
            raise Unavailable("this server is stopping; use another one")
        self.ask_turn()
        return self.replica.attach(sink, session, timeout_ms, caller)

    def read(self) -> "asyncio.Future[int]":
        """Returns the applied slot once that is as new as this call (rule 8). Unavailable: there is no leader."""
        if self._read is None:
            shared = self._read = self._loop.create_future()

            def done(applied: Slot | None) -> None:
                if shared.done():
                    return
                if applied is None:
                    shared.set_exception(
                        Unavailable("there is no leader to confirm a read; retry, or use another server")
                    )
                    shared.exception()
                else:
                    shared.set_result(applied)

            self.when_readable(done)
        return self._read

    def when_readable(self, done: Callable[[Slot | None], None]) -> None:
        """Like :meth:`read`, with a callback that must not raise. It gets None on failure."""
        if not self._is_timing_reads:
            self._is_timing_reads = True
            self.replica.read(partial(self._time_reads, self._loop.time()))
        self.replica.read(done)
        self.ask_turn()

    def _time_reads(self, asked_at: float, applied: Slot | None) -> None:
        if applied is not None:
            self.read_waits.add(self._loop.time() - asked_at)

    async def change(self, change: Change) -> Configuration:
        """Changes the members. Returns the decided configuration that includes the change.

        Repeats the request until it is done or refused, so use a time-out, after which the change may still be carried
        out. Raises MembershipRefused, and Unavailable if this server is stopping.
        """
        if not self._running:
            raise Unavailable("this server is stopping; use another one")
        request_id = secrets.randbits(63) | 1
        answer: asyncio.Future[Configuration | MembershipRefused] = self._loop.create_future()
        self.replica.member_requests.ask(request_id, change, partial(_settle, answer))
        self.ask_turn()
        try:
            outcome = await answer
        finally:
            self.replica.member_requests.forget(request_id)
        if isinstance(outcome, MembershipRefused):
            raise outcome
        return outcome

    @property
    def election_timeout_ms(self) -> int:
        """The election time-out that allows for the distance to the farthest member."""
        return self.replica.node.distances.election_ticks * self.replica.settings.tick_ms

    @property
    def farthest_ms(self) -> int:
        """The round trip to the farthest member. 0 if all are near."""
        return self.replica.node.distances.farthest_ticks * self.replica.settings.tick_ms

    async def hand_over(self, to: NodeId | None = None) -> NodeId | None:
        """Hands the leadership over to ``to``, or to the most up-to-date voter. Returns the new leader.

        Returns None if that is impossible, or if no other member leads within two election time-outs.
        """
        node = self.replica.node
        heir = node.hand_over(to) if self._running else None
        if heir is None:
            return None
        self.ask_turn()
        deadline = self._loop.time() + 2 * self.election_timeout_ms / 1000
        moved = asyncio.Event()
        self._moved.append(moved)
        try:
            async with asyncio.timeout_at(deadline):
                while (leader := node.leader) is None or leader[0] == node.me:
                    await moved.wait()
                    moved.clear()
        except TimeoutError:
            return None
        finally:
            self._moved.remove(moved)
        return leader[0]

    def require_state(self) -> None:
        """Raises Unavailable while the local state is being replaced. Call it before using the machine directly."""
        if self.replica.node.log.waits_for_state:
            raise Unavailable(
                "this server is replacing its state by a snapshot; retry, or use another server"
            )
        self.replica.machine.require_sound()

    def encode_results(self, results: Sequence[Any]) -> list[bytes]:
        """Encodes results that a sink has received."""
        return self.replica.machine.encode_results(results)

    def ask_timers(self, timers: Sequence[int], told: Told, *, restarts: bool = False) -> None:
        """See :meth:`paxos_rsm.core.replica.timer_requests.TimerRequests.ask`. ``told`` must not raise."""
        self.replica.timer_requests.ask(timers, told, restarts=restarts)
        self.ask_turn()

    @property
    def has_caught_up(self) -> bool:
        """See :class:`paxos_rsm.core.replica.replica.Replica`."""
        return self.replica.has_caught_up

    def day_ms(self) -> int:
        """Returns the time of the cluster, in milliseconds since 1970. 0 if the state machine needs none."""
        notices = self.replica.notices
        return 0 if notices is None else notices.time_ms()

    def propose_time(self) -> None:
        """See :meth:`paxos_rsm.core.replica.replica.Replica.propose_time`."""
        self.replica.propose_time()
        self.ask_turn()

    @property
    def can_ask_timers(self) -> bool:
        """Whether all connected members know the messages for :meth:`ask_timers`."""
        return self.replica.timer_requests.are_known()

    def timer_remaining_ms(self, timer: int) -> int:
        """See :meth:`paxos_rsm.core.replica.timers.Timers.remaining_ms`."""
        return self.replica.timers.remaining_ms(timer, self.replica.machine)

    def watch_applied(self, applied: Callable[[], None]) -> None:
        """Calls ``applied()`` after every turn that applied slots, before anything else runs."""
        self._applied_watchers.append(applied)

    async def take_snapshot(self) -> tuple[Slot, int]:
        """Takes a snapshot. Returns its slot and its size in bytes once it is durable.

        If nothing was applied since the newest snapshot, returns that one's slot and 0. Raises DiskFull, Unavailable.
        """
        if not self._running:
            raise Unavailable("this server takes no snapshots now; use another one")
        if self.snapshots.installing:
            raise Unavailable("this server is replacing its state by a snapshot; retry later")
        answer: asyncio.Future[Outcome] = self._loop.create_future()
        self.snapshots.take(partial(_settle, answer))
        outcome = await answer
        if isinstance(outcome, DiskFull):
            raise outcome
        if isinstance(outcome, SnapshotDamaged):
            raise Unavailable(f"{outcome}; retry")
        return (outcome.slot, outcome.bytes) if outcome is not None else (self.replica.transfer.newest, 0)

    def watch_install(self, installing: Callable[[bool], None]) -> None:
        """Calls ``installing(True)`` right before a snapshot replaces the state, and ``installing(False)`` after.

        The second call comes before anything is answered from the new state. In between, use the state machine only for
        what it supports during a restore.
        """
        self._install_watchers.append(installing)
        if self.replica.node.log.waits_for_state:
            installing(True)  # the state has been missing since the start, and will come from a peer

    def watch_leader(self, changed: Callable[[bool], None]) -> None:
        """Calls ``changed(has_leader)`` now and on every change."""
        self._leader_watchers.append(changed)
        changed(self._route is not None)

    def status(self) -> ReplicaStatus:
        """Returns the current status."""
        replica = self.replica
        node = replica.node
        leader = node.leader
        return ReplicaStatus(
            role=node.role,
            leader=leader[0] if leader else 0,
            ballot=self.ballot,
            promised=node.acceptor.promised,
            decided_slot=node.decided_through,
            applied_slot=replica.machine.applied_slot,
            compacted_slot=node.compacted_through,
            snapshot_slot=replica.transfer.newest,
            leader_age_ms=self.leader_age_ms,
            log_bytes=self._log.bytes_on_disk,
            sessions=replica.machine.session_count,
            configuration=node.configuration,
            reachable=node.election.reach(),
            divergent=replica.divergent,
            disk_full=self._disk_full,
            file_lost_at=self.file_watch.lost_at,
            lost_file=self.file_watch.lost_path,
            repair_error=self._log.obstacle,
        )

    @property
    def ballot(self) -> Ballot:
        """Same as ``status().ballot``, but cheap enough for every response."""
        return self._route.ballot if self._route else self.replica.node.acceptor.promised

    @property
    def applied_slot(self) -> int:
        """Same as ``status().applied_slot``, but cheap enough for every read."""
        return self.replica.machine.applied_slot

    @property
    def leader_age_ms(self) -> int:
        """The milliseconds since the leader's last message, including a recent pause of this process.

        The first messages that a process reads after a pause are old, and may come from a former leader.
        """
        ticks = self.replica.node.leader_age_ticks
        if ticks is None:
            return NO_AGE_MS
        now = self._loop.time()
        age_s = ticks * self._tick_s + now - self._last_tick_at + self._pause_s(now)
        return min(int(age_s * 1000), NO_AGE_MS)

    def _pause_s(self, now: float) -> float:
        return self._paused_s if now - self._woke_at < PAUSE_FORGOTTEN_S else 0.0


def _settle(answer: "asyncio.Future[T]", outcome: T) -> None:
    if not answer.done():  # the caller may have gone
        answer.set_result(outcome)
