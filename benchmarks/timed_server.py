"""Runs ``paxos-rsm``, and records the longest iteration of its event loop in CPU time.

    python -m benchmarks.timed_server FILE server ...

FILE holds the seconds as one double. Another process may set it to zero to start again.
"""

import mmap
import runpy
import selectors
import sys
import time
from pathlib import Path
from typing import Any


def shared_seconds(file: Path) -> "memoryview[float]":
    with file.open("r+b") as opened:
        return memoryview(mmap.mmap(opened.fileno(), 0)).cast("d")


def main() -> None:
    longest = shared_seconds(Path(sys.argv.pop(1)))

    class TimingSelector(selectors.DefaultSelector):
        selected_at = 0.0

        def select(self, timeout: float | None = None) -> Any:
            now = time.thread_time()
            longest[0], self.selected_at = max(longest[0], now - self.selected_at), now
            return super().select(timeout)

    selectors.DefaultSelector = TimingSelector  # type: ignore[misc]
    runpy.run_module("paxos_rsm", run_name="__main__")


if __name__ == "__main__":
    main()
