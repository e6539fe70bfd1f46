"""Collects the cyclic garbage of queries, which run in the server's process.

A full collection pauses a server in proportion to its data, so it practically never runs one. While a query runs, only
the youngest generation is therefore collected. Its survivors stay in the middle generation until the query has ended.
"""

import gc

PYTHON_THRESHOLDS = 700, 10, 10
"""The thresholds of the garbage collector in an ordinary program."""
NEVER = 1 << 30


class YoungCollections:
    """A context in which no object reaches the oldest generation."""

    def __enter__(self) -> None:
        self._thresholds = gc.get_threshold()
        gc.set_threshold(PYTHON_THRESHOLDS[0], NEVER, NEVER)

    def __exit__(self, *_: object) -> None:
        gc.set_threshold(*self._thresholds)
        if gc.get_count()[1] > PYTHON_THRESHOLDS[1]:
            gc.collect(1)
