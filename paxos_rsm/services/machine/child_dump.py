"""Runs a service's ``dump`` in a forked child, whose memory keeps the state as it was at the fork. Only for Linux.

The server has threads, which the child lacks, although it inherits their locks. So the child uses as little as it can:

1. It inherits all signals as blocked, so it never runs the server's handlers. The kernel kills it when the server ends.
2. It collects no garbage, logs nothing and prints nothing, and it ends without running any clean-up.
3. It closes all files and sockets, and can open none. A file could already have the changes of later commands.

If it still hangs, or fails in any other way, the member goes back to dumping in its own process. A value that a
declared state cannot save is no failure of the child, because the member could not save it either.
"""

import ctypes
import errno
import gc
import io
import logging
import os
import resource
import select
import signal
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import BinaryIO, NoReturn, TypeAlias

from paxos_rsm.machines.slices import SLICE_BYTES, Slices, SnapshotAbandoned
from paxos_rsm.services.machine.local_state import Dumper
from paxos_rsm.util.os.optional_calls import lower_priority
from paxos_rsm.util.os.resources import descriptors

log = logging.getLogger(__name__)

LIMIT_S = 600
"""Seconds after which a child counts as hung."""
IDLE_S = 30
"""Seconds without using CPU time after which a child counts as hung, as when it waits for a lock."""
WAIT_MS = 20
"""Maximum milliseconds for which one wait occupies its thread."""
MFD_CLOEXEC = 1
"""Flag of memfd_create(2) that closes the file in programs that this process starts."""
PR_SET_PDEATHSIG = 1
"""Operation of prctl(2) that sends a signal when the parent's thread has ended."""
DUMPED = 93
"""The exit code after a complete dump. A library may exit with 0 by itself."""
UNSAVABLE = 94
"""The exit code if a declared state has a value that cannot be saved. The file then has the error's text."""
REASON_BYTES_MAX = 500
"""Maximum bytes of the text in which a child says why it has failed."""
FAILED = (
    "a dump in a child has failed, so `dump` blocks this server until its next start: %s. The child cannot open files, "
    "import modules or wait for other threads, and needs memory for a copy of the state "
    "(docs/reference/state-format.md#large-states)"
)

Errors: TypeAlias = tuple[type[Exception], ...]

_libc = ctypes.CDLL(None, use_errno=True)
_prctl = _libc.prctl  # the child must not look up a symbol


class ChildDumper(Dumper):
    """Makes each dump of one server in a new child. After the first failure, it starts no more children."""

    def __init__(self, *, is_declared: bool = False) -> None:
        """``is_declared``: the state is a declared one, whose dump raises TypeError for an unsavable value."""
        self._unsavable_errors = (TypeError,) if is_declared else ()
        self._has_failed = False

    def start(self, dump: Callable[[], bytes]) -> Slices | None:
        if self._has_failed:
            return None
        if signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:
            self.give_up("this process ignores SIGCHLD, so it cannot wait for a child")
            return None
        try:
            child = DumpingChild(dump, self._unsavable_errors, self.give_up)
        except (OSError, AttributeError) as error:
            self.give_up(f"cannot fork: {error}")
            return None
        return Slices(child.slices(), child.close, child.wait)

    def give_up(self, reason: str) -> None:
        self._has_failed = True
        log.error(FAILED, reason)


# ---- in the server ---------------------------------------------------------------------------------------------


class DumpingChild:
    """The server's handle of one child, which the constructor forks.

    Invariants: a dump is read only after its child has exited with DUMPED. The child is waited for at most once, and
    gets no signal afterwards, because another process may have its ID by then.
    """

    def __init__(
        self, dump: Callable[[], bytes], unsavable_errors: Errors, on_failure: Callable[[str], None]
    ) -> None:
        """``on_failure`` gets the reason, before :meth:`slices` raises SnapshotAbandoned."""
        self._on_failure = on_failure
        self._is_unsavable = False
        with ExitStack() as files:
            # Unlike a pipe, a file in memory lets the child end at once, which frees its copy of the state.
            self._dump_file = files.enter_context(open(_file_in_memory(), "w+b"))
            # The pipe becomes readable when the child has failed or ended.
            self._reason_reader, reason_writer = os.pipe()
            files.callback(os.close, self._reason_reader)
            try:
                self._pid = _fork(dump, unsavable_errors, self._dump_file, reason_writer)
            finally:
                os.close(reason_writer)
            self._files = files.pop_all()
        self._is_killed = False
        self._hang_detector = _HangDetector(self._pid)

    def wait(self, timeout_ms: int = WAIT_MS) -> bool:
        """Waits briefly. Returns whether the child has ended, or must be ended. Any thread may call this."""
        poll = select.poll()
        poll.register(self._reason_reader, select.POLLIN)
        if poll.poll(timeout_ms):
            return True
        return self._hang_detector.is_hung()

    def slices(self) -> Iterator[bytes]:
        """Waits for the dump, and yields it. Raises SnapshotAbandoned, or TypeError for an unsavable value."""
        while not self.wait():
            pass
        reason = self._reason_of_failure()
        if reason is not None:
            self.close()
            self._on_failure(reason)
            raise SnapshotAbandoned
        self._dump_file.seek(0)
        if self._is_unsavable:
            raise TypeError(self._dump_file.read().decode())
        while data := self._dump_file.read(SLICE_BYTES):
            yield data

    def close(self) -> None:
        """Does not wait for a child that still runs. It has a low priority, and must free its copy of the state."""
        self._files.close()
        if self._is_killed:
            return
        self._kill()
        reaper = threading.Thread(target=os.waitpid, args=(self._pid, 0), name="dump-reaper", daemon=True)
        with suppress(RuntimeError):  # without a free thread, a zombie remains
            reaper.start()

    def _reason_of_failure(self) -> str | None:
        """Returns None if the file is complete. Call it only after :meth:`wait` has returned True."""
        os.set_blocking(self._reason_reader, False)
        try:
            reported = os.read(self._reason_reader, REASON_BYTES_MAX)
        except BlockingIOError:
            return f"the child was idle for {IDLE_S} s, or has not finished within {LIMIT_S} s"
        if reported:
            return reported.decode(errors="replace")
        self._kill()  # a child that is already exiting keeps its code
        _, status = os.waitpid(self._pid, 0)
        code = os.waitstatus_to_exitcode(status)
        self._is_unsavable = code == UNSAVABLE
        if code not in (DUMPED, UNSAVABLE):
            return f"the child has ended with the status {code}. -9 often means a lack of memory"
        return None

    def _kill(self) -> None:
        self._is_killed = True
        os.kill(self._pid, signal.SIGKILL)


