"""The order of the effects in a turn of a replica, and the work of its ticks. It needs no event loop."""

import logging
import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Protocol

from paxos_rsm.core.datadir.directory import DataDirectory
from paxos_rsm.core.paxos.membership import Configuration, Member
from paxos_rsm.core.paxos.messages import Message
from paxos_rsm.core.paxos.ready import Write
from paxos_rsm.core.paxos.types import NodeId
from paxos_rsm.core.replica.comparison import Difference, StateVerdict
from paxos_rsm.core.replica.forming import InitialCluster
from paxos_rsm.core.replica.notices import Notices
from paxos_rsm.core.replica.replica import TICKS_AT_ONCE_MAX, Effects, Replica
from paxos_rsm.core.replica.snapshot_keeper import SnapshotHost, SnapshotKeeper
from paxos_rsm.core.replica.surroundings import Clock, Peers
from paxos_rsm.core.transport.handshake import Hello, how_to_replace
from paxos_rsm.errors import MachineFailed, RefusedByCluster
from paxos_rsm.util.structs import mutable

log = logging.getLogger(__name__)

REBUILDS_MAX = 3
"""Times that a server may replace a wrong state. More often means a permanent fault, not a random one."""
REPLAY_SLOTS = 256
"""Slots that are replayed at a time."""

NOTHING = Effects()
"""Applied to serve reads without a turn."""


class MemberHost(SnapshotHost, Protocol):
    """What the turns need from the ``ReplicaLoop`` (loop.py)."""

    def ask_turn(self) -> None:
        """Lets a turn follow soon, because there is something to send."""

    def wake_at(self, at: float) -> None:
        """Sets the one timer. When it fires, the host calls :meth:`Turns.wake` and takes a turn."""

    def write(self, batch: int, writes: Sequence[Write], sync: bool) -> None:
        """Appends to the log. :meth:`Turns.durable` follows."""

    def apply(self, effects: Effects) -> None:
        """Calls :meth:`Replica.apply`."""

    def differs(self, difference: Difference) -> None:
        """Reports that the states of servers differ, or no longer differ."""


