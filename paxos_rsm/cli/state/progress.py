"""Shows that long work goes on.

A dump, a ``load`` and a parser each run in one call, so there is no share to show. The lines are plain, because the
user's code may print between them, and because the log of a CI job needs them too.
"""

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import click

TERMINAL_INTERVAL_S = 2.0
LOG_INTERVAL_S = 10.0
"""Seconds between two lines on a terminal, and elsewhere. Shorter work prints nothing."""


@contextmanager
def progress(activity: str) -> Iterator[None]:
    """Prints the activity and its duration on standard error at intervals, until the block ends."""
    interval_s = TERMINAL_INTERVAL_S if sys.stderr.isatty() else LOG_INTERVAL_S
    began_at = time.monotonic()
    finished = threading.Event()

    def report() -> None:
        while not finished.wait(interval_s):
            click.echo(f"{activity} ({time.monotonic() - began_at:.0f} s)", err=True)

    reporter = threading.Thread(target=report, name="progress", daemon=True)
    reporter.start()
    try:
        yield
    finally:
        finished.set()
        reporter.join()
