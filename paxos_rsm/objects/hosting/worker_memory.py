"""Enforces ``--object-memory-bytes`` in the worker: on each command, and on the objects that commands enlarge."""

import mmap
import resource
from contextlib import suppress
from pathlib import Path

from paxos_rsm.objects.machine.copies import Machines
from paxos_rsm.objects.state.stack import LARGE_STACK

HEADROOM_SHARE = 8
"""After a load, commands get at least 1/HEADROOM_SHARE of the memory limit, so that they can shrink a full object."""
FULL_SHARE = 0.75
"""Share of the memory limit above which the objects' estimated size counts as the reason for an exceeded limit."""


class WorkerMemory:
    """Limits the growth of this process while commands run. Whatever they have stored can be loaded. Needs Linux."""

    def __init__(self, memory_bytes: int) -> None:
        with suppress(MemoryError):
            LARGE_STACK.run(int)  # its stack is address space, not memory
        with suppress(OSError):  # the kernel's first choice if memory runs out
            Path("/proc/self/oom_score_adj").write_text("1000")
        self._inherited = resource.getrlimit(resource.RLIMIT_AS)
        self._empty_bytes = _address_space_bytes()
        self._configured_bytes = self._allowed_bytes = memory_bytes

    def leave_headroom(self) -> None:
        """Raises the limit above what a load has used."""
        wanted_bytes = _address_space_bytes() - self._empty_bytes + self._configured_bytes // HEADROOM_SHARE
        self._allowed_bytes = max(wanted_bytes, self._configured_bytes)

    def full(self, objects: Machines) -> list[str]:
        """Returns the large objects if they fill the limit. Applying effects could otherwise grow them without end."""
        headroom_bytes = self._configured_bytes // HEADROOM_SHARE
        if _address_space_bytes() - self._empty_bytes <= self._configured_bytes - headroom_bytes:
            return []
        sizes = {name: machine.size()[1] for name, machine in objects.items()}
        if sum(sizes.values()) <= FULL_SHARE * self._configured_bytes:
            return []
        return [name for name, size_bytes in sizes.items() if size_bytes * len(sizes) > headroom_bytes]

    def enforce(self, is_on: bool) -> None:
        (soft, hard), limit = self._inherited, self._empty_bytes + self._allowed_bytes
        if self._empty_bytes and (soft == resource.RLIM_INFINITY or limit < soft):
            resource.setrlimit(resource.RLIMIT_AS, (limit if is_on else soft, hard))


def _address_space_bytes() -> int:
    """Returns the size of this process, or 0 if it is unknown."""
    try:
        with open("/proc/self/statm", "rb", buffering=0) as file:
            return int(file.read(32).split()[0]) * mmap.PAGESIZE
    except OSError:
        return 0
