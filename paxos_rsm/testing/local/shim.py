"""Faults of the disk and the clock of one running server, injected by a library that is preloaded into its process.

::

    cluster = LocalCluster(shim=True)
    cluster["n1"].faults.sync_errors(1)          # the next sync fails, once
    cluster["n2"].faults.sync_delay_ms(2_000)    # each sync takes two seconds longer
    cluster["n3"].faults.clock_offset_s(3600)    # the wall clock is one hour ahead
    cluster["n3"].faults.clear()

The library (``shim.c``) is compiled with ``cc`` on first use and kept in the user's cache directory. Its settings are
in a file that this process and the server have both mapped, so they survive a restart of the server.

It needs Linux, a C compiler, and servers that are not linked statically.
"""

import errno
import hashlib
import mmap
import os
import platform
import shutil
import struct
import subprocess
import sys
import tempfile
from pathlib import Path

from paxos_rsm.testing.local.errors import FaultUnavailable, LocalClusterError

SOURCE = Path(__file__).with_name("shim.c")
COMPILERS = ("cc", "gcc", "clang")
COMPILE_TIMEOUT_S = 60.0

# Positions in the control file. Each field is a 64-bit integer. Must be the same as in shim.c.
MAGIC, SYNC_ERRORS, SYNC_ERRNO, SYNC_DELAY_MS, SPACE, CLOCK_OFFSET_NS, WRITE_ERRORS = range(7)
LOADED_PID, SYNCS, SYNCS_FAILED, WRITES_REFUSED = range(16, 20)
SYNCS_DELAYED, SYNCS_AT_FAILURE, CLOCKS_SHIFTED = range(20, 23)
FIELDS = 64
MAGIC_VALUE = 0x70617873686D31
SPACE_PLENTY, SPACE_NONE, SPACE_GROWTH = range(3)

_FIELD = struct.Struct("=q")


def _counter(which: int) -> property:
    return property(lambda self: self._get(which))


