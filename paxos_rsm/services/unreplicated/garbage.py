"""Frees the reference cycles that methods with :func:`not_replicated` leave behind.

Libraries such as httpx keep each response in a cycle. A plain Python program collects its young objects after 700
allocations, but a server waits much longer, so hundreds of finished downloads would stay in memory.

A lower threshold would not help. A collection beside a running method moves that method's response to an older
generation, where it stays even longer. So the member collects only while no such method runs.
"""

import asyncio
import gc

YOUNG_OBJECTS_MAX = 700
"""Allocations after which a plain Python program collects its youngest objects."""
NEVER = 1 << 30
"""A threshold that no count of collections reaches."""


class IdleCollector:
    """Counts the threads of all methods at a member, and collects the young generations when the last one has ended.

    It does nothing until :meth:`enable`, because a server that is embedded in a program must leave collections to it.
    """

    def __init__(self) -> None:
        self._is_enabled = False
        self._threads = 0

    def enable(self) -> None:
        self._is_enabled = True
        # Each of our collections would count toward a full one, which only the server's CycleCollector may begin.
        young, middle, _ = gc.get_threshold()
        gc.set_threshold(young, middle, NEVER)

    def thread_started(self) -> None:
        self._threads += 1

    def thread_ended(self) -> None:
        self._threads -= 1
        if self._is_due():
            asyncio.get_running_loop().call_soon(self._collect_if_due)  # the response leaves first

    def _is_due(self) -> bool:
        return self._is_enabled and self._threads == 0 and gc.get_count()[0] > YOUNG_OBJECTS_MAX

    def _collect_if_due(self) -> None:
        if self._is_due():
            gc.collect(1)
