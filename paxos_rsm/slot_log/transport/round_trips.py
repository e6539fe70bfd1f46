"""Estimates the round-trip time to a peer from the latest samples of one connection (ADR 24)."""

import math
from collections import deque

SAMPLES = 10
"""Number of round trips that count."""
MEASURE_S = 1.0
"""Seconds between two measurements."""
NEAR_S = 0.01
"""Seconds of a round trip below which a peer is near, so that the timeouts stay as they are set."""
BUSY_S = 0.1
"""Like ``NEAR_S``, for a peer that was near earlier on this connection. Busy servers cause shorter delays."""
RTT_MS_MAX = 2_000
"""Maximum milliseconds of a round trip that the timeouts follow."""


class RoundTrips:
    def __init__(self) -> None:
        self._samples_s: deque[float] = deque(maxlen=SAMPLES)
        self._far_from_s = NEAR_S

    def add(self, seconds: float) -> None:
        self._samples_s.append(seconds)
        if seconds < NEAR_S:
            self._far_from_s = BUSY_S

    @property
    def least_s(self) -> float:
        """Seconds of the quickest round trip, which has waited least in queues. 0 before the first."""
        return min(self._samples_s, default=0.0)

    @property
    def rtt_ms(self) -> int:
        """Milliseconds that timeouts allow for a round trip. 0 for a near peer.

        This is the slowest round trip, but at most twice the quickest. So a server that pauses does not seem distant.
        """
        least_s = self.least_s
        if least_s < self._far_from_s:
            return 0
        return min(math.ceil(1000 * min(max(self._samples_s), 2 * least_s)), RTT_MS_MAX)

    @property
    def pause_s(self) -> float:
        """Seconds until the next measurement. Shorter at first, because servers that have just started are busy."""
        return MEASURE_S * len(self._samples_s) / SAMPLES
