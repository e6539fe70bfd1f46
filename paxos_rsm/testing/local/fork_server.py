"""A process that has imported the server and forks new servers, because most of a server's start is importing.

::

    this process                       fork server                                  server
    start(...)  -- flags, files -->    fork  ------------------------------------>  runs `paxos-rsm server`
                <-- process id --
    poll()      <-- exit status, through a separate pipe --  SIGCHLD  <-----------  ends

A server that has ended stays a zombie until this process has read its exit status. So its process id is not reused
while this process may still send it a signal.

An interpreter reads PYTHONPATH, LD_PRELOAD and others only at its start. So there is a separate fork server for each
environment, not counting ``PAXOS_RSM_*`` and ``PYTEST_*`` (pytest puts the name of each test there).
``cli/testing/forked_server.py`` is the fork server's side.
"""

import json
import math
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from typing import IO

from paxos_rsm.util.interpreter import module_command

CAN_FORK = sys.platform == "linux"
"""Only on Linux: system libraries of other systems may not work after a fork."""

PREFIXES = ("PAXOS_RSM_", "PYTEST_")
"""Prefixes of the variables that a forked server can be given."""
KILLED_BY_FORK_SERVER = -9
"""The status after SIGKILL. Windows has no such name, and imports this module for the help."""
RECHECK_INTERVAL_S = 0.05
"""Seconds after which a waiting thread checks whether another thread has read the exit status."""


class ForkedProcess:
    """A process that the fork server has started. It has the methods of ``subprocess.Popen`` that callers need."""

    def __init__(self, pid: int, stdin: IO[bytes], status: int) -> None:
        self.pid = pid
        self.stdin = stdin
        """A pipe, open until the exit status is known."""
        self.returncode: int | None = None
        self._status = status
        """The pipe that delivers the exit status."""
        self._lock = threading.RLock()
        """Lets only one thread read the status, and keeps the process id valid while a signal is sent."""

    def poll(self) -> int | None:
        """Returns the exit code, or minus the signal that killed the process. None while it runs."""
        with self._lock:
            if self.returncode is None and self._has_status(0):
                data = os.read(self._status, 16)
                # Empty if the fork server was killed. That also closes the server's standard input, which stops it.
                self.returncode = int(data) if data else KILLED_BY_FORK_SERVER
                os.close(self._status)
                self.stdin.close()
            return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Waits until the process has ended, and returns its exit code. Raises subprocess.TimeoutExpired."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while (code := self.poll()) is None:
            left_s = deadline - time.monotonic()
            if left_s <= 0:
                raise subprocess.TimeoutExpired("paxos-rsm server", timeout or 0)
            self._has_status(min(left_s, RECHECK_INTERVAL_S))
        return code

    def send_signal(self, number: int) -> None:
        with self._lock:
            if self.poll() is None:
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _has_status(self, timeout_s: float) -> bool:
        """Waits up to ``timeout_s`` for the pipe to become readable, and returns whether it has."""
        poll = select.poll()  # `select.select` takes no descriptor above 1,023
        poll.register(self._status, select.POLLIN)
        return bool(poll.poll(timeout_s * 1000))


class _ForkServer:
    def __init__(self, environment: Mapping[str, str]) -> None:
        command = module_command("paxos_rsm.cli.testing.forked_server")
        self.owner = os.getpid()
        self._lock = threading.Lock()
        self._control, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [*command, str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                env=dict(environment),
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )

    @property
    def is_usable(self) -> bool:
        """Whether it runs and belongs to this process, not to the parent of this process."""
        return self.owner == os.getpid() and self._process.poll() is None

    def fork(self, arguments: Sequence[str], settings: Mapping[str, str], output: int) -> ForkedProcess:
        """Has a server forked. Passes it three descriptors: standard input, output, and a pipe for its exit status."""
        stdin, our_stdin = os.pipe()
        our_status, status = os.pipe()
        request = json.dumps([list(arguments), dict(settings), os.getcwd()]).encode()
        try:
            with self._lock:
                socket.send_fds(self._control, [request], [stdin, output, status])
                pid = int(self._control.recv(16))
        finally:
            os.close(stdin)
            os.close(status)
        return ForkedProcess(pid, open(our_stdin, "wb", buffering=0), our_status)


_servers: dict[frozenset[tuple[str, str]], _ForkServer] = {}
_starting = threading.Lock()


def fork_process(arguments: Sequence[str], environment: Mapping[str, str], output: int) -> ForkedProcess:
    """Starts ``paxos-rsm`` with these arguments, in a new session. Its output goes to the file ``output``."""
    settings = {name: value for name, value in environment.items() if name.startswith(PREFIXES)}
    others = {name: value for name, value in environment.items() if name not in settings}
    key = frozenset(others.items())
    with _starting:
        server = _servers.get(key)
        if server is None or not server.is_usable:
            server = _servers[key] = _ForkServer(others)
    return server.fork(arguments, settings, output)
