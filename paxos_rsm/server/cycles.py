"""Frees the reference cycles that a user's state machine has dropped. The store and objects make none."""

import asyncio
import gc
import logging
import sys
import time

from paxos_rsm.core.replica.api import ReplicaHandle

log = logging.getLogger(__name__)

CHECK_S = 0.5
SMALL_BLOCKS = 3_000_000
"""Allocations up to which a full collection is shorter than the election timeout."""
STATE_GROWTH = 1.5
"""Growth of the snapshots that explains a doubled heap."""
GARBAGE_SHARE = 0.1
"""Share of the allocations that a collection must free to show that the machine makes cycles."""
WARN_MS = 100
LONG_COLLECTION = (
    "freeing reference cycles has blocked this server. In the state, let children point to their parents with weakref, "
    "or by a key (docs/build/large-states.md#reference-cycles)"
)


class CycleCollector:
    """Runs a full collection when the number of allocations has doubled.

    A collection blocks the server, for a time in proportion to its heap. So a large heap also needs a sign of garbage:
    the last collection has found some, or the heap has doubled while the snapshots have not grown.
    """

    def __init__(self, replica: ReplicaHandle) -> None:
        """Collects at once, before the server reports that it is ready."""
        self._replica, status = replica, replica.status()
        self._slot, self._makes_cycles = status.snapshot_slot, False
        self._blocks, self._state_bytes = 0, status.snapshot_bytes
        """The allocations that count as in use, and the size of the newest snapshot when they were counted."""
        self._collect()

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_S)
            self.check()

    def check(self) -> None:
        blocks, status = sys.getallocatedblocks(), self._replica.status()
        has_new_snapshot, self._slot = status.snapshot_slot != self._slot, status.snapshot_slot
        is_in_doubt = blocks > SMALL_BLOCKS and not self._makes_cycles
        if blocks <= 2 * self._blocks or (is_in_doubt and not has_new_snapshot):
            return
        has_grown = status.snapshot_bytes > STATE_GROWTH * self._state_bytes
        self._blocks, self._state_bytes = blocks, status.snapshot_bytes
        if is_in_doubt and has_grown:
            return
        began_at = time.monotonic()
        self._collect()
        if (ms := round(1000 * (time.monotonic() - began_at))) > WARN_MS and self._makes_cycles:
            log.warning(LONG_COLLECTION, extra={"ms": ms})

    def _collect(self) -> None:
        """Frees all cycles, and hides what remains from Python's own collections."""
        before = sys.getallocatedblocks()
        gc.unfreeze()
        gc.collect()
        gc.freeze()
        self._blocks = sys.getallocatedblocks()
        self._makes_cycles = self._blocks < (1 - GARBAGE_SHARE) * before
