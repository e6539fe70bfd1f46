"""Ends the processes that a worker or a stub command of ``paxos-rsm dev`` has started.

A process group would be simpler, but a worker in its own group could not read the terminal, and Ctrl-Z would miss it.
"""

import os
import signal
import time
from contextlib import suppress
from subprocess import Popen

from paxos_rsm.util.os.job import EXIT_POLL_S, ShellJob, can_list_processes

GRACE_S = 1.0
"""Seconds from SIGTERM to SIGKILL. The resource tracker of multiprocessing uses them to clean up."""


class Descendants:
    """The processes below one process, except those that have left our session.

    A process is known from the first listing that finds it, and stays known if its parent ends. An orphan that no
    listing has found is lost. Where processes cannot be listed, there are no descendants.
    """

    def __init__(self, ancestor_pid: int) -> None:
        self._job = ShellJob(ancestor_pid, guardian=ancestor_pid, session=os.getsid(0))
        self._can_list = can_list_processes()

    def list_running(self) -> set[int]:
        return self._job.members() if self._can_list else set()

    def terminate(self) -> None:
        """Sends SIGTERM, and does not wait."""
        if self._can_list:
            self._job.terminate()

    def end(self) -> None:
        """Sends SIGTERM, and SIGKILL to those that outlast the grace period. Ctrl-C cuts that period short."""
        deadline_s = time.monotonic() + GRACE_S
        try:
            self.terminate()
            while self.list_running() and time.monotonic() < deadline_s:
                time.sleep(EXIT_POLL_S)
        finally:
            # Waiting after SIGKILL could take forever, because we may lack the right to signal a process.
            for pid in self.list_running():
                with suppress(OSError):
                    os.kill(pid, signal.SIGKILL)


def kill_with_descendants(process: Popen[bytes], descendants: Descendants) -> None:
    """Kills a process without asking, because it may hang or wait in a debugger. Then ends its descendants."""
    has_descendants = bool(descendants.list_running())  # first, because the kill makes them orphans
    process.kill()
    if has_descendants:
        descendants.end()
    process.wait()  # last, so that no other process gets its ID during the listings
