"""Lets a test's own ``time_machine.travel`` decide the time of commands, without making the instances differ."""

import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from paxos_rsm.services.machine.sources import run_step

CLOCK_IS_MOCKED = (
    "the test has mocked the clock, so commands get the mock's time instead of the logged one. If that time moves, as "
    "with freezegun's tick=True, stop it, or use ServiceTester(..., time_ms=...) and advance()"
)
PROBE_US = 1_000_000


def is_clock_mocked() -> bool:
    return run_step((0, b"", PROBE_US), time.time) != PROBE_US / 1e6


def travelled_time() -> float | None:
    """Returns the time of the test's travel, in seconds since 1970. None unless it travels."""
    time_machine = sys.modules.get("time_machine")
    if time_machine is not None and time_machine.escape_hatch.is_travelling() and is_clock_mocked():
        return time.time_ns() / 1e9
    return None


@contextmanager
def standing_at(seconds: float | None) -> Iterator[None]:
    """A travel ticks by default, so each instance would read another time. With None, it does nothing."""
    with ExitStack() as stack:
        if seconds is not None:
            with suppress(RuntimeError):  # freezegun is active, and has replaced the clocks
                stack.enter_context(sys.modules["time_machine"].travel(seconds, tick=False))
        yield
