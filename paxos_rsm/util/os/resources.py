"""The memory and the file descriptors that this process uses, and its limit of descriptors."""

import os
import sys
from typing import Any

try:
    import resource
except ImportError:  # Windows, where only clients run
    resource = None  # type: ignore[assignment]

MACOS_DESCRIPTORS_MAX = 10_240
"""OPEN_MAX: macOS refuses more, even if the hard limit is unlimited."""


def memory_bytes() -> int:
    """Returns the memory that this process uses; on some systems its highest value."""
    try:
        with open("/proc/self/statm", "rb") as statm:
            return int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        highest: Any = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return int(highest) * (1 if sys.platform == "darwin" else 1024)


def raise_descriptor_limit() -> None:
    """Allows this process as many file descriptors as the system permits."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for wanted in (hard, MACOS_DESCRIPTORS_MAX) if soft != hard else ():
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except (OSError, ValueError):
            continue
        return


def descriptor_limit() -> int:
    """File descriptors that this process may have open."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return sys.maxsize if limit == resource.RLIM_INFINITY else limit


def open_descriptors() -> int:
    """Returns the number of open file descriptors."""
    return len(os.listdir("/dev/fd"))


def descriptors() -> set[int]:
    """Returns the file descriptors that this process has open."""
    return {int(name) for name in os.listdir("/dev/fd") if os.path.exists(f"/dev/fd/{name}")}
