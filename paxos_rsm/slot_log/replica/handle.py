"""The interface between a replica and the services of its server: :class:`ReplicaHandle`.

Services get a handle and never the loop, the node or the transport. The protocols below expose a part of an internal
object without the cost of a wrapper; mypy refuses any other use of that object.

Everything here belongs to the event loop. Callbacks may run within a turn, so they must neither block nor raise.
"""

import asyncio
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from math import ceil
from typing import TYPE_CHECKING, Any, Protocol

from paxos_rsm.errors import (
    DiskFull,
    InvariantViolation,
    MachineFailed,
    MembershipRefused,
    SnapshotDamaged,
    Unavailable,
)
from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.interfaces import Interfaces
from paxos_rsm.machines.upgrade import RUNNING_PHASES, ServicePhase
from paxos_rsm.paxos.configuration_changes import Change
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.types import Ballot, Entry, NodeId, Route, Slot
from paxos_rsm.slot_log.replica.driver.loop import ReplicaLoop
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import Outcome
from paxos_rsm.slot_log.replica.frames.local_sessions import Attachment, SessionSink
from paxos_rsm.slot_log.replica.policy import Obstacle
from paxos_rsm.slot_log.replica.timing.rearming import RenewableLeases
from paxos_rsm.slot_log.replica.timing.timer_requests import TimersAnswered
from paxos_rsm.util.futures import settle
from paxos_rsm.util.histogram import Histogram
from paxos_rsm.util.structs import record

if TYPE_CHECKING:
    from paxos_rsm.slot_log.transport.peer_link import PeerTraffic
    from paxos_rsm.slot_log.transport.transport import TurnedAway

WHY_BLOCKED = "this member has new code, and waits for the others to pause; use another one"
WHY_OTHER_RESULTS = "this member has replayed its log with other results; use another one"
WHY_REPAIRING = "the state of this member has differed from that of the others; use another one"


