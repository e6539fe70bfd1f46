"""Writes the history and the events of a run to disk as they happen.

Both files have JSON lines with times in milliseconds since the start of the run. ``history.jsonl`` has completed
operations in the format of ``checker/history.py``. ``events.jsonl`` has faults and changes of roles: ``{"t": 3012.5,
"event": "fault-begin", ...}``.
"""

import json
import time
from array import array
from collections import Counter, defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any, Self

from paxos_rsm.checker.history import Operation, operation_to_json

READS = ("get", "range")
"""Operations that do not write."""


class RunRecorder:
    """Must only be used in the thread of the clients' event loop."""

    def __init__(self, directory: Path, clock: Callable[[], float] | None = None) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.history_path = directory / "history.jsonl"
        self.events_path = directory / "events.jsonl"
        self._history: IO[str] = self.history_path.open("w", encoding="utf-8")
        self._events: IO[str] = self.events_path.open("w", encoding="utf-8")
        self._clock = clock or time.monotonic
        self._started = self._clock()
        self.acknowledged_ms = array("d")
        """Time of each acknowledged write, in order."""
        self.latencies_ms: defaultdict[str, array[float]] = defaultdict(lambda: array("d"))
        """Latencies of successful operations, by operation."""
        self.statuses: Counter[str] = Counter()
        self.errors: Counter[str] = Counter()
        """Number of errors, by the name of the exception."""

    def now_ms(self) -> float:
        return round((self._clock() - self._started) * 1e3, 3)

    def operation(self, ended: Operation) -> None:
        """Records an operation that ends now. Its return time is set, unless its outcome is unknown."""
        now = self.now_ms()
        if ended.status != "unknown":
            ended.return_ = now
        self._history.write(json.dumps(operation_to_json(ended), separators=(",", ":")) + "\n")
        self.statuses[ended.status] += 1
        if ended.status == "ok":
            self.latencies_ms[ended.op].append(now - ended.call)
            if ended.op not in READS:
                self.acknowledged_ms.append(now)

    def event(self, event: str, *, at_ms: float | None = None, **details: Any) -> float:
        """Records an event, now or at ``at_ms``. Returns the time."""
        at = self.now_ms() if at_ms is None else at_ms
        entry = {"t": at, "event": event, **details}
        self._events.write(json.dumps(entry, separators=(",", ":")) + "\n")
        self._events.flush()
        return at

    def flush(self) -> None:
        self._history.flush()

    def close(self) -> None:
        self._history.close()
        self._events.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()
