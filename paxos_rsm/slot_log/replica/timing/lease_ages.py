"""Checkpoints, by which the store's long leases keep their age when the leader changes.

A checkpoint lists pairs (arming, age). Each says that no long lease with this arming or an earlier one was restarted
within that time, and that none will be. This stays true, so a checkpoint may be lost, repeated or decided late. It is
not part of the state, and only a new leader reads it (docs/internals/protocol.md, "Long leases").
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from struct import Struct
from typing import NamedTuple

from paxos_rsm.machines.internal import COLLIDING_LEASE
from paxos_rsm.util.structs import record

PRECISION = 50
"""Merging samples costs a lease less than 1/PRECISION of its age. It keeps the checkpoints of many leases small."""
PAIR = Struct(">QQ")  # arming, age in milliseconds


@record
class AgeRules:
    """Which leases keep their age, and how often it is logged. Only simulations change the defaults."""

    long_ms: int = 300_000
    """Minimum TTL of a long lease. Lowering it would apply logged ages to leases that were restarted since."""
    checkpoint_ms: int = 30_000
    """Milliseconds between two checkpoints."""

    def is_long(self, timer: int, duration_ms: int) -> bool:
        # Other numbers are negative lease IDs, or timers of objects, which count their armings separately.
        return duration_ms >= self.long_ms and 0 < timer < COLLIDING_LEASE // 2


class _AgeSample(NamedTuple):
    """No long lease with an arming up to ``armed`` is restarted after ``tick``, which may precede this process."""

    armed: int
    tick: int


class LeaseAges:
    """The ages of long leases during one leadership.

    Invariants:

    - The samples ascend. A lease counts from the first sample that covers its arming, so dropping one only delays it.
    - An age grows only with the ticks of this leadership.
    """

    def __init__(self, checkpoint: bytes, now: int, tick_ms: int) -> None:
        """Continues from ``checkpoint`` as if it had been made at the tick ``now``. Ignores a malformed one."""
        self._tick_ms = tick_ms
        pairs = () if len(checkpoint) % PAIR.size else PAIR.iter_unpack(checkpoint)
        self._inherited = [_AgeSample(armed, now - age_ms // tick_ms) for armed, age_ms in pairs]
        """The samples of earlier leaders. They are not merged, so that a lease's remaining time never grows."""
        self._samples = self._inherited

    def began_at(self, armed: int, latest: int) -> int:
        """Returns the tick from which a long lease with this arming counts, at most ``latest``."""
        at = bisect_left(self._inherited, (armed,))
        return min(self._inherited[at].tick, latest) if at < len(self._inherited) else latest

    def sample(self, armings: Iterable[int], now: int) -> None:
        """Samples the armings of all long leases, at least one. The caller must never restart them afterwards.

        Drops the samples from which no lease counts, and merges those of nearly the same age.
        """
        ordered, covered = sorted(armings), 0
        samples: list[_AgeSample] = []
        for sample in [*self._samples, _AgeSample(ordered[-1], now)]:
            if (count := bisect_right(ordered, sample.armed)) > covered:
                covered = count
                if len(samples) > 1 and (sample.tick - samples[-2].tick) * PRECISION < now - sample.tick:
                    samples.pop()
                samples.append(sample)
        self._samples = samples

    def checkpoint(self, now: int) -> bytes:
        """Encodes the samples with their ages at the tick ``now``."""
        return b"".join(PAIR.pack(armed, max(0, now - tick) * self._tick_ms) for armed, tick in self._samples)
