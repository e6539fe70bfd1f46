"""Makes a stall of the log visible to a service, as a gap between two logged times.

Members put the time into a frame when they send it. While a disk or a quorum stalls, such frames would pile up with
evenly rising times, and the timeouts would expire although no caller got an answer (``scheduling/timeouts.py``). So the
leader keeps them in its queue, and logs the present time ahead of them when the log moves again.
"""

from collections.abc import Sequence

from paxos_rsm.machines.base import CLOCK, Timeout
from paxos_rsm.paxos.leading import LeaderView
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import Batch, Slot, join_frames
from paxos_rsm.slot_log.codec.frames import timeouts_frame
from paxos_rsm.slot_log.replica.timing.notices import Notices
from paxos_rsm.util.structs import mutable

STALL_MS = 500
"""Milliseconds after which a proposed slot that the leader has not applied counts as a stall."""


@mutable
class _Probe:
    """A slot that the leader waits for."""

    leading: LeaderView
    slot: Slot
    since_ms: int
    is_late: bool = False
    delays_work: bool = False
    """Whether a command or a time has arrived since it became late. An idle service must log no time."""


class Stalls:
    """Times one of the leader's slots after the other."""

    def __init__(self, node: Node, notices: Notices) -> None:
        self._node = node
        self._notices = notices
        self._probe: _Probe | None = None

    @property
    def holds_frames(self) -> bool:
        probe, node = self._probe, self._node
        if probe is None or not probe.is_late:
            return False
        return probe.leading is node.leadership and node.released_through < probe.slot

    def tick(self, *, is_serving: bool) -> None:
        node, leading = self._node, self._node.leadership
        self.end_if_over()
        # The other members go on while this one copies a state.
        if leading is None or not is_serving or node.waits_for_state:
            self._probe = None
        elif self._probe is not None:
            self._probe.is_late = self._notices.time_ms() - self._probe.since_ms >= STALL_MS
        elif node.released_through < leading.next_slot - 1:
            self._probe = _Probe(leading, leading.next_slot - 1, self._notices.time_ms())

    def note_frames(self, frames: Sequence[bytes]) -> None:
        """Call this with all frames that enter the leader's queue."""
        probe = self._probe
        if probe is not None and probe.is_late and self._notices.must_precede(frames):
            probe.delays_work = True

    def end_if_over(self) -> None:
        """Call this before the held frames may leave the queue."""
        probe, node = self._probe, self._node
        if probe is None:
            return
        if probe.leading is not node.leadership:
            self._probe = None
        elif node.released_through >= probe.slot:
            self._probe = None
            if probe.delays_work:
                node.propose_first(self._present_time)

    def _present_time(self, _slot: Slot) -> Batch:
        notice = self._notices.with_seed([Timeout(CLOCK, self._notices.time_ms())])
        return Batch(join_frames([timeouts_frame(notice)]))
