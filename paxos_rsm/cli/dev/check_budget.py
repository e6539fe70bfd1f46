"""Limits the time that ``paxos-rsm dev`` spends on its checks, so that it stays usable under load."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

SHARE = 0.1
"""The share of the elapsed time that the checks may take."""
SAVED_S_MAX = 1.0
"""Maximum seconds of checks that can be saved up while there are few calls."""


class CheckBudget:
    """A token bucket of time. A check that has begun always finishes, so the budget can be overdrawn."""

    def __init__(self) -> None:
        self._balanced_at_s = 0.0
        """The time at which the balance is zero. It lies in the future while the budget is overdrawn."""

    @property
    def is_overdrawn(self) -> bool:
        return self._balanced_at_s > time.monotonic()

    @contextmanager
    def charging(self) -> Iterator[None]:
        """Charges the duration of the block to the budget."""
        began_s = time.monotonic()
        yield
        took_s = time.monotonic() - began_s
        earning_since_s = max(self._balanced_at_s, began_s - SAVED_S_MAX / SHARE)
        self._balanced_at_s = earning_since_s + took_s / SHARE
