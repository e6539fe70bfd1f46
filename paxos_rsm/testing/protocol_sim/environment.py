"""The environment of a simulation: the event loop, the time in units, random numbers, counters and the trace.

Clients, links and faults count time in whole units. Each purpose has its own stream of random numbers, derived from the
seed. So removing one kind of fault changes little else in a run, which makes it possible to reduce a failing seed.
"""

import hashlib
from collections import Counter
from collections.abc import Callable
from enum import IntEnum, auto
from random import Random
from struct import Struct
from typing import Any

from paxos_rsm.testing.engine.faults import rng_for
from paxos_rsm.testing.engine.loop import START_S, SimulatedLoop
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS, UNIT_S

_RECORD = Struct("<qHHqq").pack


class EventKind(IntEnum):
    """Kinds of events in the trace hash. Delivered messages use higher numbers."""

    TICK = auto()
    WRITTEN = auto()
    CALLED = auto()
    BOOTED = auto()
    DIED = auto()
    FILED = auto()


class SimEnvironment:
    """Runs the event loop round by round, and records what happens. ``trace`` is None unless tracing was requested."""

    def __init__(self, seed: int, traced: bool) -> None:
        self.seed = seed
        self.now = 0
        """Units from the start to the present round of the event loop."""
        self.events = 0
        self.fired: Counter[str] = Counter()
        self.trace: list[str] | None = [] if traced else None
        self.loop = SimulatedLoop(self.rng_for("loop"))
        self.loop.set_exception_handler(self._callback_failed)
        self._is_running = False
        self._error: BaseException | None = None
        self._hash = hashlib.blake2b(digest_size=16)

    def rng_for(self, purpose: str) -> Random:
        return rng_for(self.seed, purpose)

    def schedule(self, delay: int, action: Callable[..., None], *args: Any) -> None:
        """Schedules ``action`` in ``delay`` units, after all actions that are already scheduled for that time."""
        self.loop.at(START_S + (self.now + delay) * UNIT_S, action, *args)

    def step(self) -> None:
        self.loop.advance()
        # The small addend keeps a rounding error from yielding the previous unit.
        self.now = int((self.loop.now - START_S) / UNIT_S + 0.001)
        self.call_in_loop(self.loop.run_round)

    def call_in_loop(self, action: Callable[..., None], *args: Any) -> None:
        """Calls ``action`` with the event loop running. Raises the first error of anything that ran meanwhile."""
        if self._is_running:
            action(*args)
        else:
            self._is_running = True
            try:
                with self.loop.as_running():
                    action(*args)
            finally:
                self._is_running = False
        if self._error is not None:
            error, self._error = self._error, None
            raise error

    def fail(self, error: BaseException) -> None:
        """Ends the run with this error, from code that must not raise."""
        self._error = self._error or error

    def _callback_failed(self, _loop: object, context: dict[str, Any]) -> None:
        # The other reports come from the garbage collector, about tasks of killed processes.
        if "handle" in context:
            self.fail(context["exception"])

    def event(self, kind: int, server: int, a: int = 0, b: int = 0) -> None:
        """Counts an event that has changed a server, and adds it to the trace hash. ``a`` and ``b`` are details."""
        self.events += 1
        self._hash.update(_RECORD(self.now, kind, server, a, b))

    def add_to_hash(self, data: bytes) -> None:
        self._hash.update(data)

    def count(self, name: str) -> None:
        self.fired[name] += 1

    def log(self, line: str) -> None:
        """Adds a line to the trace. If making the line is expensive, check ``trace`` first."""
        if self.trace is not None:
            self.trace.append(f"{self.now / TICK_UNITS:9.3f} {line}")

    @property
    def tick(self) -> int:
        return self.now // TICK_UNITS

    @property
    def trace_hash(self) -> str:
        return self._hash.hexdigest()
