"""How callers learn that an upgrade keeps a service from executing their command."""

from paxos_rsm.errors import Unavailable

NOT_EXECUTED_YET = b"\xb0\x06\x0e\xba\x06%not executed: the service is starting"
"""The result of a command that was logged while its service was starting or paused, or behind a command of
the same method that was undone. The sender repeats the command.

It is ``STARTING`` of ``servicer/messages/calls.py``, for the layers that do not load a service's messages.
"""
RESEND_S = 0.1
"""Seconds after which a client repeats such a command."""
LAST_ATTEMPT_S = 0.25
"""Minimum seconds left for that. With less, the result could come too late, and the outcome would be unknown."""
PAUSED = "this call waits until every member runs the new code, or is removed"
NOT_EXECUTED_IN_TIME = (
    f"not executed: {PAUSED}. If no upgrade is in progress, other calls of its method keep raising exceptions"
)


class ServicePaused(Unavailable):
    """A pause has outlasted the timeout of a command, which was not executed."""

    def __init__(self, message: str = f"not executed: {PAUSED}") -> None:
        super().__init__(message)