class ServerFaults:
    """Controls the shim of one server and reads its counters. Every method takes effect at once."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.parent.mkdir(parents=True, exist_ok=True)
        size = FIELDS * _FIELD.size
        with path.open("w+b") as file:
            file.write(bytes(size))
            file.flush()
            self._fields = mmap.mmap(file.fileno(), size)
        self._put(SYNC_ERRNO, errno.EIO)
        self._put(MAGIC, MAGIC_VALUE)

    def environment(self, library: Path, data_dir: Path) -> dict[str, str]:
        """Returns the environment variables that make a process load the library and use this file."""
        before = os.environ.get("LD_PRELOAD")
        return {
            "LD_PRELOAD": f"{library}:{before}" if before else str(library),
            "PAXOS_RSM_SHIM": str(self.path.resolve()),
            "PAXOS_RSM_SHIM_DIRECTORY": str(data_dir.resolve()),
        }

    def sync_errors(self, count: int, number: int = errno.EIO) -> None:
        """Makes the next ``count`` syncs fail with this errno. The written data stays as it is. 0 ends the fault."""
        self._put(SYNC_ERRNO, number)
        self._put(SYNC_ERRORS, count)

    def sync_delay_ms(self, delay_ms: int) -> None:
        """Makes every sync take longer. Lowering the delay also shortens syncs that are waiting. 0 ends the fault."""
        self._put(SYNC_DELAY_MS, delay_ms)

    def write_errors(self, count: int) -> None:
        """Makes the next ``count`` writes and allocations fail with EIO. 0 ends the fault."""
        self._put(WRITE_ERRORS, count)

    def no_space(self, on: bool, *, growth_only: bool = False) -> None:
        """Makes writes fail with ENOSPC. With ``growth_only``, only those that extend a file, as on a full disk."""
        self._put(SPACE, (SPACE_GROWTH if growth_only else SPACE_NONE) if on else SPACE_PLENTY)

    def clock_offset_s(self, offset_s: float) -> None:
        """Moves the wall clock by this offset from the real time. The monotonic clock does not change."""
        self._put(CLOCK_OFFSET_NS, round(offset_s * 1e9))

    def clear(self) -> None:
        for which in (SYNC_ERRORS, SYNC_DELAY_MS, SPACE, CLOCK_OFFSET_NS, WRITE_ERRORS):
            self._put(which, 0)

    @property
    def loaded_pid(self) -> int | None:
        """Id of the last process that has loaded the library and found this file, or None."""
        return self._get(LOADED_PID) or None

    syncs = _counter(SYNCS)
    """Number of syncs started in the data directory, including failed ones."""
    syncs_failed = _counter(SYNCS_FAILED)
    syncs_at_failure = _counter(SYNCS_AT_FAILURE)
    """Value of :attr:`syncs` at the last failure. If it has grown since, the server has tried again."""
    syncs_delayed = _counter(SYNCS_DELAYED)
    writes_refused = _counter(WRITES_REFUSED)
    clocks_shifted = _counter(CLOCKS_SHIFTED)

    def check_loaded(self, pid: int | None) -> None:
        """Raises LocalClusterError unless the process ``pid`` has loaded the library."""
        if pid is None or self.loaded_pid != pid:
            raise LocalClusterError(
                f"process {pid} has not loaded the shim, so its faults have no effect: it may be linked statically or "
                "started without LD_PRELOAD"
            )

    def close(self) -> None:
        """Closes the mapping but keeps the file. May be called twice."""
        self._fields.close()

    def _put(self, which: int, value: int) -> None:
        # An aligned copy of eight bytes is atomic: the server sees the old value or the new one.
        _FIELD.pack_into(self._fields, which * _FIELD.size, value)

    def _get(self, which: int) -> int:
        value: int = _FIELD.unpack_from(self._fields, which * _FIELD.size)[0]
        return value


def cache_directory() -> Path:
    """Returns the directory of compiled shims: ``paxos-rsm`` in XDG_CACHE_HOME, by default ``~/.cache``."""
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    if cache.startswith("~"):
        raise FaultUnavailable(
            "the shim cannot be kept, because this user has no home directory; set XDG_CACHE_HOME"
        )
    return Path(cache, "paxos-rsm")


def preload_library() -> Path:
    """Returns the compiled shim. Compiles it if this version is not in the cache. Raises FaultUnavailable."""
    if not sys.platform.startswith("linux"):
        raise FaultUnavailable(f"the shim for faults of disk and clock needs Linux; this is {sys.platform}")
    source = SOURCE.read_bytes()
    version = hashlib.blake2b(source + platform.machine().encode(), digest_size=8).hexdigest()
    library = cache_directory() / f"shim-{version}.so"
    if library.exists():
        return library
    compiler = next((found for found in map(shutil.which, COMPILERS) if found), None)
    if compiler is None:
        raise FaultUnavailable(
            f"the shim for faults of disk and clock needs a C compiler, but none of {', '.join(COMPILERS)} was found; "
            "on Debian and Ubuntu, install the packages gcc and libc6-dev"
        )
    try:
        library.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        _compile(compiler, library)
    except OSError as error:
        raise FaultUnavailable(
            f"the shim cannot be written to {library.parent}: {error}; set XDG_CACHE_HOME"
        ) from None
    return library


def _compile(compiler: str, library: Path) -> None:
    """Compiles in a temporary directory and then renames, so that other processes never see an incomplete library."""
    with tempfile.TemporaryDirectory(dir=library.parent) as folder:
        output = Path(folder) / library.name
        command = [compiler, "-shared", "-fPIC", "-O2", "-o", str(output), str(SOURCE), "-ldl", "-lpthread"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=COMPILE_TIMEOUT_S, check=False)
        if done.returncode:
            raise FaultUnavailable(f"{compiler} cannot compile {SOURCE.name}: {done.stderr.strip()[-500:]}")
        output.rename(library)
