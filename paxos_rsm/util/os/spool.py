"""Output that may block, such as a pipe that is not read, a stopped terminal or a hung disk. A thread writes it.

The caller waits for each write while the output is fast, so a line is not lost if the process is killed just after it.
If the output is slow, writes queue up. The oldest are then dropped, because the last lines say why a process ended.
"""

import contextlib
import os
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Generic, NamedTuple, TypeVar

T = TypeVar("T")

QUEUED_BYTES_MAX = 512 << 10
"""Maximum bytes that wait for an output."""
BATCH_BYTES = 64 << 10
"""Queued bytes that the thread writes at once. While the caller computes, the thread runs only every 5 ms."""
WAIT_S_MAX = 0.05
"""Maximum seconds that a caller waits for one write."""
WAIT_SHARE = 0.05
"""Maximum fraction of the time that callers wait for an output."""


class _Write(NamedTuple, Generic[T]):
    item: T
    lines: int
    size: int


class Spool(Generic[T]):
    """Writes items to one output in order, in a thread that starts with the first write."""

    def __init__(self, write: Callable[[list[T]], object], report: Callable[[int], object]) -> None:
        """``write`` writes items. If it raises an exception, their lines count as dropped.

        ``report`` writes how many lines were dropped. The thread calls it where they are missing.
        """
        self._write = write
        self._report = report
        self._changed = threading.Condition()
        self._queue: deque[_Write[T]] = deque()
        self._queued_bytes = 0
        self._dropped = 0
        """Number of lines that are missing and not yet reported."""
        self._is_writing = False
        self._pid = os.getpid()
        self._has_thread = False
        self._is_closed = False
        self._credit_s = WAIT_S_MAX
        """Seconds that callers may still wait, as of ``_credit_at``."""
        self._credit_at = time.monotonic()

    def add(self, item: T, lines: int, size: int) -> None:
        """Queues an item of ``lines`` lines and ``size`` bytes. Waits briefly for the write, within ``WAIT_SHARE``."""
        if self._pid != os.getpid():  # a forked child lacks the thread
            self._write([item])
            return
        with self._changed:
            was_idle = self._is_idle()
            self._queue.append(_Write(item, lines, size))
            self._queued_bytes += size
            self.shorten(QUEUED_BYTES_MAX)
            self._wake()
            if was_idle:
                began = time.monotonic()
                credit_s = min(WAIT_S_MAX, self._credit_s + (began - self._credit_at) * WAIT_SHARE)
                self.wait(credit_s)
                self._credit_at = time.monotonic()
                self._credit_s = max(0.0, credit_s - (self._credit_at - began))

    def shorten(self, size: int) -> None:
        """Drops the oldest writes until ``size`` bytes are left. The last write stays."""
        with self._changed:
            while self._queued_bytes > size and len(self._queue) > 1:
                self._dropped += self._take().lines

    def wait(self, timeout_s: float) -> bool:
        """Waits until everything is written. Returns False if that takes longer than ``timeout_s``."""
        with self._changed:
            return self._changed.wait_for(self._is_idle, timeout_s)

    def close(self) -> None:
        """Lets the thread end whenever everything is written. Does not wait."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()

    def _is_idle(self) -> bool:
        return not self._queue and not self._is_writing

    def _take(self) -> _Write[T]:
        write = self._queue.popleft()
        self._queued_bytes -= write.size
        return write

    def _take_batch(self) -> list[_Write[T]]:
        remaining_bytes = self._queued_bytes - BATCH_BYTES
        batch = [self._take()]
        while self._queue and self._queued_bytes > remaining_bytes:
            batch.append(self._take())
        return batch

    def _wake(self) -> None:
        """Wakes the writer thread, or starts it. If no thread can start, writes the oldest item directly."""
        self._changed.notify_all()
        if not self._has_thread:
            self._has_thread = True
            try:
                threading.Thread(target=self._run, name="output", daemon=True).start()
            except RuntimeError:
                # No memory is left, or Python is ending. This line may be the one that says so.
                self._has_thread = False
                with contextlib.suppress(OSError):
                    self._write([self._take().item])

    def _run(self) -> None:
        """Writes batches until the spool is closed and empty. Reports dropped lines before the next batch."""
        while True:
            with self._changed:
                self._is_writing = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._queue or self._is_closed)
                if not self._queue:
                    self._has_thread = False
                    return
                batch, missing = self._take_batch(), self._dropped
                self._is_writing, self._dropped = True, 0
            try:
                if missing:
                    self._report(missing)
                    missing = 0
                self._write([each.item for each in batch])
            except Exception:  # there is no other place to report it
                with self._changed:
                    self._dropped += missing + sum(each.lines for each in batch)
