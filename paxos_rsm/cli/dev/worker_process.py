"""Starts and kills the workers of ``paxos-rsm dev``. This is the reloader's side; ``worker.py`` runs in the process."""

import signal
import socket
import subprocess
from contextlib import suppress

from paxos_rsm.cli.dev.descendants import Descendants, kill_with_descendants
from paxos_rsm.cli.dev.folder import DevFolder
from paxos_rsm.util.interpreter import module_command


class DevWorker:
    """A process that imports the server at once, and the user's code only after :meth:`serve`.

    A pair of sockets connects it to the reloader. The worker receives the listening socket through that pair, and ends
    when the pair closes, so it never outlives the reloader.
    """

    def __init__(self, machine_name: str, folder: DevFolder, stub_command: str) -> None:
        self._control, workers_end = socket.socketpair()
        with workers_end:
            arguments = [machine_name, str(folder.path), stub_command, str(workers_end.fileno())]
            self._process = subprocess.Popen(
                [*module_command("paxos_rsm.cli.dev.worker"), *arguments],
                pass_fds=[workers_end.fileno()],
                preexec_fn=_ignore_ctrl_c,
            )

    def serve(self, listener: socket.socket) -> None:
        with suppress(OSError):  # the worker has ended, which `exit_status` reports
            socket.send_fds(self._control, [b"!"], [listener.fileno()])

    def exit_status(self) -> int | None:
        """Returns None while the worker runs, and a negative number if a signal has ended it."""
        return self._process.poll()

    def close(self) -> None:
        """Kills the worker, and ends the processes that the user's code has started."""
        if self.exit_status() is None:  # a worker that has exited has terminated them itself
            kill_with_descendants(self._process, Descendants(self._process.pid))
        self._control.close()


def _ignore_ctrl_c() -> None:
    """Keeps Ctrl-C from printing a traceback while the worker still imports its modules."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
