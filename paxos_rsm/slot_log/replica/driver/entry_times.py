"""Records when this server wrote, synced and applied the latest entries, to explain slow requests.

A turn records three times, however many commands it has. A follower writes an entry when it receives it from the
leader. All times are in seconds, by the clock of the event loop.
"""

from collections import deque
from typing import TypeAlias

from paxos_rsm.paxos.types import Slot
from paxos_rsm.util.structs import record

Parts: TypeAlias = dict[str, float]
"""Seconds that each part of a request took, in order."""

KEPT = 256
"""Number of writes and syncs to keep. Only entries that are not applied yet need them."""


@record
class _BatchTime:
    at: float
    batch: int
    max_slot: Slot = 0


class EntryTimes:
    """The times of recent writes and syncs, which split a slow request's latency into queue, disk and quorum."""

    def __init__(self) -> None:
        self._written: deque[_BatchTime] = deque(maxlen=KEPT)
        self._durable: deque[_BatchTime] = deque(maxlen=KEPT)
        self.applied_at = 0.0
        """Start of the latest turn that applied entries or served reads."""
        self.is_applying = False
        """Whether that turn is still in progress. Requests that end now waited for it."""

    def written(self, at: float, batch: int, max_slot: Slot) -> None:
        """Records that a batch was given to the disk. The log then has entries up to ``max_slot``."""
        self._written.append(_BatchTime(at, batch, max_slot))

    def durable(self, at: float, batch: int) -> None:
        """Records that all batches up to this one are durable."""
        self._durable.append(_BatchTime(at, batch))

    def begin_applying(self, at: float) -> None:
        """Records that a turn starts to apply entries or serve reads at the time ``at``."""
        self.applied_at, self.is_applying = at, True

    def end_applying(self) -> None:
        self.is_applying = False

    def parts(self, slot: Slot, began_at: float, until: float, *, is_decided: bool) -> Parts:
        """Returns the seconds that a request spent in each stage between ``began_at`` and ``until``.

        Its entry is in ``slot``. ``queue`` lasts until this server had the entry and gave it to its disk. ``disk``
        lasts until the entry was durable here, and is 0 if the others decided it earlier. ``quorum`` lasts until this
        server knew that the entry was decided.
        """
        writes_with_slot = ((each.at, each.batch) for each in self._written if each.max_slot >= slot)
        written_at, batch = next(writes_with_slot, (until, 0))  # batch 0: no write is known
        written_at = min(max(written_at, began_at), until)
        durable_at = next((each.at for each in self._durable if each.batch >= batch > 0), None)
        if durable_at is None or durable_at > until:
            durable_at = written_at if is_decided else until
        durable_at = max(durable_at, written_at)
        return {"queue": written_at - began_at, "disk": durable_at - written_at, "quorum": until - durable_at}