class ReplicaHandle:
    """The only way for a service to use the replica: to submit commands, wait for reads, and observe the cluster.

    It keeps the services independent of the node, the log and the transport. A handle holds no state, so several
    handles may share a replica. Use it only on the server's event loop.
    """

    def __init__(self, loop: ReplicaLoop) -> None:
        self._loop, self._replica = loop, loop.replica
        self.state: StateView = loop.replica.machine
        self.frames: FramesView = loop.replica.local
        self.peers: PeersView = loop.network
        self.timers = ClusterTimers(loop)
        self.admin = ReplicaAdmin(loop)
        self.log = DecidedLog(loop)
        self.states = loop.replica.states
        """None for the store, whose running digest covers its whole state."""
        self.entry_times = loop.times
        self.frame_wait_s_max = loop.replica.frame_wait_s_max

        self.when_readable = loop.when_readable
        """``when_readable(done)`` is the only way for a read to wait.

        It calls ``done(slot)`` once the state is as new as this call (rule 8), or ``done(None)`` if there is no leader.
        With ``serializable=True`` it only waits for the decisions that have arrived here, unless this server has not
        caught up. The state then includes at least ``slot``.
        """
        self.before_turn = loop.before_turn
        """``before_turn(submit)`` calls ``submit()`` once, at the start of the next turn.

        A service collects requests until then and submits them as a batch, which that turn includes.
        """

    def attach(
        self, sink: SessionSink, session: int = 0, timeout_ms: int = 0, caller: Caller | None = None
    ) -> Attachment:
        """Attaches a session to this server, which calls ``sink.opened`` when the session is ready.

        ``session=0`` registers a new session, which may expire after ``timeout_ms`` of silence.
        """
        if not self._loop.is_running:
            raise Unavailable("this server is stopping; use another one")
        self._loop.ask_turn()
        return self._replica.attach(sink, session, timeout_ms, caller)

    def end_sessions_of(self, user: str) -> bool:
        """Proposes to expire all sessions of a user, and returns whether the user still has any.

        A proposal may be lost or ignored, so call this again until it returns False.
        """
        sessions = self._replica.machine.sessions_of(user)
        for session in sessions:
            self._replica.local.expire(session.session, session.last_seq)
        return bool(sessions)

    @property
    def has_caught_up(self) -> bool:
        """Whether a linearizable read has succeeded since the start. Until then the state may be very old."""
        return self._replica.reads.has_caught_up

    @property
    def is_lagging(self) -> bool:
        """Whether this server learns decisions much later than another one."""
        return self._replica.node.is_lagging

    @property
    def delays_writes(self) -> bool:
        """Whether another server would probably answer writes much sooner."""
        return self.is_lagging or self._replica.node.is_bottleneck

    @property
    def waits_for_snapshot(self) -> bool:
        """Whether this server needs a snapshot: its state is lost or being replaced, or it is fetching its first."""
        replica = self._replica
        return replica.node.waits_for_state or (replica.transfer.fetching and not self.state.applied_slot)

    @property
    def executes_commands(self) -> bool:
        """False while an upgrade of a service keeps this member from executing commands, in any of its phases."""
        return self._replica.policy.phase in RUNNING_PHASES

    @property
    def may_begin_work(self) -> bool:
        """Whether this member can log the outcome of work that it begins now, as far as it knows."""
        if self.is_blocked or self.waits_for_snapshot:
            return False
        return self.executes_commands

    @property
    def wants_pause(self) -> bool:
        """Whether this member wants to pause the service once its running tasks have ended."""
        return self._replica.policy.wants_pause

    def delay_pauses_while(self, task: str, is_busy: Callable[[], bool]) -> None:
        """Lets the pause of an upgrade wait for the work of a task. :attr:`wants_pause` is True meanwhile."""
        self._replica.policy.delay_pauses_while(task, is_busy)

    @property
    def has_new_peers(self) -> bool:
        """Whether a connected member has code that needs a pause."""
        return self._replica.policy.has_new_peers

    @property
    def awaits_pause(self) -> bool:
        """Whether this member's code is too new for terms that are still running. Others may execute commands."""
        return self._replica.policy.phase is ServicePhase.AWAITING_PAUSE

    @property
    def is_blocked(self) -> bool:
        """Whether this member's code cannot execute its log, or its state has differed. Both can last long.

        Refuse calls with :attr:`refusal` then, so that callers move on. The watchers of :meth:`watch_install` learn
        when the first begins and ends, and those of :meth:`watch_repair` the second.
        """
        return self._loop.is_blocked or self.is_repairing

    @property
    def is_repairing(self) -> bool:
        """Whether this member refuses calls because its state has differed."""
        return self._replica.repair.refuses_calls

    @property
    def why_blocked(self) -> str:
        if self._replica.policy.has_other_results:
            return WHY_OTHER_RESULTS
        return WHY_BLOCKED if self._loop.is_blocked else WHY_REPAIRING

    @property
    def refusal(self) -> str:
        return f"not executed: {self.why_blocked}"

    def require_state(self) -> None:
        """Raises Unavailable while the local state is being replaced. Call it before each query."""
        if self._replica.node.waits_for_state:
            if self.is_blocked:
                raise Unavailable(self.refusal)
            raise Unavailable(
                "this server is replacing its state by a snapshot; retry, or use another server"
            )
        self._replica.machine.require_healthy()

    def timed_dump(self, begin: Callable[[], Iterable[bytes]]) -> Iterable[bytes]:
        """Calls the function that begins a backup. A slow ``dump`` is reported, as that of a snapshot is."""
        slices = self._loop.snapshots.timed(begin)
        self._loop.warn_of_slow_dump()
        return slices

    def digest(self) -> bytes:
        """Returns the digest of the state machine. Raises MachineFailed."""
        states = self._replica.states
        return self._replica.machine.machine_digest() if states is None else states.digest()

    def watch_leader(self, changed: Callable[[bool], None]) -> None:
        """Calls ``changed(has_leader)`` now and on every change."""

        def route_changed(before: Route | None, route: Route | None) -> None:
            if (before is None) != (route is None):
                changed(route is not None)

        self._loop.roster.route_watchers.append(route_changed)
        changed(self._loop.roster.route is not None)

    def watch_leading(self, changed: Callable[[bool], None]) -> None:
        """Calls ``changed(leads)`` whenever the value may have changed.

        ``leads`` is True if this server leads, and has applied every slot that an earlier leader may have decided.
        """
        replica = self._replica

        def report(*_routes: Route | None) -> None:
            leading = replica.node.leadership
            changed(leading is not None and replica.machine.applied_slot >= leading.recovery_end)

        self._loop.roster.route_watchers.append(report)
        self.watch_applied(report)

    def watch_applied(self, applied: Callable[[], None]) -> None:
        """Calls ``applied()`` after every turn that applied slots, before anything else runs."""
        self._loop.applied_watchers.append(applied)

    @contextmanager
    def watching_slots(self, applied: Callable[[Slot], None]) -> Iterator[None]:
        """Within the block, calls ``applied(slot)`` after each slot, before the next one changes the state."""
        self._replica.slot_watchers.append(applied)
        try:
            yield
        finally:
            self._replica.slot_watchers.remove(applied)

    def watch_install(self, installing: Callable[[bool], None]) -> None:
        """Calls ``installing(True)`` right before a snapshot replaces the state, and ``installing(False)`` after.

        The second call comes before anything is answered from the new state. In between, use the state machine only for
        what it supports during a restore.
        """
        self._loop.install_watchers.append(installing)
        if self._replica.node.waits_for_state:
            installing(True)  # the state has been missing since the start, and will come from a peer

    def watch_repair(self, changed: Callable[[bool], None]) -> None:
        """Calls ``changed(is_repairing)`` within a tick of each change."""
        self._loop.refusal_watchers.append(changed)

    @property
    def ballot(self) -> Ballot:
        """The leader's ballot, or this server's promise if it knows no leader. Cheaper than :meth:`status`."""
        route = self._loop.roster.route
        return route.ballot if route else self._replica.node.promised

    @property
    def leader_age_ms(self) -> int:
        """Milliseconds since this server heard from the leader. Cheaper than ``status().leader_age_ms``."""
        return self._loop.ticker.leader_age_ms()

    def status(self) -> "ReplicaStatus":
        """Returns the current status of this server, without asking any peer."""
        loop, replica, node = self._loop, self._replica, self._replica.node
        leader = node.leader
        return ReplicaStatus(
            role=node.role,
            leader=leader[0] if leader else 0,
            ballot=self.ballot,
            promised=node.promised,
            decided_slot=node.decided_through,
            applied_slot=replica.machine.applied_slot,
            compacted_slot=node.compacted_through,
            snapshot_slot=replica.transfer.newest,
            leader_age_ms=loop.ticker.leader_age_ms(),
            election_timeout_ms=node.election_ticks * replica.settings.tick_ms,
            farthest_ms=node.farthest_ticks * replica.settings.tick_ms,
            log_bytes=loop.directory.log.bytes_on_disk,
            bytes_since_snapshot=replica.snapshot_policy.bytes_since_snapshot,
            sessions=replica.machine.session_count,
            configuration=node.configuration,
            reachable=node.reachable,
            divergent=replica.divergent,
            stand_by_ms=ceil(1000 * replica.repair.stand_by_s),
            upgrade_is_unsaved=replica.snapshot_policy.upgrade_slot > replica.transfer.newest,
            pause_remaining_ms=replica.policy.pause_remaining_ms,
            conversions_differ=replica.policy.conversions_differ,
            obstacle=replica.policy.obstacle,
            is_held_up=node.is_held_up,
            disk_full=loop.file_watch.disk_full,
            file_lost_at=loop.file_watch.lost_at,
            lost_file=loop.file_watch.lost_path,
            repair_error=loop.directory.log.blocked_by,
            slow_dump_ms=loop.slow_dump_ms,
            snapshot_bytes=replica.snapshot_policy.snapshot_bytes,
            snapshot_error=loop.snapshots.failure,
            leader_changes=loop.roster.leader_changes,
            failovers=loop.roster.failovers,
            leader_losses=loop.roster.leader_losses,
            read_waits=loop.read_waits,
            syncs=loop.writer.syncs,
            syncing_s=loop.writer.syncing_s,
        )


