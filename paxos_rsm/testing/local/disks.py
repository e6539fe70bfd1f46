"""A small disk for one server, which can be filled: a tmpfs of a given size.

This is the most realistic fault, because the log allocates its space ahead, so writes still succeed for a while.
Mounting needs root; :mod:`paxos_rsm.testing.local.shim` can refuse space without it. If this process is killed, the
mount remains: remove it with ``umount``.
"""

import contextlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from paxos_rsm.testing.local.errors import FaultUnavailable, LocalClusterError

COMMAND_TIMEOUT_S = 20.0
BALLAST = "ballast"
_CHUNK = bytes(1 << 20)


class SmallDisk:
    """A file system of ``size_bytes``, mounted at ``path``."""

    def __init__(self, path: Path, size_bytes: int) -> None:
        self.path = path
        self.size_bytes = size_bytes

    @property
    def mounted(self) -> bool:
        return os.path.ismount(self.path)

    def mount(self) -> None:
        """Mounts an empty disk, unless it is mounted already. Raises FaultUnavailable."""
        if self.mounted:
            return
        what = f"a disk of {self.size_bytes >> 20} MiB (a tmpfs)"
        instead = "or make the cluster with shim=True and use faults.no_space()"
        if not sys.platform.startswith("linux"):
            raise FaultUnavailable(f"{what} needs Linux; this is {sys.platform}: skip this, {instead}")
        if os.geteuid() != 0:
            raise FaultUnavailable(
                f"mounting {what} takes root, and this is user {os.geteuid()}: become root, {instead}"
            )
        self.path.mkdir(parents=True, exist_ok=True)
        options = f"size={self.size_bytes},mode=700"
        if error := _run("mount", "-t", "tmpfs", "-o", options, "paxos-rsm", str(self.path)):
            raise FaultUnavailable(
                f"{what} cannot be mounted: {error}; it takes the capability CAP_SYS_ADMIN, {instead}"
            )

    def fill(self) -> None:
        """Fills the disk completely with one file. Raises LocalClusterError if it is not mounted."""
        if not self.mounted:
            raise LocalClusterError(f"the disk {self.path} is not mounted: start its server first")
        with contextlib.suppress(OSError), (self.path / BALLAST).open("ab", buffering=0) as ballast:
            while True:
                # A short write takes the last free bytes. The next one fails.
                ballast.write(_CHUNK)

    def free(self) -> None:
        (self.path / BALLAST).unlink(missing_ok=True)

    def unmount(self) -> None:
        if self.mounted and _run("umount", str(self.path)) is not None:
            _run("umount", "-l", str(self.path))  # a process still uses it


def _run(*command: str) -> str | None:
    """Runs a command. Returns None if it succeeded, otherwise the reason for the failure."""
    if shutil.which(command[0]) is None:
        return f"there is no command {command[0]}"
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    return None if done.returncode == 0 else done.stderr.strip() or f"exit status {done.returncode}"
