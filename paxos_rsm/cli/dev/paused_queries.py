"""Keeps a breakpoint in a query from stopping again for each copy of that query.

A client sends a query again while the server is silent. So after a query has taken long, its copies get the same result
for a short time, without running.
"""

import time
from collections.abc import Callable

from paxos_rsm.util.structs import record

PAUSE_S = 0.5
"""Seconds after which a query counts as paused."""
REPEAT_S = 2.0
"""Seconds for which the copies of a paused query get its result."""


@record
class _KeptResult:
    result: bytes
    until_s: float


class PausedQueries:
    """The results of paused queries, by their requests. The owner must clear them before the state changes."""

    def __init__(self) -> None:
        self._kept: dict[bytes, _KeptResult] = {}

    def answer(self, request: bytes, run_query: Callable[[bytes], bytes]) -> bytes:
        """Returns the kept result of a query if there is one, and otherwise runs the query."""
        began_s = time.monotonic()
        kept = self._kept.get(request)
        if kept is not None and began_s <= kept.until_s:
            return kept.result
        result = run_query(request)
        ended_s = time.monotonic()
        if ended_s - began_s > PAUSE_S:
            self._kept[request] = _KeptResult(result, until_s=ended_s + REPEAT_S)
        return result

    def clear(self) -> None:
        self._kept.clear()
