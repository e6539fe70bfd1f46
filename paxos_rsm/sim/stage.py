"""The shared parts of a simulation: the clock, the queue of future actions, random numbers, and the record.

Time is a whole number of units. Each purpose has its own stream of random numbers, derived from the seed. So removing
one kind of fault changes little else in a run, which makes it possible to reduce a failing seed.
"""

import hashlib
from collections import Counter
from collections.abc import Callable
from heapq import heappop, heappush
from random import Random
from struct import Struct
from typing import Any

from paxos_rsm.sim.faults import chance
from paxos_rsm.sim.scenario import TICK_UNITS

_RECORD = Struct("<qHHqq").pack


class Stage:
    """Runs scheduled actions in order, and records what happens. ``trace`` is None unless tracing was requested."""

    def __init__(self, seed: int, traced: bool) -> None:
        self.seed = seed
        self.now = 0
        self.events = 0
        self.fired: Counter[str] = Counter()
        self.trace: list[str] | None = [] if traced else None
        self._queue: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._scheduled = 0
        self._hash = hashlib.blake2b(digest_size=16)

    def chance(self, purpose: str) -> Random:
        return chance(self.seed, purpose)

    def schedule(self, delay: int, action: Callable[..., None], *args: Any) -> None:
        """Schedules ``action`` in ``delay`` units, after all actions that are already scheduled for that time."""
        self._scheduled += 1
        heappush(self._queue, (self.now + delay, self._scheduled, action, args))

    def next(self) -> None:
        self.now, _, action, args = heappop(self._queue)
        action(*args)

    def event(self, kind: int, server: int, a: int = 0, b: int = 0) -> None:
        """Records an event that has changed a server."""
        self.events += 1
        self._hash.update(_RECORD(self.now, kind, server, a, b))

    def mix(self, data: bytes) -> None:
        """Adds ``data`` to the hash of the record."""
        self._hash.update(data)

    def fire(self, fault: str) -> None:
        self.fired[fault] += 1

    def tell(self, line: str) -> None:
        """Adds a line to the trace. If making the line is expensive, check ``trace`` first."""
        if self.trace is not None:
            self.trace.append(f"{self.now / TICK_UNITS:9.3f} {line}")

    @property
    def tick(self) -> int:
        return self.now // TICK_UNITS

    @property
    def trace_hash(self) -> str:
        """Hash of everything recorded so far."""
        return self._hash.hexdigest()
