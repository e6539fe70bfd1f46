"""The processes of a user's command, and how to signal all of them. Needs Linux or macOS.

Without a terminal, the command has its own process group in a new session, and the job is that session.

With a terminal, the command stays in the process group of its caller. Only one group can read a terminal, and other
commands of a pipeline or a calling script need it too. The job is then the command's descendants in this session.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

PR_SET_CHILD_SUBREAPER = 36
"""Operation of prctl(2) that makes a process the parent of its orphaned descendants."""
EXIT_POLL_S = 0.05
"""Seconds between checks for the end of a job."""
LIST_PROCESSES = ("/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "stat=")


class ShellJob:
    """A running command and the processes that it has started, except those that have called ``setsid``."""

    def __init__(self, pid: int, guardian: int, session: int) -> None:
        self.pid = pid
        self.guardian = guardian
        """Process id of the command's parent, which is not part of the job."""
        self.session = session
        self._known = {pid}
        """The result of the last listing. They stay members if their parent ends."""

    def members(self) -> set[int]:
        """Returns the ids of the processes that still run."""
        parents = dict(_running_processes(self._may_be_member))
        if self.session == self.guardian:
            self._known = set(parents)
        else:
            found = self._known & parents.keys() | {self.guardian}
            while children := {pid for pid, parent in parents.items() if parent in found} - found:
                found |= children
            self._known = found - {self.guardian}
        return self._known

    def _may_be_member(self, pid: int) -> bool:
        try:
            return pid != self.guardian and (pid in self._known or os.getsid(pid) == self.session)
        except OSError:
            return False

    def forget_command(self) -> None:
        """Notes that the command's own process was reaped, so another process may get its id."""
        self._known.discard(self.pid)

    def terminate(self) -> None:
        """Asks all processes to end, including stopped ones."""
        if members := self.members():
            self._send(signal.SIGTERM, members)
            self._send(signal.SIGCONT, members)

    def kill(self) -> None:
        """Kills all processes, and waits until they have ended. This includes any that we may not signal."""
        self._send(signal.SIGKILL, self._known)  # at once, because listing processes takes time
        while members := self.members():
            self._send(signal.SIGKILL, members)
            time.sleep(EXIT_POLL_S)

    def _send(self, number: int, members: set[int]) -> None:
        """Signals each process once. The command is first, so that a script does not go on to its next line."""
        has_group = self.session == self.guardian
        if has_group and members:
            with suppress(OSError):
                os.killpg(self.pid, number)  # also reaches a child that was forked after the listing
        for pid in sorted(members, key=lambda pid: (pid != self.pid, pid)):
            with suppress(OSError):  # it has ended, or belongs to another user
                if not has_group or os.getpgid(pid) != self.pid:
                    os.kill(pid, number)


def start_job(command: list[str], environment: dict[str, str]) -> "tuple[ShellJob, subprocess.Popen[bytes]]":
    """Starts a command. The calling process leaves its session, so signals for its former group miss it.

    Raises OSError if the command cannot be started.
    """
    descriptors = inherited_descriptors()
    if _has_terminal():
        _adopt_orphans()
        session = os.getsid(0)
        process = subprocess.Popen(command, env=environment, pass_fds=descriptors)
        os.setsid()
    else:
        os.setsid()
        session = os.getpid()
        process = subprocess.Popen(command, env=environment, pass_fds=descriptors, process_group=0)
    return ShellJob(process.pid, os.getpid(), session), process


def inherited_descriptors() -> list[int]:
    """Returns the descriptors that this process has inherited. Those that Python opens are not inheritable.

    With ``close_fds=False`` instead, Python may use posix_spawn, which makes the command ignore two signals of glibc.
    """
    found = []
    for number in map(int, os.listdir("/proc/self/fd" if sys.platform == "linux" else "/dev/fd")):
        with suppress(OSError):  # the descriptor of the listing is closed
            if os.get_inheritable(number):
                found.append(number)
    return found


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
    except OSError:
        return False
    return True


def _adopt_orphans() -> None:
    """Keeps a process among our descendants when its parent ends. Only Linux can."""
    if sys.platform == "linux":
        with suppress(ImportError, OSError):  # Python may be built without ctypes
            import ctypes

            ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def _running_processes(is_wanted: Callable[[int], bool]) -> Iterator[tuple[int, int]]:
    """Yields the id and the parent of each wanted process that is not a zombie."""
    if sys.platform != "linux":
        for line in subprocess.run(LIST_PROCESSES, capture_output=True, check=True).stdout.splitlines():
            pid, parent, state = line.split()
            if not state.startswith(b"Z") and is_wanted(int(pid)):
                yield int(pid), int(parent)
        return
    for number in filter(is_wanted, map(int, filter(str.isdecimal, os.listdir("/proc")))):
        with suppress(OSError, ValueError), open(f"/proc/{number}/stat", "rb", buffering=0) as file:
            # In this file, more[15] is the number of threads.
            state, parent, *more = file.read().rpartition(b")")[2].split()
            if state != b"Z" or int(more[15]) > 1:  # other threads may outlive the main thread
                yield number, int(parent)


def can_list_processes() -> bool:
    """Whether jobs work here. They do not on Windows, or in a sandbox without ``/proc``."""
    needed = f"/proc/{os.getpid()}/stat" if sys.platform == "linux" else LIST_PROCESSES[0]
    return hasattr(os, "setsid") and os.path.exists(needed)
