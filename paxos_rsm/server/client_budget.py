"""Derives the memory budget of a server's clients from its settings."""

from paxos_rsm.config import Tuning
from paxos_rsm.net.builtin.memory_budget import MemoryBudget

ANSWERS_BYTES_MIN = 64 << 20
"""Minimum limit for the answers of all clients, however low the limit for one session is."""


def client_budget(tuning: Tuning) -> MemoryBudget:
    """Returns the memory budget for all clients together, derived from the settings for one stream."""
    return MemoryBudget(
        requests_bytes=tuning.pending_bytes_max,
        at_once_bytes=tuning.large_requests_bytes,
        answers_bytes=max(8 * tuning.results_bytes_max, ANSWERS_BYTES_MIN),
        events_bytes=32 * tuning.watch_stream_bytes_max,
    )
