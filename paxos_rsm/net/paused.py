"""How callers learn that an upgrade or an undo keeps a service from executing their command."""

from paxos_rsm.errors import Unavailable

NOT_EXECUTED_YET = b"\xb0\x06\x0e\xba\x06%not executed: the service is starting"
"""The result of a command that was logged while its service was starting or paused, or behind a command of
the same method that was undone. The sender repeats the command.

It is ``STARTING`` of ``services/messages/calls.py``, for the layers that do not load a service's messages.
"""
FIRST_RESEND_S = 0.005
"""Seconds that a client waits if it has repeated such a command in vain. They double with each further refusal."""
RESEND_S = 0.1
"""Maximum seconds of that wait."""
LAST_ATTEMPT_S = 0.25
"""Minimum seconds left for a resend. With less, the result could come too late, and the outcome would be unknown."""
PAUSED = "not executed: this call waits until every member runs the new code, or is removed"
PAUSED_OR_UNDOING = (
    "not executed: the service has deferred this call until its timeout. Either an upgrade waits until every member "
    "runs the new code, or other calls of its method raise exceptions. The server log says which"
)
"""A client over the network gets the same result in both cases."""


class CommandDeferred(Unavailable):
    """A pause or a series of undos has outlasted the timeout of a command, which was not executed."""
