"""Reads and writes snapshot files on a thread, and serializes the state on the event loop in short steps."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from time import thread_time
from typing import Any

from paxos_rsm.slot_log.replica.driver.snapshot_keeper import Done, Work
from paxos_rsm.util.os.threads import in_thread

SLICE_S = 0.005
"""Seconds of serializing at a time. A client's command is delayed by about as much at most."""
PIECE_BYTES = 4 << 20
"""Approximate maximum bytes of a piece. With only a time limit, a fast processor would build very large pieces.

Smaller pieces would slow down the snapshots of a busy server, which keeps its log in memory meanwhile.
"""


class SnapshotThread:
    """Runs the snapshot keeper's file operations on one thread, so that they never block the event loop.

    Their callbacks run on the event loop, and never after :meth:`close`. ``fail`` gets any error that they raise.
    """

    def __init__(self, ask_turn: Callable[[], None], fail: Callable[[BaseException], None]) -> None:
        self._ask_turn = ask_turn
        self._fail = fail
        self._loop = asyncio.get_running_loop()
        self._thread = ThreadPoolExecutor(1, "snapshots")
        self._serializing_s = 0.0
        """Seconds spent on serializing the next piece."""
        self._closed = False

    def work_on_files(self, work: Work, done: Done) -> None:
        """Runs ``work`` on the thread, and then ``done`` on the event loop.

        After serializing a piece, first waits for as long as that took, so that the event loop can do other work.
        """
        serializing_s, self._serializing_s = self._serializing_s, 0.0
        if serializing_s:
            self._loop.call_later(serializing_s, self._start, work, done)
        else:
            self._start(work, done)

    def _start(self, work: Work, done: Done) -> None:
        if not self._closed:
            in_thread(work, self._thread).add_done_callback(partial(self._finished, done))

    def _finished(self, done: Done, future: "asyncio.Future[Any]") -> None:
        """Passes the result or the error of the work to ``done``, and requests a turn."""
        # Also after the end, or asyncio would log the error as never retrieved.
        error = None if future.cancelled() else future.exception()
        if self._closed:
            return
        try:
            if isinstance(error, Exception):
                done(None, error)
            else:
                done(future.result(), None)
        except Exception as failure:
            self._fail(failure)
        else:
            self._ask_turn()

    def cut(self, slices: Iterator[bytes]) -> Iterator[bytes]:
        """Joins the slices into pieces. A piece ends after SLICE_S of CPU time, or when it reaches PIECE_BYTES."""
        parts: list[bytes] = []
        size, started = 0, thread_time()
        for part in slices:
            parts.append(part)
            size += len(part)
            self._serializing_s = thread_time() - started
            if self._serializing_s >= SLICE_S or size >= PIECE_BYTES:
                yield b"".join(parts)
                parts = []
                size, started = 0, thread_time()
        yield b"".join(parts)

    async def close(self) -> None:
        """Ends the thread. An unfinished snapshot is discarded."""
        self._closed = True
        await in_thread(partial(self._thread.shutdown, cancel_futures=True))
