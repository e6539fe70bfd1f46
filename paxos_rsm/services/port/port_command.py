"""Executes a command for a plain gRPC client, through the member's own session.

That session carries the command through elections. But a lost connection leaves the outcome unknown, so a client that
retries needs an idempotency key.

A call usually waits only for the session's timeout, so that its caller can try another member. A call with a deadline
but no key waits until that deadline, because giving up earlier would only lose the outcome. That exception does not
apply at a member whose new code waits for a pause, because the others may be serving.
"""

import math
from functools import partial

from paxos_rsm import errors
from paxos_rsm.calls.embedded_client import STOPPED
from paxos_rsm.calls.methods import status_of_error
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.metadata import encode_metadata
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.services.messages import calls
from paxos_rsm.services.port.resources import PortResources
from paxos_rsm.services.port.resting import RestingCall

NO_LEADER = "not executed: this server has no leader; use another one"


class PortCommand(RestingCall):
    """A call that waits for the result of its command. Implements Waiter and Expiring.

    Its command counts against the port's capacity until the call ends, however that happens.
    """

    def __init__(self, port: PortResources, call: ServerCall, command: bytes, *, has_key: bool) -> None:
        self._port = port
        self._call = call
        self.path, self.connection = call.path, id(call.connection)
        self.request_hash = hash(call.request)
        self._command = command
        self._has_key = has_key
        port.free_command_bytes -= len(command)
        call.on_end = self._release

    def _release(self) -> None:
        self._port.free_command_bytes += len(self._command)
        self._port.awaiting_leader.discard(self)
        self._port.client.forget(self)

    def send(self) -> None:
        """Sends the command as soon as there is memory for its response."""
        port = self._port
        call = self._call
        if port.queries.waiting.closed:
            call.fail(StatusCode.UNAVAILABLE, STOPPED)
            return
        if not port.reserve_for_execution(call, self.send):
            return
        if call.incoming is not None:
            call.incoming.arrived()  # after a wait for memory, the budget would take the client for slow
        if self._has_key or call.deadline is None or port.queries.replica.awaits_pause:
            timeout_s = None  # that of the session
        else:
            timeout_s = math.inf
            port.awaiting_leader.add(self)
        try:
            port.client.send(self._command, self, timeout_s)
        except errors.PaxosRsmError as error:
            self.set_exception(error)

    def expire(self) -> None:
        """Sends the caller to another member if the command has never left this one. Otherwise checks again later."""
        if self._port.client.lacks_leader(self):
            self._call.fail(StatusCode.UNAVAILABLE, NO_LEADER)
        elif not self._call.is_over:
            self._port.awaiting_leader.add(self)

    def done(self) -> bool:
        return self._call.is_over

    def set_result(self, result: bytes) -> None:
        """Sends the result to the caller as soon as there is memory for it."""
        call = self._call
        self._port.client.forget(self)
        self._port.resting.note_result(self, result)
        if not self._port.reserve_for_result(call, result, partial(self.set_result, result)):
            return
        try:
            call.answer(calls.response_of(result, self._command))
        except StatusError as error:
            call.fail(error.code, error.details, encode_metadata(error.trailers))

    def set_exception(self, error: BaseException) -> None:
        if calls.may_retry(error, has_key=self._has_key):
            error = errors.Unavailable(str(error))
        self._call.fail(*status_of_error(error))
