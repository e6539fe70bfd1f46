"""Errors of the test tools, as distinct from errors of the tested servers."""

from paxos_rsm.errors import PaxosRsmError


class LocalClusterError(PaxosRsmError):
    """The cluster did not do what was requested in time. The message may end with the last lines of a server's log."""

    @property
    def headline(self) -> str:
        """The message in one line, with only the last line of the log."""
        first, *log = str(self).splitlines()
        return f"{first}: {log[-1].partition('| ')[2]}" if log else first


class FaultUnavailable(LocalClusterError):
    """This machine cannot inject the requested fault. A test should skip, with the message as the reason."""
