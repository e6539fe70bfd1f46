"""The first process of ``paxos-rsm dev``. It watches the working directory, and replaces the worker after each save."""

import os
import signal
import termios
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from importlib.util import cache_from_source
from pathlib import Path
from typing import NoReturn

from paxos_rsm.cli.dev.folder import DevFolder
from paxos_rsm.cli.dev.port import DevPort
from paxos_rsm.cli.dev.sources import Sources, changed_paths, find_sources
from paxos_rsm.cli.dev.stub_command import StubCommand
from paxos_rsm.cli.dev.stubs import OwnStubs
from paxos_rsm.cli.dev.terminal import STDIN, is_background_job
from paxos_rsm.cli.dev.worker_process import DevWorker

POLL_S = 0.1
"""Minimum seconds between two scans of the sources."""
PAUSE_PER_SCAN = 5
"""In a large project, the pause after a scan is this many times as long as the scan."""
NAMED_FILES_MAX = 3
"""Maximum number of changed files that the line of a reload names."""


class Reloader:
    """Runs one worker after the other. A worker is dead before the next one gets the port and the data folder.

    A spare worker always waits with the server already imported, so a reload pays only for the user's own imports.
    """

    def __init__(self, machine_name: str, folder: DevFolder, port: DevPort, stub_command: str) -> None:
        """``stub_command`` is the value of ``--generate``, and empty without that option."""
        self._folder = folder
        self._port = port
        self._stubs = StubCommand(stub_command) if stub_command else OwnStubs(folder.stubs)
        self._start_worker = partial(DevWorker, machine_name, folder, stub_command)
        self._sources = find_sources()
        """The files as the current worker gets them. Any difference from these causes a reload."""
        self._spare = self._start_worker()

    def run_forever(self) -> NoReturn:
        """Only an exception ends this: KeyboardInterrupt, PortUnavailable or FolderDeleted."""
        saved: set[Path] = set()
        while True:
            self._prepare_sources(saved)
            saved = self._serve_until_save()
            self._port.open()
            names = sorted(str(path) for path in saved)
            print(f"\nreloading after a change of {', '.join(names[:NAMED_FILES_MAX])}")

    def close(self) -> None:
        self._spare.close()

    def _prepare_sources(self, saved: set[Path]) -> None:
        """Renews the stubs, and makes sure that the next worker imports no old bytecode."""
        renewed = self._stubs.renew(self._sources, saved)
        generated = changed_paths(self._sources, renewed)
        self._sources = renewed  # so the new stubs cause no further reload
        for path in saved | generated:
            _delete_bytecode(path)

    def _serve_until_save(self) -> set[Path]:
        """Lets the spare worker serve, and kills it after the next save. Returns the changed files."""
        with _restoring_terminal(), closing(self._spare) as worker:
            worker.serve(self._port.open())
            self._spare = self._start_worker()
            latest = self._wait_for_save(worker)
        saved = changed_paths(self._sources, latest)
        self._sources = latest
        return saved

    def _wait_for_save(self, worker: DevWorker) -> Sources:
        """Returns the sources once they have changed and two scans agree, because an editor saves in several steps."""
        previous = self._sources
        while True:
            self._folder.check_exists()
            self._refuse_calls_if_ended(worker)
            began_s = time.monotonic()
            latest = find_sources()
            if latest != self._sources and latest == previous:
                return latest
            previous = latest
            scan_s = time.monotonic() - began_s
            time.sleep(max(POLL_S, PAUSE_PER_SCAN * scan_s))

    def _refuse_calls_if_ended(self, worker: DevWorker) -> None:
        status = worker.exit_status()
        if status is None or not self._port.is_open:
            return
        self._port.close()
        message = "waiting for your next save; until then, calls are refused"
        if status < 0:  # the worker could not print a reason itself
            message = f"{signal.strsignal(-status)}; {message}"
        print(message)


def _delete_bytecode(source: Path) -> None:
    """Python compares only the size and the second of a change, so it could miss a quick second save."""
    with suppress(OSError):  # there is none, or it belongs to another user
        os.remove(cache_from_source(str(source)))


@contextmanager
def _restoring_terminal() -> Iterator[None]:
    """Restores the terminal's mode, because a debugger that is killed at its prompt leaves the echo off."""
    mode = termios.tcgetattr(STDIN) if os.isatty(STDIN) else None
    try:
        yield
    finally:
        with suppress(OSError, termios.error):
            if mode is not None and not is_background_job():
                termios.tcsetattr(STDIN, termios.TCSANOW, mode)
