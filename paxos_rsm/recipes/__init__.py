"""Replicated objects that many programs need, written with ``paxos_rsm.objects``.

Use them directly, or derive a class that sets the type of the content or a limit::

    class Jobs(Queue[str]): ...

    class Printers(Semaphore):
        LIMIT = 3

``paxos-rsm cluster --object jobs=app:Jobs,printers=app:Printers`` serves both beside the key-value store.
Read ``data`` first: it has the simplest classes.
"""

import paxos_rsm.objects  # noqa: F401  # first, because it says what to do if msgspec is missing
from paxos_rsm.recipes.coordination import Barrier, RateLimiter, Schedule, Semaphore
from paxos_rsm.recipes.data import Counter, Map, Ranking, Unique
from paxos_rsm.recipes.queue import Queue, Taken

__all__ = [
    "Barrier",
    "Counter",
    "Map",
    "Queue",
    "Ranking",
    "RateLimiter",
    "Schedule",
    "Semaphore",
    "Taken",
    "Unique",
]
