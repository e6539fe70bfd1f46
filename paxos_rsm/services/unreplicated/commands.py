"""Gives the commands of a method with :func:`not_replicated` their idempotency keys, and counts their outcomes.

A retry runs the whole method again. So each command gets a key that is derived from the caller's, and the retry gets
the first result of every command that has already run:

1. The key is ``"KEY PATH N"``: the caller's key, the path of the outer method, and a number that counts the calls of
   this command from 1. A retry may reach another release, so this format is permanent.
2. After the first response, no key is derived, because a long stream would fill the table of keys.
3. If a command may have run and the method may be cleaning up, a command that needs a derived key fails. Otherwise
   the cleanup could undo the earlier command, whose success a retry then gets from its key.
"""

from collections import Counter

from paxos_rsm.errors import ClientError, UnknownOutcome
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.callers.channel import ServiceError, rpc_error
from paxos_rsm.services.messages.calls import UNEXECUTED_RESULTS
from paxos_rsm.services.unreplicated.link import CallLink

NO_UNDO = "the call has ended, and a retry with its idempotency key would rely on its commands so far"


class CallCommands:
    """The client behind ``context.channel`` in one call. It keeps that call's progress up to date."""

    def __init__(self, link: CallLink, method_path: str, callers_key: str | bytes) -> None:
        """``callers_key`` is empty if the call has no idempotency key."""
        self._link = link
        self._method_path = method_path
        self._callers_key = callers_key
        self._derived_keys: Counter[str] = Counter()
        """Number of keys so far, by the path of the command."""
        self._progress = link.progress
        self._progress.has_key = bool(callers_key)

    def next_key(self, command_path: str) -> str | None:
        """Returns the key for the next call of a command, or None if it gets none. Raises grpc.RpcError by rule 3."""
        if not self._progress.has_key or self._progress.has_responded:
            return None
        if self._progress.may_have_run and self._link.may_be_cleaning_up():
            raise rpc_error(StatusCode.CANCELLED, NO_UNDO)
        self._derived_keys[command_path] += 1
        return f"{self._callers_key!s} {self._method_path} {self._derived_keys[command_path]}"

    def submit(self, command: bytes, timeout_s: float | None) -> bytes:
        self._progress.maybe_executed += 1
        try:
            result = self._link.submit(command, timeout_s)
        except UnknownOutcome:
            raise
        except (ClientError, ServiceError):  # the link has refused it
            self._progress.maybe_executed -= 1
            raise
        if result in UNEXECUTED_RESULTS:
            self._progress.maybe_executed -= 1
        return result

    def query(self, request: bytes, wait_s: float = 0, timeout_s: float | None = None) -> bytes:
        return self._link.query(request, wait_s, timeout_s)
