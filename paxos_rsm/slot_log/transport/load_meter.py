"""Measures how loaded the link to one peer is. ``paxos/congestion.py`` acts on the result."""

import math
from dataclasses import replace

from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.paxos.messages import BULK_BYTES

SLOW_S = 0.25
"""Seconds in transit above which data is slow."""
GAP_S_MAX = 0.5
"""Maximum seconds between the arrivals of frames that count as continuous."""
SLOW_MEMORY_S = 4.0
"""Seconds for which bulk data, and its slowness, count as recent."""
SLOW_PING_S = 5.0
"""Extra seconds for a PING, which may wait behind slow data and then for the repair of a loss."""
BUFFERED_S = 0.05
"""Seconds of slow data that the kernel may buffer. Polls and renewals cannot overtake that data."""


class LoadMeter:
    """Tells whether bulk data to or from a peer has lately been slow, which suggests a full queue on the path.

    TCP repairs a loss through that queue, and delivers nothing meanwhile. Such a peer may be silent for longer.

    Invariant: only a delay that lasts while frames keep arriving counts. Data also waits for a frozen peer, or
    for one whose link only trickles, and these peers must not gain time.
    """

    def __init__(self) -> None:
        self._bulk_at = self._slow_at = -math.inf
        self._sent_bytes = self._received_bytes = 0
        self._sampled_at = -math.inf
        self._sent_bytes_per_s = 0.0
        """A moving average over about a second."""
        self._message: int | None = None
        self._message_since = 0.0
        self._delayed_at = -math.inf
        """Time of the last arrival during a delay."""

    def sample(
        self, now: float, sent_bytes: int, received_bytes: int, message: int | None, delay_s: float
    ) -> None:
        """Takes the state of both streams at a tick.

        ``sent_bytes`` and ``received_bytes`` are totals. ``message`` identifies the partly received message, if any.
        ``delay_s`` is how long outgoing data has waited, in the queue or for its confirmation.
        """
        if max(sent_bytes - self._sent_bytes, received_bytes - self._received_bytes) > BULK_BYTES:
            self._bulk_at = now
        if message is None or message != self._message:
            self._message, self._message_since = message, now
        is_delayed = max(delay_s, now - self._message_since) > SLOW_S
        if is_delayed and received_bytes > self._received_bytes:
            keeps_arriving = now - self._delayed_at <= GAP_S_MAX
            if keeps_arriving and now - self._bulk_at < SLOW_MEMORY_S:
                self._slow_at = now
            self._delayed_at = now
        self._sent_bytes_per_s *= math.exp(self._sampled_at - now)
        self._sent_bytes_per_s += sent_bytes - self._sent_bytes
        self._sampled_at, self._sent_bytes, self._received_bytes = now, sent_bytes, received_bytes

    def is_slow(self, now: float) -> bool:
        return now - self._slow_at < SLOW_MEMORY_S

    def fit(self, limits: Limits, now: float) -> Limits:
        """Returns the limits of the outgoing connection, adapted if its data is slow."""
        if not self.is_slow(now):
            return limits
        not_sent_bytes = min(limits.not_sent_bytes, BULK_BYTES + int(BUFFERED_S * self._sent_bytes_per_s))
        return replace(
            limits, ping_timeout_s=limits.ping_timeout_s + SLOW_PING_S, not_sent_bytes=not_sent_bytes
        )
