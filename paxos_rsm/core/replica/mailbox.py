"""Passes the reports of the storage thread to the event loop.

``call_soon_threadsafe`` costs more: asyncio reads its socket until that raises an exception, and the turn that follows
from a report needs another iteration. Here one read of a pipe suffices, and the turn follows it (wire/after_read.py).
"""

import asyncio
import logging
import os
from collections import deque
from collections.abc import Callable
from io import FileIO
from typing import Any

from paxos_rsm.wire.after_read import reading, run_after_read

log = logging.getLogger(__name__)

RINGS_MAX = 256
"""Bytes to read from the pipe at once. Each report writes one."""


class Mailbox:
    """Calls back on the event loop, in the order of :meth:`post`. It uses a pipe only while it is open."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._posted: deque[tuple[Callable[..., None], tuple[Any, ...]]] = deque()
        self._reader: FileIO | None = None
        self._writer: FileIO | None = None

    def open(self) -> None:
        """Makes the pipe. Other event loops than asyncio's own, such as uvloop, are faster without it."""
        if isinstance(self._loop, asyncio.SelectorEventLoop):
            reader, writer = os.pipe()
            os.set_blocking(reader, False)
            os.set_blocking(writer, False)  # a full pipe wakes the event loop, too
            self._reader, self._writer = FileIO(reader, "r"), FileIO(writer, "w")
            self._loop.add_reader(reader, self._read, self._reader)

    def close(self) -> None:
        """Closes the pipe, after the threads that post have ended. No report is lost."""
        reader, writer = self._reader, self._writer
        if reader is not None and writer is not None:
            self._reader = self._writer = None
            self._loop.remove_reader(reader)
            reader.close()
            writer.close()
            self._deliver()

    def post(self, callback: Callable[..., None], *arguments: Any) -> None:
        """Lets the event loop call ``callback(*arguments)``. Any thread may call this."""
        if self._writer is not None:
            self._posted.append((callback, arguments))
            self._writer.write(b"\0")
            return
        try:
            self._loop.call_soon_threadsafe(callback, *arguments)
        except RuntimeError:
            log.debug("ignored a report of the storage thread: the event loop is closed")

    def _read(self, reader: FileIO) -> None:
        reader.read(RINGS_MAX)
        following = reading.callbacks = []
        try:
            self._deliver()
        finally:
            reading.callbacks = None
            if following:
                run_after_read(self._loop, following)

    def _deliver(self) -> None:
        while self._posted:
            callback, arguments = self._posted.popleft()
            try:
                callback(*arguments)
            except Exception as error:
                context = {"message": f"Exception in callback {callback!r}", "exception": error}
                self._loop.call_exception_handler(context)