class StateView(Protocol):
    """The local state: see :class:`~paxos_rsm.machines.sessions.SessionMachine`."""

    interfaces: Interfaces
    code_version: int
    """The version of a raw state machine's code. 0 for objects."""

    @property
    def cluster_version(self) -> int:
        """The code version that is in force."""
        ...

    @property
    def applied_slot(self) -> Slot:
        """The last slot that the local state includes."""
        ...

    def query(self, request: bytes) -> bytes:
        """Answers a read-only request from the local state. Passes on the state machine's exceptions."""
        ...

    def begin_query(self, request: bytes) -> bytes | Iterator[bytes]:
        """Like :meth:`query`, but may return a large answer in parts, some of them empty."""
        ...

    def encode_results(self, results: Sequence[Any]) -> list[bytes]:
        """Serializes the results of commands, in order."""
        ...

    def encode_lazily(self, results: Sequence[Any]) -> Iterator[bytes]:
        """Serializes each result on demand. An acknowledged result, which is None, becomes empty bytes."""
        ...

    def owner_of(self, number: int) -> str | None:
        """Returns the user who owns session ``number``. None if a server owns it, or access control was off."""
        ...


class FramesView(Protocol):
    """The frames of the attached sessions: see :class:`LocalSessions`."""

    @property
    def pending_bytes(self) -> int:
        """Total size of the frames (batches of commands) that were submitted here and wait for their results."""
        ...

    @property
    def executed(self) -> int:
        """Number of commands that were submitted here and answered, since this server started."""
        ...

    @property
    def waits(self) -> Histogram:
        """Seconds from the submission of each frame until this server had applied it."""
        ...

    def report_slow_from(self, seconds: float) -> None:
        """Sets the latency from which a frame is reported to its session's ``on_slow`` callback."""
        ...

    def pending_frames(self) -> int:
        """Returns the number of frames that were submitted here and wait for their results."""
        ...

    def oldest_wait_s(self) -> float:
        """Returns for how many seconds the oldest frame without a result has waited; 0 if there is none."""
        ...


