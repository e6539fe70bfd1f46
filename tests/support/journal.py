"""A socket that stands for systemd's journal."""

import os
import re
import socket
from concurrent.futures import ThreadPoolExecutor

LINE_MAX = 48 * 1024
"""Bytes after which the journal begins a new entry."""


def entries_in(data):
    """Returns the priority and text of each entry, as the journal would cut them. Without a prefix, that is None."""
    entries = []
    for line in re.split(b"[\n\0]", data):
        for start in range(0, len(line), LINE_MAX):
            text = line[start : start + LINE_MAX].decode()
            if re.match(r"<\d>", text):
                entries.append((int(text[1]), text[3:]))
            else:
                entries.append((None, text))
    return entries


class PlayedJournal:
    """Collects what is written to ``descriptor``. ``variable`` is the value of JOURNAL_STREAM that names it."""

    def __init__(self):
        self._ours, self._theirs = socket.socketpair()
        self.descriptor = self._theirs.fileno()
        status = os.fstat(self.descriptor)
        self.variable = f"{status.st_dev}:{status.st_ino}"
        self._threads = ThreadPoolExecutor(1)
        self._received = self._threads.submit(self._read)

    def _read(self):
        with self._ours, self._ours.makefile("rb") as stream:
            return stream.read()

    def entries(self):
        """Waits until all other processes have closed the stream, and returns its entries."""
        self.close()
        return entries_in(self._received.result())

    def close(self):
        self._theirs.close()
        self._threads.shutdown()
