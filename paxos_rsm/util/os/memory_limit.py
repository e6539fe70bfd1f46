"""The memory that this process may use."""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path("/")
"""The directory that has ``proc`` and ``sys``."""


def memory_limit_bytes() -> int:
    """Returns the lowest limit of this process's cgroup, the groups above it, and the machine. Swap does not count."""
    return min([os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"), *_cgroup_limits()])


def _cgroup_limits() -> Iterator[int]:
    """Yields the memory limits of this process's cgroups (v1 or v2) and of their parents."""
    for controllers, path in _matches(ROOT / "proc/self/cgroup", r"^\d+:([^:\n]*):/(.*)$"):
        if controllers and "memory" not in controllers.split(","):
            continue
        # In a container, the top directory may be the container's own group, and the path may not exist.
        top = ROOT / "sys/fs/cgroup" / controllers
        groups = [top / each for each in (path, *Path(path).parents) if os.path.isdir(top / each)]
        for name in ("memory.limit_in_bytes",) if controllers else ("memory.max", "memory.high"):
            for group in groups:
                yield from map(int, _matches(group / name, r"^\d+$"))
        if controllers and groups:  # version 1 also reports the limits of groups that a container cannot see
            yield from map(int, _matches(groups[0] / "memory.stat", r"^hierarchical_memory_limit (\d+)$"))


def _matches(path: Path, pattern: str) -> list[Any]:
    try:
        return re.findall(pattern, os.fsdecode(path.read_bytes()), re.MULTILINE)
    except OSError:
        return []