class PeersView(Protocol):
    """What the links know about the other members: see :class:`~paxos_rsm.slot_log.transport.transport.Transport`."""

    @property
    def turned_away(self) -> Mapping[int, "TurnedAway"]:
        """The peers that this server has refused, with the reason, by member ID."""
        ...

    def differing_parts(self) -> set[str]:
        """Returns the parts of this server's program that differ on a peer of the same version."""
        ...

    def traffic(self) -> Mapping[int, "PeerTraffic"]:
        """Returns the traffic statistics of the link to each peer, by member ID."""
        ...

    def all_are_up(self) -> bool:
        """Whether all other members are connected."""
        ...

    def set_report(self, report: Callable[[bytes], bytes]) -> None:
        """Sets the function that answers a peer's encoded ReportRequest. It must not block."""
        ...

    async def reports(self, request: bytes, timeout_s: float) -> dict[int, bytes | str]:
        """Sends an encoded ReportRequest to all peers. Returns each report, or an error text, by member ID."""
        ...


class DecidedLog:
    """Read access to the decided entries that this server still has."""

    def __init__(self, loop: ReplicaLoop) -> None:
        self._replica = loop.replica

    @property
    def slots(self) -> range:
        node = self._replica.node
        return range(node.compacted_through + 1, node.decided_through + 1)

    def read(self, slot: Slot) -> tuple[Ballot, Entry]:
        """Returns the ballot and the decided entry of ``slot``, which must be in :attr:`slots`.

        The ballot is that of this server's vote, or NO_BALLOT if the log holds the entry without a vote.
        """
        node = self._replica.node
        return node.ballot_at(slot), node.entry_at(slot)

    def configuration_before(self, slot: Slot) -> Configuration | None:
        """Returns the cluster's configuration just before ``slot``, or None if this server does not know it.

        It is unknown for slot 1, and if the server started from a snapshot with a later configuration.
        """
        try:
            return self._replica.node.base(slot - 1).configuration
        except InvariantViolation:
            return None