@mutable
class Turns:
    """The driver of a replica."""

    replica: Replica
    snapshots: SnapshotKeeper
    peers: Peers
    clock: Clock
    host: MemberHost
    initial: InitialCluster
    directory: DataDirectory
    notices: Notices
    confirm_delay: float
    """Time after which the leader asks all members to confirm a read, if those that were asked have not answered.

    It may take twice as long, because one timer serves all polls that begin meanwhile.
    """
    ticked_at: float
    """Time of the last tick whose work is done."""
    now: float = 0
    """Time of the last input."""
    passed_ticks: int = 0
    """Ticks that have passed since ``ticked_at``. The node knows the time, but their work is not done yet."""
    idle_ticks: int = 1
    """Ticks that the timer waits for: nothing is due before the last of them."""
    unconfirmed: int = 0
    """A poll for reads that only some members were asked to confirm (``Reads.unconfirmed``)."""
    polls_all_at: float = math.inf
    """When all members are asked to confirm ``unconfirmed``, if it is still in progress."""
    timer_at: float = 0
    """Time to which the timer is set; 0 once it has fired."""
    configuration: Configuration | None = None
    rebuilds: int = 0
    """Times that the state of this server was found to be wrong."""
    held_batch: int = 0
    """The last durable batch whose messages wait until a lost state is on disk again; 0: none."""

    def start(self) -> Iterator[None]:
        """Replays the log after the restored snapshot. Yields between two steps, so that the host can do other work."""
        self.snapshots.resume()
        effects = self.replica.turn(self.clock.read_us())
        decided, effects.decided = effects.decided, []
        for first in range(0, len(decided), REPLAY_SLOTS):
            self.host.apply(Effects(decided=decided[first : first + REPLAY_SLOTS]))
            yield
        self.perform(effects)
        self.ticked_at = self.clock.now()
        self.look_at_configuration()
        self._form(self.initial.complete())  # if this server is the only initial member

    def hello(self) -> Hello:
        """Returns what this server says about itself to a peer."""
        formed = self.replica.node.configuration is not None
        identity = self.directory.identity
        return Hello(
            self.initial.cluster_id,
            self.initial.me,
            identity.boot_count,
            self.replica.durable_promise,
            formed,
            process=identity.lives[-1].process,
            joining=identity.joined and not formed,
            restored_from=identity.restored_from,
            machine_versions=self.notices.versions,
            machine_forms=self.notices.forms,
            lives=identity.lives,
            durable_record=self.directory.log.durable_record,
        )

    def catch_up(self) -> bool:
        """Tells the node the current time, before an input. Returns whether a tick has passed.

        After a pause only a few ticks pass, but at least those that the timer waited for: a heartbeat may be due.
        """
        self.now = now = self.clock.now()
        # The timer may be early by the resolution of the clock.
        due = int((now - self.ticked_at) / self.clock.tick + 0.01)
        if due <= self.passed_ticks:
            return False
        # Fewer than an election time-out: after a pause, the leader's heartbeats are still unread in the sockets.
        late_ticks_max = min(TICKS_AT_ONCE_MAX, self.replica.node.settings.election_ticks // 2)
        if due >= self.idle_ticks + late_ticks_max:
            due = max(self.idle_ticks, late_ticks_max, self.passed_ticks)
            self.ticked_at = now - due * self.clock.tick
        self.passed_ticks = due
        self.replica.node.pass_ticks(due)
        return True

    def _tick(self) -> None:
        """Does the work of the ticks that have passed."""
        ticks, self.passed_ticks = self.passed_ticks, 0
        self.ticked_at += ticks * self.clock.tick
        replica = self.replica
        distances_ms = self.peers.distances_ms()
        if distances_ms or replica.node.distances.farthest_ticks:
            self._fit_time_outs(distances_ms)
        replica.tick(ticks)
        if replica.node.removed:
            raise RefusedByCluster(
                "this server was removed from the cluster, which no longer accepts its data directory. After "
                "`paxos-rsm member replace`, just start it again. Otherwise add it as a new member and start it with "
                "an empty data directory"
            )
        self._tell_differences()
        for member in self.peers.arrived():
            replica.node.reconfiguration.joined(member)
        self.snapshots.tick()

    def _fit_time_outs(self, distances_ms: Mapping[NodeId, int]) -> None:
        node, tick_ms = self.replica.node, self.replica.settings.tick_ms
        before = node.distances.election_ticks
        node.distances.update({peer: math.ceil(ms / tick_ms) for peer, ms in distances_ms.items()})
        if before == node.settings.election_ticks < node.distances.election_ticks:
            log.info(
                "round trips to a member take up to %d ms, so its election time-out is %d ms, above --election-timeout",
                max(distances_ms.values()),
                node.distances.election_ticks * tick_ms,
            )

    def wake(self) -> None:
        """The timer has fired. It is set again by the next turn, even if the clock is slightly behind the timer."""
        self.timer_at = 0

    def take(self) -> Effects:
        """Takes a turn. Raises RefusedByCluster after a removal, and MachineFailed if the state is wrong repeatedly."""
        replica, node, ticks = self.replica, self.replica.node, self.passed_ticks
        if ticks >= self.idle_ticks:
            self._tick()
        if self.held_batch and not self.snapshots.saving:
            replica.durable(self.held_batch)
            self.held_batch = 0
        reads = node.reads
        if self.now >= self.polls_all_at:
            self.polls_all_at = math.inf
            if reads.unconfirmed == self.unconfirmed:
                node.poll_all()
        effects = replica.turn(self.clock.read_us() if node.acceptor.holds.need_clock else None)
        # The others come first, so that they work at the same time. A client that has its answer, and then reads at
        # another server, usually finds its write there.
        self.perform(effects)
        if effects.decided or replica.granted:
            self.host.apply(effects)
        if effects.decided:
            self.look_at_configuration()
        # Nothing was due in these ticks, so their work comes last. After a vote it waits for the next turn or the
        # timer, because the storage thread needs the interpreter lock now.
        if self.passed_ticks and not effects.sync:
            self._tick()
        next_tick = self.passed_ticks + 1
        if ticks and not self.passed_ticks:
            self.idle_ticks = replica.idle_ticks
        elif self.idle_ticks > next_tick and replica.idle_ticks == 1:
            self.idle_ticks = next_tick
        if reads.polls and self.polls_all_at == math.inf and reads.unconfirmed:
            self.unconfirmed = reads.unconfirmed
            self.polls_all_at = self.now + self.confirm_delay
        due = min(self.ticked_at + self.idle_ticks * self.clock.tick, self.polls_all_at)
        if due != self.timer_at:
            self.timer_at = due
            self.host.wake_at(due)
        return effects

    def _tell_differences(self) -> None:
        found, self.replica.differences = self.replica.differences, []
        for each in found:
            self.host.differs(each)
            self.rebuilds += each.verdict is StateVerdict.MINORITY
            if self.rebuilds > REBUILDS_MAX:
                raise MachineFailed(
                    f"the state of this server has gone wrong {self.rebuilds} times since the start. Its memory or "
                    "processor may be faulty, or it runs another version of the state machine than the other members. "
                    "Run the member on another machine, or remove it from the cluster"
                )

    def perform(self, effects: Effects) -> None:
        """Sends messages, writes to the log, and works on snapshots."""
        if effects.messages:
            self.peers.send(effects.messages)
        if effects.batch:
            self.host.write(effects.batch, effects.writes, effects.sync)
        if effects.snapshot_tasks:
            self.snapshots.perform(effects.snapshot_tasks)

    def receive(self, sender: NodeId, messages: Sequence[Message]) -> bool:
        """Handles messages from a peer. Answers at once if that needs no turn. See :meth:`Replica.receive`."""
        return self._answer(self.replica.receive(sender, messages))

    def durable(self, batch: int) -> bool:
        """Sends the messages that waited for the log at once. See :meth:`Replica.durable`."""
        if self.snapshots.saving:
            self.held_batch = batch
            return False
        return self._answer(self.replica.durable(batch))

    def repaired(self) -> None:
        """Lost files of the data directory are durable again. Comes before any later call of :meth:`durable`."""
        self.snapshots.look_after_loss(has_initial_state=bool(self.directory.identity.restored_from))

    def _answer(self, needs_turn: bool) -> bool:
        replica = self.replica
        if replica.granted and not needs_turn:
            self.host.apply(NOTHING)
            needs_turn = replica.needs_turn  # for what the callers of the reads do next
        if replica.released:
            self.peers.send(replica.take_released())
        return needs_turn

    def peer_up(self, member: Member) -> None:
        """A peer is connected, and both sides have identified themselves."""
        self._form(self.initial.meet(member))
        self.replica.peer_up(member.incarnation)

    def _form(self, forming: Configuration | None) -> None:
        if forming is not None:
            self.replica.node.set_genesis(forming)

    def look_at_configuration(self) -> None:
        """Gives the network the members if they are new or have changed."""
        node = self.replica.node
        configuration = node.configuration
        if configuration is None or configuration is self.configuration:
            return
        is_first, self.configuration = self.configuration is None, configuration
        log.info("the members are %s", ", ".join(map(_shown, configuration.members)))
        self.peers.form(configuration)
        if (
            is_first
            and self.initial.is_founder
            and node.me not in configuration.everybody | {*configuration.removed}
        ):
            raise RefusedByCluster(
                "the cluster was formed with another incarnation of this member, from another data directory. "
                f"{how_to_replace(self.initial.me)}"
            )


def _shown(member: Member) -> str:
    what = f"{member.name} ({member.peer_url})" if member.incarnation else f"a new member ({member.peer_url})"
    return f"{what}, a learner" if member.learner and member.incarnation else what
