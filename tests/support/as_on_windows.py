"""Runs ``paxos-rsm`` on Linux without the modules and calls that Windows lacks.

python -m tests.support.as_on_windows put key value
"""

import asyncio
import os
import selectors
import signal
import subprocess
import sys

MODULES = ("fcntl", "grp", "pty", "pwd", "readline", "resource", "termios", "tty")
CALLS = (
    "fdatasync fork geteuid getuid killpg O_CLOEXEC O_DIRECTORY posix_fallocate pread pwrite register_at_fork setsid "
    "statvfs sysconf"
)
SIGNALS = ("SIGCONT", "SIGHUP", "SIGKILL", "SIGSTOP", "SIGUSR1")
USED_BEFORE = asyncio, selectors, subprocess
"""These modules of Python need the calls and would use others on Windows, so they are imported first."""


def take_away() -> None:
    """Makes the modules, calls and signals that Windows lacks unavailable."""
    for name in MODULES:
        sys.modules[name] = None  # importing it fails
    for name in CALLS.split():
        delattr(os, name)
    for name in SIGNALS:
        delattr(signal, name)


if __name__ == "__main__":
    take_away()
    from paxos_rsm import AsyncClient, Client  # noqa: F401
    from paxos_rsm.cli import main

    main()