class ClusterTimers:
    """The timers of the state machine, such as those of leases, and the time of day of the cluster."""

    def __init__(self, loop: ReplicaLoop) -> None:
        self._loop, self._replica = loop, loop.replica

    def set_leases(self, leases: RenewableLeases) -> None:
        """Lets a leader rearm the short leases, and keep the ages of long ones. Call it before the replica starts."""
        self._replica.rearming.leases = leases
        self._replica.timers.age_rules = leases.age_rules

    def ask(
        self,
        timers: Sequence[int],
        done: TimersAnswered,
        *,
        restarts: bool = False,
        done_early: TimersAnswered | None = None,
    ) -> None:
        """Asks the leader how long these timers have left, after restarting them if ``restarts`` is set.

        See :meth:`paxos_rsm.slot_log.replica.timing.timer_requests.TimerRequests.ask` for the callbacks.
        """
        self._replica.timer_requests.ask(timers, done, restarts=restarts, done_early=done_early)
        self._loop.ask_turn()

    def day_ms(self) -> int:
        """Returns the time of the cluster, in milliseconds since 1970. 0 if the state machine needs none."""
        notices = self._replica.notices
        return 0 if notices is None else notices.time_ms()

    def propose_time(self) -> None:
        """Proposes the current time to the log in the next turn. The proposal may be lost."""
        self._replica.propose_time()
        self._loop.ask_turn()


class ReplicaAdmin:
    """Administrative operations: membership changes, leadership transfer and snapshots."""

    def __init__(self, loop: ReplicaLoop) -> None:
        self._loop, self._replica = loop, loop.replica

    async def change_members(self, change: Change) -> Configuration:
        """Requests a membership change, and returns the decided configuration that includes it.

        Retries indefinitely, so the caller should set a timeout. The change may still take effect after that timeout.
        Raises MembershipRefused if the leader refuses it, and Unavailable if this server is stopping.
        """
        if not self._loop.is_running:
            raise Unavailable("this server is stopping; use another one")
        request_id = secrets.randbits(63) | 1
        answer: asyncio.Future[Configuration | MembershipRefused] = asyncio.Future()
        self._replica.member_requests.ask(request_id, change, partial(settle, answer))
        self._loop.ask_turn()
        try:
            outcome = await answer
        finally:
            self._replica.member_requests.forget(request_id)
        if isinstance(outcome, MembershipRefused):
            try:
                raise outcome
            finally:
                del answer, outcome  # with the traceback, they would form a reference cycle
        return outcome

    async def hand_over(self, to: NodeId | None = None) -> NodeId | None:
        """Hands the leadership over to ``to``, or to the most up-to-date voter. Returns the new leader.

        Returns None if that is impossible, or if no other member leads within two election timeouts. First waits
        up to as long for ``to`` to become eligible, because it may have just started.
        """
        loop, node = self._loop, self._replica.node
        for _ in range(0 if to is None else 2 * node.election_ticks):
            if not (loop.is_running and node.leadership) or node.hand_over(to) is not None:
                break
            await asyncio.sleep(loop.clock.tick)
        if not loop.is_running or node.hand_over(to) is None:
            return None
        own_ballot = node.promised
        loop.ask_turn()
        route_changed = asyncio.Event()

        def watcher(_before: object, _route: object) -> None:
            route_changed.set()

        loop.roster.route_watchers.append(watcher)
        try:
            async with asyncio.timeout(2 * node.election_ticks * loop.clock.tick):
                # A peer's last heartbeat may still name the leader before this one.
                while (leader := node.leader) is None or leader[0] == node.me or leader[1] < own_ballot:
                    await route_changed.wait()
                    route_changed.clear()
        except TimeoutError:
            return None
        finally:
            loop.roster.route_watchers.remove(watcher)
        return leader[0]

    def state_shrank(self, freed_bytes: int) -> None:
        """Reports that the next snapshot will be smaller than the last one, so that it is due earlier."""
        self._replica.snapshot_policy.state_shrank(freed_bytes)

    async def take_snapshot(self) -> tuple[Slot, int]:
        """Takes a snapshot of everything applied so far. Returns its slot and its size in bytes once it is durable.

        If nothing was applied since the newest snapshot, returns that one's slot and 0. Raises DiskFull, Unavailable
        and MachineFailed.
        """
        applied_slot = self._replica.machine.applied_slot
        for _ in range(2):  # the first snapshot may have begun before this call
            slot, size = await self._take_or_join_snapshot()
            if slot >= applied_slot:
                return slot, size
        raise Unavailable("this server has discarded its state during the snapshot; retry later")

    async def _take_or_join_snapshot(self) -> tuple[Slot, int]:
        if not self._loop.is_running:
            raise Unavailable("this server takes no snapshots now; use another one")
        if self._loop.snapshots.installing:
            raise Unavailable("this server is replacing its state by a snapshot; retry later")
        answer: asyncio.Future[Outcome] = asyncio.Future()
        self._loop.snapshots.take(partial(settle, answer))
        outcome = await answer
        if isinstance(outcome, DiskFull | MachineFailed):
            raise outcome
        if isinstance(outcome, SnapshotDamaged):
            raise Unavailable(f"{outcome}; retry")
        return (outcome.slot, outcome.bytes) if outcome is not None else (self._replica.transfer.newest, 0)


