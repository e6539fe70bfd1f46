"""The guardian: a small process between ``paxos-rsm`` (the wrapper) and a user's command, which ends the command's job.

It acts even if the wrapper is killed or stopped. Both exchange JSON arrays over a socket, one per line:

=========================  ========================================================================================
``lease TERM_AT KILL_AT``  from the wrapper, after each renewal: when to send SIGTERM and SIGKILL, by ``steady_s``
``run COMMAND ENV GRACE``  from the wrapper, once. GRACE is the maximum seconds between SIGTERM and SIGKILL
``lost GRACE``             from the wrapper: the lease is lost, so send SIGKILL within GRACE seconds
``started PID OWN SID``    from the guardian: the arguments of a ``ShellJob``. Or ``failed ERRNO``
``exited CODE``            from the guardian: the command has ended. Or ``expired``: the lease was not renewed
``leave``                  from the wrapper: exit, and let background processes run on
``end``                    from the wrapper: end the job, then exit. A closed socket means the same
``ended``                  from the guardian: all processes of the job have ended
=========================  ========================================================================================

This module starts once for each command, so it imports little.
"""

import json
import math
import os
import select
import signal
import sys
from contextlib import suppress

from paxos_rsm.util.os.job import EXIT_POLL_S, ShellJob, start_job
from paxos_rsm.util.os.steady_clock import steady_s

ENDING_SIGNALS = ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGALRM")
"""The signals that people and supervisors use to end a process."""
CLOCK_POLL_S = 0.25
"""Maximum seconds between clock checks. Timeouts do not count the time in which the machine sleeps."""
Request = tuple[list[str], dict[str, str], float]  # the arguments of ``run``


class Guardian:
    def __init__(self, channel: int) -> None:
        os.set_inheritable(channel, False)  # or the wrapper would not notice the death of this process
        self._channel = channel
        self._received = b""
        self._woken, wake = os.pipe()
        os.set_blocking(wake, False)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        self._sources = [channel, self._woken]
        self._term_at = self._kill_at = math.inf
        self._request: Request | None = None
        self._last_order = ""
        """``leave`` or ``end``, once the wrapper has decided."""

    def run(self) -> None:
        while self._request is None and not self._last_order:
            self._wait(CLOCK_POLL_S)
        if self._request is None or self._last_order:
            return
        if steady_s() >= self._term_at:
            self._report("expired")
            return
        command, environment, grace_s = self._request
        try:
            job, _process = start_job(command, environment)  # a deleted Popen would take the exit status
        except OSError as error:
            self._report("failed", error.errno)
            return
        self._report("started", job.pid, job.guardian, job.session)
        self._guard(job, grace_s)

    def _guard(self, job: ShellJob, grace_s: float) -> None:
        """Waits for the wrapper's last order or the lease's expiry. Ends the job unless the order is ``leave``."""
        while not self._last_order and steady_s() < self._term_at:
            self._wait(self._term_at - steady_s())
            self._reap(job)
        if not self._last_order:
            self._report("expired")
        if self._last_order != "leave":
            self._end(job, steady_s() + grace_s)

    def _end(self, job: ShellJob, grace_ends_at: float) -> None:
        """Returns when all processes have ended. Renewals of the lease still count meanwhile."""
        job.terminate()
        while (left_s := min(grace_ends_at, self._kill_at) - steady_s()) > 0 and job.members():
            self._wait(min(left_s, EXIT_POLL_S))
        job.kill()
        self._reap(job)
        self._report("ended")

    def _reap(self, job: ShellJob) -> None:
        """Collects all ended children, and reports the command's exit code if it is among them."""
        with suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if ended[0] == job.pid:
                    job.forget_command()
                    self._report("exited", os.waitstatus_to_exitcode(ended[1]))

    def _wait(self, timeout_s: float) -> None:
        """Waits for a signal or a message from the wrapper, and records the messages."""
        ready = select.select(self._sources, [], [], min(max(timeout_s, 0), CLOCK_POLL_S))[0]
        if self._woken in ready:
            os.read(self._woken, 4096)
        if self._channel not in ready:
            return
        data = b""
        with suppress(ConnectionError):
            data = os.read(self._channel, 1 << 20)
        if not data:
            self._sources.remove(self._channel)
            self._last_order = self._last_order or "end"
        *lines, self._received = (self._received + data).split(b"\n")
        for line in lines:
            match json.loads(line):
                case ["lease", term_at, kill_at]:
                    self._term_at, self._kill_at = term_at, kill_at
                case ["run", command, environment, grace_s]:
                    self._request = command, environment, grace_s
                case ["lost", grace_s]:
                    self._kill_at = min(self._kill_at, steady_s() + grace_s)
                case [order]:
                    self._last_order = order

    def _report(self, *words: object) -> None:
        with suppress(OSError):  # the wrapper has died
            os.write(self._channel, encode(*words))


def encode(*words: object) -> bytes:
    return json.dumps(words).encode() + b"\n"


def main() -> None:
    """Runs the guardian. The last argument is the descriptor of its socket."""
    wrapper = os.getppid()

    def forward(number: int, _frame: object) -> None:
        if os.getppid() == wrapper:
            os.kill(wrapper, number)

    # The command inherits an ignored signal, as nohup intends, but not a handler.
    for name in ENDING_SIGNALS:
        if signal.getsignal(signal.Signals[name]) != signal.SIG_IGN:
            signal.signal(signal.Signals[name], forward)
    signal.signal(signal.SIGCHLD, lambda _number, _frame: None)  # ends the wait
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGINT])
    Guardian(int(sys.argv[-1])).run()


if __name__ == "__main__":
    main()
