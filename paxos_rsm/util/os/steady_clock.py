"""A clock that is never set and continues while the machine sleeps. Whatever relies on a lease measures time with it.

``time.monotonic``, the clock of event loops, stops during sleep on Linux and macOS. On Windows it continues.
"""

import sys
import time

_NAME = "CLOCK_MONOTONIC_RAW" if sys.platform == "darwin" else "CLOCK_BOOTTIME"
"""On macOS, this is ``mach_continuous_time``."""
_CLOCK: int | None = getattr(time, _NAME, None)

HAS_STEADY_CLOCK = _CLOCK is not None or sys.platform == "win32"
"""Whether this platform has such a clock. Otherwise, :func:`steady_s` may stop during sleep."""


def steady_s() -> float:
    """Returns the seconds since some moment in the past."""
    if sys.platform != "win32" and _CLOCK is not None:
        return time.clock_gettime(_CLOCK)
    return time.monotonic()