@record
class ReplicaStatus:
    """The state of a server, from local information only."""

    role: str
    """``leader``, ``candidate``, ``follower``, or ``forming`` before the genesis entry is decided."""
    leader: int
    """Incarnation of the leader that this server is or follows; 0 if it knows none."""
    ballot: Ballot
    """Ballot of that leader. Without a known leader: the ballot that this server has promised."""
    promised: Ballot
    decided_slot: Slot
    applied_slot: Slot
    compacted_slot: Slot
    snapshot_slot: Slot
    """Slot of the newest snapshot on this server's disk; 0 if there is none."""
    leader_age_ms: int
    """Milliseconds since this server heard the leader, or as the leader a quorum; 2**32 - 1 if it has not."""
    election_timeout_ms: int
    """The election timeout that allows for the round trip to the farthest member."""
    farthest_ms: int
    """That round trip. 0 if all members are near."""
    log_bytes: int
    bytes_since_snapshot: int
    """Size of the entries applied since the last snapshot, which are still in memory."""
    sessions: int
    configuration: Configuration | None
    """The latest decided configuration; None while the cluster is forming."""
    reachable: frozenset[int]
    """Incarnations heard within the last election timeout."""
    divergent: frozenset[int]
    """Incarnations whose state differs from a majority's; without a majority, all that differ (comparison.py)."""
    is_held_up: bool
    """Whether slow disks of a majority hold up all changes."""
    disk_full: bool
    """Whether the log of this server waits for disk space. Meanwhile the server neither votes nor leads."""
    file_lost_at: float
    """When a file of the data directory was last found deleted or changed, in seconds since 1970; 0: never."""
    lost_file: str
    repair_error: str
    """Why lost files cannot be written again. Meanwhile the server neither votes nor leads."""
    leader_changes: int
    """Times that this server has seen a new leader."""
    failovers: int
    """The same, without its first leader and without planned transfers."""
    leader_losses: int
    """Times that this server has lost its leader and found it again, without an election in between."""
    read_waits: Histogram
    """Seconds until a read index was confirmed, counted once for all reads of a turn. It keeps counting."""
    syncs: Histogram
    """Seconds that the syncs of the log took. It keeps counting."""
    syncing_s: float
    """Seconds that the sync in progress has taken so far."""
    snapshot_error: str = ""
    """How the state machine failed in the last snapshot; empty if it did not."""
    stand_by_ms: int = 0
    """Milliseconds until this member ceases to stand by, unless its state differs again. 0: it does not."""
    upgrade_is_unsaved: bool = False
    """Whether the cluster version has risen since the newest snapshot."""
    pause_remaining_ms: int = 0
    """Milliseconds until the pause of a service times out. 0 without a pause."""
    conversions_differ: bool = False
    """Whether members have made different states of the same one, so that the new version cannot begin."""
    obstacle: Obstacle | None = None
    """What the upgrade of a service waits for."""
    snapshot_bytes: int = 0
    slow_dump_ms: int = 0
    """For how long a user's code blocked this server in the last snapshot. 0 if that risks no election."""
