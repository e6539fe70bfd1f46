"""Limits the pause of an upgrade, so that a forgotten member with other code cannot stop a service."""

from paxos_rsm.machines.upgrade import MemberCode, Members
from paxos_rsm.paxos.types import NodeId


class PauseClock:
    """Sums the time for which the service has been paused. Every member has one, because it may become the leader.

    Invariant: the sum restarts only when a new member connects with other code than it last had. If a mere
    reconnection restarted it, a member that keeps crashing would pause the service forever.
    """

    def __init__(self, timeout_ms: int) -> None:
        self._timeout_ms = timeout_ms
        self._paused_ms = 0
        self._last_codes: dict[NodeId, MemberCode] = {}

    @property
    def remaining_ms(self) -> int:
        return max(0, self._timeout_ms - self._paused_ms)

    def add(self, paused_ms: int) -> None:
        self._paused_ms += paused_ms

    def note_members(self, members: Members) -> None:
        for node, code in members.codes.items():
            if self._last_codes.get(node) != code and node in members.new:
                self._paused_ms = 0
            self._last_codes[node] = code
