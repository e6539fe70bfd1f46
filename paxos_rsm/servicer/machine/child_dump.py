"""Runs a service's ``dump`` in a forked child, whose memory keeps the state as it was at the fork. Only for Linux.

The server has threads, which the child lacks, although it inherits their locks. So the child uses as little as it can:

1. It inherits all signals as blocked, so it never runs the server's handlers. The kernel kills it when the server ends.
2. It collects no garbage, logs nothing and prints nothing, and it ends without running any clean-up.
3. It closes all files and sockets, and can open none. A file could already have the changes of later commands.

If it still hangs, or fails in any other way, the member goes back to dumping in its own process.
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
from functools import partial
from pathlib import Path
from typing import NoReturn

from paxos_rsm.machines.slices import SLICE_BYTES, Slices, SnapshotAbandoned
from paxos_rsm.servicer.machine.local_state import Dumper
from paxos_rsm.util.os.optional_calls import lower_priority
from paxos_rsm.util.os.resources import descriptors

log = logging.getLogger("paxos_rsm.servicer.child_dump")  # operators filter by this name

LIMIT_S, IDLE_S = 600, 30
"""Seconds after which a child counts as hung: in total, and without using CPU time, as when it waits for a lock."""
WAIT_MS = 20
"""Maximum milliseconds for which one wait occupies its thread."""
MFD_CLOEXEC = 1
PR_SET_PDEATHSIG = 1
"""Operation of prctl(2) that sends a signal when the parent's thread has ended."""
DUMPED = 93
"""The exit code after a complete dump. A library may exit with 0 by itself."""
REASON_BYTES_MAX = 500
FAILED = (
    "dump_in_child has failed, so `dump` blocks this server until its next start: %s. The child cannot open files, "
    "import modules or wait for other threads, and needs memory for a copy of the state (docs/build/large-states.md)"
)

_libc = ctypes.CDLL(None, use_errno=True)
_prctl = _libc.prctl  # the child must not look up a symbol


def _file_in_memory() -> int:
    """Some builds of Python lack ``os.memfd_create``. Raises OSError, or AttributeError with a very old libc."""
    if (descriptor := int(_libc.memfd_create(b"dump", MFD_CLOEXEC))) < 0:
        raise OSError(number := ctypes.get_errno(), os.strerror(number))
    return descriptor


class ChildDumper(Dumper):
    """Starts the children of one server, until one of them fails."""

    def __init__(self) -> None:
        self._has_failed = False

    def start(self, dump: Callable[[], bytes]) -> Slices | None:
        """Returns the slices of a dump of the present state. None: the caller must dump the state itself."""
        if not self._has_failed and signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:
            self._fail("this process ignores SIGCHLD, so it cannot wait for a child")
        if not self._has_failed:
            try:
                child = _DumpingChild(dump, self._fail)
            except (OSError, AttributeError) as error:
                self._fail(f"cannot fork: {error}")
            else:
                return Slices(child.slices(), child.close, child.wait)
        return None

    def _fail(self, reason: str) -> None:
        self._has_failed = True
        log.error(FAILED, reason)


class _DumpingChild:
    """The parent's handle of one child. Invariant: a dump is read only after its child has exited with DUMPED."""

    def __init__(self, dump: Callable[[], bytes], on_failed: Callable[[str], None]) -> None:
        self._on_failed, self._ends_at = on_failed, time.monotonic() + LIMIT_S
        self._cpu_times: list[str] = []
        self._ran_at = time.monotonic()
        with ExitStack() as files, ExitStack() as forking:
            # Unlike a pipe, a file in memory lets the child end at once, which frees its copy of the state.
            self._file = files.enter_context(open(_file_in_memory(), "w+b"))
            self._reason, reason = os.pipe()  # readable when the child has failed or ended
            files.callback(os.close, self._reason)
            forking.callback(os.close, reason)
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
            forking.callback(signal.pthread_sigmask, signal.SIG_SETMASK, mask)
            forking.enter_context(
                warnings.catch_warnings(action="ignore", category=DeprecationWarning)
            )  # of threads
            parent, self._pid = os.getpid(), os.fork()
            if not self._pid:
                self._write(dump, parent, reason)
            self._files = files.pop_all()

    def _write(self, dump: Callable[[], bytes], parent: int, reason: int) -> NoReturn:
        try:
            gc.disable()
            if _prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0) or os.getppid() != parent:
                raise OSError("the child could outlive the server")
            logging.disable()
            sys.stdout = sys.stderr = io.StringIO()
            with suppress(OSError):  # if CPU time or memory is short, the server comes first
                Path("/proc/self/oom_score_adj").write_bytes(b"1000")
            with suppress(OSError):
                lower_priority()
            for each in descriptors() - {self._file.fileno(), reason}:
                os.close(each)
            resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))
            self._file.write(dump())
            self._file.flush()
            os._exit(DUMPED)
        except BaseException as error:
            text = f"{type(error).__name__}: {error}"
            if isinstance(error, OSError) and error.errno == errno.EMFILE:
                text = f"`dump` has tried to open a file or to import a module, at {error.filename}"
            os.write(reason, text.encode(errors="replace")[:REASON_BYTES_MAX])
        finally:
            os._exit(1)

    def wait(self) -> bool:
        """Waits briefly. Returns whether the child has ended, or must be ended. Any thread may call this."""
        poll = select.poll()
        poll.register(self._reason, select.POLLIN)
        return bool(poll.poll(WAIT_MS)) or self._hangs()

    def _hangs(self) -> bool:
        now = time.monotonic()
        with suppress(OSError):  # fields 14 and 15 of proc_pid_stat(5)
            if (
                cpu_times := Path(f"/proc/{self._pid}/stat").read_text().rpartition(")")[2].split()[11:13]
            ) == self._cpu_times:
                return now > min(self._ends_at, self._ran_at + IDLE_S)
            self._cpu_times, self._ran_at = cpu_times, now
        return now > self._ends_at

    def slices(self) -> Iterator[bytes]:
        """Yields the dump, after waiting for it. Raises SnapshotAbandoned if the child has failed."""
        while not self.wait():
            pass
        os.set_blocking(self._reason, False)
        try:
            reason = os.read(self._reason, REASON_BYTES_MAX).decode(errors="replace")
        except BlockingIOError:
            reason = f"the child was idle for {IDLE_S} s, or has not finished within {LIMIT_S} s"
        if reason or (code := self._end()) != DUMPED:
            self.close()
            self._on_failed(
                reason or f"the child has ended with the status {code}. -9 often means a lack of memory"
            )
            raise SnapshotAbandoned
        self._file.seek(0)
        yield from iter(partial(self._file.read, SLICE_BYTES), b"")

    def _end(self) -> int:
        """Returns the child's exit code. One that is already exiting keeps its code."""
        pid, self._pid = self._pid, 0
        os.kill(pid, signal.SIGKILL)
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    def close(self) -> None:
        """Does not wait for a child that still runs. It has a low priority, and must free its copy of the state."""
        pid, self._pid = self._pid, 0
        self._files.close()
        if pid:
            os.kill(pid, signal.SIGKILL)
            with suppress(RuntimeError):  # without a free thread, a zombie remains
                threading.Thread(target=os.waitpid, args=(pid, 0), name="dump-reaper", daemon=True).start()