class _HangDetector:
    """Watches the CPU time of one child. It is hung after LIMIT_S in total, or after IDLE_S without progress."""

    def __init__(self, pid: int) -> None:
        self._stat = Path(f"/proc/{pid}/stat")
        self._started_at = time.monotonic()
        self._cpu_times: list[str] = []
        self._progressed_at = self._started_at
        """When ``_cpu_times`` last changed."""

    def is_hung(self) -> bool:
        now = time.monotonic()
        if now > self._started_at + LIMIT_S:
            return True
        try:
            cpu_times = self._read_cpu_times()
        except OSError:
            return False
        if cpu_times != self._cpu_times:
            self._cpu_times = cpu_times
            self._progressed_at = now
        return now > self._progressed_at + IDLE_S

    def _read_cpu_times(self) -> list[str]:
        """Returns utime and stime, the fields 14 and 15 of proc_pid_stat(5)."""
        _, _, from_field_3 = self._stat.read_text().rpartition(
            ")"
        )  # field 2 is a name, which may have spaces
        return from_field_3.split()[11:13]


def _file_in_memory() -> int:
    """Some builds of Python lack ``os.memfd_create``. Raises OSError, or AttributeError with a very old libc."""
    descriptor = int(_libc.memfd_create(b"dump", MFD_CLOEXEC))
    if descriptor < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return descriptor


def _fork(
    dump: Callable[[], bytes], unsavable_errors: Errors, dump_file: BinaryIO, reason_writer: int
) -> int:
    """Starts a child with all signals blocked, and returns its ID. It returns only in the server."""
    server_pid = os.getpid()
    earlier_mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        # Python warns of a fork in a process with threads.
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            pid = os.fork()
            if pid == 0:
                _run_child(dump, unsavable_errors, dump_file, reason_writer, server_pid)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, earlier_mask)
    return pid


# ---- in the child ----------------------------------------------------------------------------------------------


def _run_child(
    dump: Callable[[], bytes],
    unsavable_errors: Errors,
    dump_file: BinaryIO,
    reason_writer: int,
    server_pid: int,
) -> NoReturn:
    """Writes the file and exits with DUMPED or UNSAVABLE, or writes the reason of its failure and exits with 1."""
    try:
        _isolate(server_pid, kept_descriptors={dump_file.fileno(), reason_writer})
        try:
            content, code = dump(), DUMPED
        except unsavable_errors as error:
            content, code = str(error).encode(errors="replace"), UNSAVABLE
        dump_file.write(content)
        dump_file.flush()
        os._exit(code)
    except BaseException as error:
        reason = _describe(error).encode(errors="replace")
        os.write(reason_writer, reason[:REASON_BYTES_MAX])
    finally:
        os._exit(1)


def _isolate(server_pid: int, kept_descriptors: set[int]) -> None:
    """Gives up everything that the child shares with the server, as the module's docstring lists it."""
    gc.disable()
    prctl_result = _prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if prctl_result != 0 or os.getppid() != server_pid:
        raise OSError("the child could outlive the server")
    logging.disable()
    sys.stdout = sys.stderr = io.StringIO()
    with suppress(OSError):  # if memory is short, the kernel kills the child before the server
        Path("/proc/self/oom_score_adj").write_bytes(b"1000")
    with suppress(OSError):
        lower_priority()
    for descriptor in descriptors() - kept_descriptors:
        os.close(descriptor)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))


def _describe(error: BaseException) -> str:
    if isinstance(error, OSError) and error.errno == errno.EMFILE:
        return f"`dump` has tried to open a file or to import a module, at {error.filename}"
    return f"{type(error).__name__}: {error}"
