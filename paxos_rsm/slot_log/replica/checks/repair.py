"""Ends a certain difference between the members of a service or a raw state machine.

The right state is that of a majority, and without one that of the leader. Any other member copies it. If the cause
remains, each copy is soon wrong again. So a member that has differed also *stands by* for a while: it votes, executes
and copies, but answers calls only while it leads. One state then gives all answers.
"""

from math import inf

from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.replica.checks.comparison import Difference, StateVerdict
from paxos_rsm.slot_log.replica.snapshots.transfer import Transfer

STAND_BY_S = 60
"""Seconds for which a member stands by after its latest difference."""
GAP_S = 10
"""Minimum seconds between two copies."""
GAP_BYTES_PER_S = 1 << 20
"""Lengthens that gap for a large state, because each copy costs its source a snapshot."""
YIELD_S = 3
"""Seconds for which an outvoted member tries to hand over. All may have been outvoted, in different slots."""
YIELD_AGAIN_S = 10
"""Seconds without a leadership after which it tries again. Trying every time could pass the leadership in a circle."""
LEADERLESS_TIMEOUTS = 3
"""Election timeouts without a leader after which a member abandons a copy, so that it can be elected itself."""


class Repair:
    """Decides when this member copies a state, from whom, and whether it answers calls.

    Invariants:

    - A leader gives up its state only for that of a majority.
    - A member keeps its own state until the copy is durable, so it can always go on with that.
    - A member that leads for YIELD_S answers calls.
    """

    def __init__(self, node: Node, transfer: Transfer, tick_ms: int) -> None:
        self._node = node
        self._transfer = transfer
        self._tick_ms = tick_ms
        self.is_copying = False
        """Whether this member has stopped applying, to wait for another member's state."""
        self._owes_copy = False
        self._next_copy_at = -inf
        self._had_leader_at = 0.0
        self._lost: Difference | None = None
        """The latest difference that this member has lost."""
        self._stands_by_until = -inf
        self._led_at = -inf
        self._yields_until = -inf

    @property
    def _now(self) -> float:
        return self._node.ticks.now * self._tick_ms / 1000

    @property
    def stand_by_s(self) -> float:
        """Seconds until the stand-by ends, unless the state differs again. 0 without a stand-by."""
        return max(0.0, self._stands_by_until - self._now)

    @property
    def refuses_calls(self) -> bool:
        if self.is_copying:
            return True
        if self._lost is None or not self.stand_by_s:
            return False
        return self._node.leadership is None or self._yields

    @property
    def _yields(self) -> bool:
        """Whether this leader should still try to hand over to a member that has outvoted it."""
        if not self._majority():
            return False
        return self._now < self._yields_until or self._now > self._led_at + YIELD_AGAIN_S

    def _majority(self) -> list[NodeId]:
        """Returns the reachable members that have outvoted this one."""
        if self._lost is None or self._lost.verdict is not StateVerdict.MINORITY:
            return []
        return [each for each in self._lost.others if each in self._node.reachable]

    # ---- differences -----------------------------------------------------------------------------------------

    def judge(self, differences: list[Difference], *, may_recur: bool = True) -> None:
        """Takes the present results of comparisons. A difference that cannot recur needs no stand-by."""
        lost = self._lost_among(differences)
        if lost is None:
            if any(each.verdict is StateVerdict.MAJORITY for each in differences):
                self._owes_copy = False
            return
        if lost != self._lost:
            self._lost = lost
            self._led_at = -inf
        self._owes_copy = True
        if may_recur:
            self._stands_by_until = self._now + STAND_BY_S

    def _lost_among(self, differences: list[Difference]) -> Difference | None:
        for each in differences:
            if each.verdict is StateVerdict.MINORITY:
                return each
        route = self._node.route
        for each in differences:
            if each.verdict is StateVerdict.UNDECIDED and route is not None and route.leader in each.others:
                return each
        return None

    def tick(self) -> None:
        """Begins or continues a copy, or hands over the leadership."""
        node = self._node
        if self._lost is None:
            return
        if node.route is not None:
            self._had_leader_at = self._now
        if self._owes_copy and not self.is_copying:
            self._begin_copy()
        if self.is_copying:
            self._fetch()
        elif self.stand_by_s and node.leadership is not None:
            self._hand_over()

    def _hand_over(self) -> None:
        if self._now > self._led_at + YIELD_AGAIN_S:
            self._yields_until = self._now + YIELD_S
        self._led_at = self._now
        if self._yields:
            for each in self._majority():
                if self._node.hand_over(each) is not None:
                    break

    # ---- the copy --------------------------------------------------------------------------------------------

    def _begin_copy(self) -> None:
        node = self._node
        if node.leadership is not None and not self._majority():
            self._owes_copy = False  # the leader's state is the right one now
            return
        if self._now < self._next_copy_at or node.waits_for_state or self._transfer.fetching:
            return
        if self._source() is not None:
            self.is_copying = True
            self._had_leader_at = self._now
            node.wait_for_state(True)

    def _source(self) -> NodeId | None:
        """Prefers the leader. Two followers that copy from each other would outvote it, and replace its answers."""
        majority, route = self._majority(), self._node.route
        if route is not None and (route.leader in majority or not majority):
            return route.leader
        if majority:
            return majority[self._transfer.begun % len(majority)]
        return None

    def _fetch(self) -> None:
        node = self._node
        leaderless_s_max = LEADERLESS_TIMEOUTS * node.election_ticks * self._tick_ms / 1000
        is_leaderless = self._now - self._had_leader_at > leaderless_s_max
        if is_leaderless:
            self._transfer.interrupt()
        if self._transfer.fetching:
            return
        source = self._source()
        if source is None or is_leaderless:
            self.abandon_copy()
        else:
            self._transfer.want(source, node.released_through)

    def abandon_copy(self) -> None:
        """Goes on with this member's own state, which must still be intact. A later copy may succeed."""
        self.is_copying = False
        self._next_copy_at = self._now + GAP_S
        self._node.wait_for_state(False)

    def copied(self, size: int) -> None:
        """Notes that a snapshot of ``size`` bytes has replaced the state."""
        self.is_copying = self._owes_copy = False
        self._next_copy_at = self._now + max(GAP_S, size / GAP_BYTES_PER_S)
