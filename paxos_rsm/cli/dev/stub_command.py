"""Generates the stubs with the project's own command, for ``paxos-rsm dev --generate``."""

import os
import subprocess
import sysconfig
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import TypeAlias

from paxos_rsm.cli.dev.descendants import Descendants, kill_with_descendants
from paxos_rsm.cli.dev.sources import Sources, find_sources, protos_in
from paxos_rsm.cli.dev.stubs import MODULE_SUFFIXES

RUNS_MAX = 3
"""Maximum runs in a row. A command may write a different proto each time."""
SLOW_S = 5.0
"""Seconds after which the user is told that calls wait for the command."""
LISTING_S = 0.2
"""Seconds between two listings of the command's processes."""

ProtoTexts: TypeAlias = dict[Path, bytes]


class StubCommand:
    """Runs a shell command whenever the stubs may be out of date.

    It compares the contents of the protos instead of their times, because a command may copy or touch protos.
    """

    def __init__(self, command: str) -> None:
        self._command = command
        self._compiled: ProtoTexts | None = None
        """The protos at the start of the last run. None if the next save must run the command in any case."""

    def renew(self, sources: Sources, saved: Collection[Path]) -> Sources:
        """Runs the command if that is due. Returns the sources as they are afterwards."""
        protos = _read_protos(sources)
        if protos == self._compiled and not _is_stub_deleted(sources, saved):
            return sources
        for _ in range(RUNS_MAX):
            self._compile(protos)
            before = sources
            sources = find_sources()
            if _is_stub_deleted(sources, before):
                self._compiled = None  # another program may have deleted it after the command wrote it
            latest = _read_protos(sources)
            if latest == protos:
                return sources
            protos = latest  # the user has saved again, perhaps to fix the error of this run
        print(f"warning: a proto has changed during each of {RUNS_MAX} runs, so the stubs may be old")
        return sources

    def _compile(self, protos: ProtoTexts) -> None:
        print(f"running {self._command}")
        status = _run_in_shell(self._command)
        if status == 0:
            self._compiled = protos
        else:
            self._compiled = None
            print(f"warning: that command has failed with status {status}. It runs again after a save")


def _read_protos(sources: Sources) -> ProtoTexts:
    texts = {}
    for proto in protos_in(sources):
        with suppress(OSError):  # an editor is replacing the file
            texts[proto] = proto.read_bytes()
    return texts


def _is_stub_deleted(sources: Sources, earlier: Collection[Path]) -> bool:
    deleted = [path for path in earlier if path not in sources]
    return any(path.name.endswith(MODULE_SUFFIXES) for path in deleted)


def _run_in_shell(command: str) -> int:
    """Returns the exit status. Ctrl-C ends the command and everything that it has started."""
    # With our scripts first, `python` and the plugins of protoc work without activating the environment.
    search_path = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
    environment = os.environ | {"PATH": search_path}
    process = subprocess.Popen(command, shell=True, env=environment, stdin=subprocess.DEVNULL)
    descendants = Descendants(process.pid)
    try:
        return _wait_for(process, descendants)
    except KeyboardInterrupt:
        kill_with_descendants(process, descendants)
        raise


def _wait_for(process: subprocess.Popen[bytes], descendants: Descendants) -> int:
    """Keeps listing the descendants, because Ctrl-C may end the shell first, and leave them as orphans."""
    slow_at_s = time.monotonic() + SLOW_S
    is_reported = False
    while True:
        with suppress(subprocess.TimeoutExpired):
            return process.wait(LISTING_S)
        descendants.list_running()
        if not is_reported and time.monotonic() >= slow_at_s:
            is_reported = True
            print("calls wait until that command has ended. It must not keep running, as with --watch")
