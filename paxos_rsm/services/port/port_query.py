"""Executes a query for a plain gRPC client. A stream is a series of queries, each of which gives a *page*."""

from typing import Any

from paxos_rsm import errors
from paxos_rsm.calls.embedded_client import STEP_S, STOPPED
from paxos_rsm.calls.methods import status_of_error
from paxos_rsm.calls.reads.queries import UNCONFIRMED, PendingQuery
from paxos_rsm.calls.reads.stream_lanes import StreamLane
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.metadata import encode_metadata
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.net.paused import PAUSED
from paxos_rsm.services.machine.service_machine import local_state_of
from paxos_rsm.services.machine.streams import WAS_FULL
from paxos_rsm.services.messages import calls
from paxos_rsm.services.port.resources import PortResources


def lane_of(query: bytes) -> StreamLane | None:
    """Returns the lane in which the query of a stream waits for its turn. None for a watch."""
    seen = calls.decode_call(query).seen
    if not seen:
        return StreamLane.FIRST_RUN
    if seen[-1] == WAS_FULL:
        return StreamLane.LONG_LIST
    return None


class PortQuery(PendingQuery):
    """One query of a call, until its answer or its page. Implements Expiring.

    A call has one such object at a time. A new one takes over for the next page, and after ``WAIT_S`` without a
    change, so that a member that is cut off notices that.
    """

    def __init__(self, port: PortResources, call: ServerCall, request: bytes, *, is_stream: bool) -> None:
        super().__init__(port.queries, request, serializable=False, wait_s=calls.WAIT_S)
        self.is_paced = is_stream
        self._port = port
        self._call = call
        self._is_stream = is_stream

    # ---- waiting for a state that is new enough ------------------------------------------------------------

    def start(self) -> None:
        """Begins with a read index."""
        if self._queries.waiting.closed:
            self._call.fail(StatusCode.UNAVAILABLE, STOPPED)
        elif not self._call.is_over:
            self._call.on_end = self.cancel
            self._port.awaiting_leader.add(self)
            self.begin()

    def follow(self) -> None:
        """Continues a stream. This member's state never goes back, so that needs no read index."""
        self._call.on_drained = None
        if not self._call.is_over:
            self._call.on_end = self.cancel
            self._confirmed(0)

    def expire(self) -> None:
        """Fails a query that has waited too long for a leader."""
        is_paused = self._has_new_time and not self._queries.replica.executes_commands
        self._call.fail(StatusCode.UNAVAILABLE, PAUSED if is_paused else UNCONFIRMED)

    def _fail(self, error: errors.PaxosRsmError) -> None:
        """Asks again until :meth:`expire`, so that the query outlasts an election. A blockage can last much longer."""
        if self._queries.replica.is_blocked:
            self._call.fail(StatusCode.UNAVAILABLE, str(error))
        else:
            self._queries.loop.call_later(STEP_S, self.begin)

    def _confirmed(self, applied_slot: int | None) -> None:
        if applied_slot is not None:
            self._port.awaiting_leader.discard(self)
        super()._confirmed(applied_slot)

    def _woken(self, has_changed: bool) -> None:
        if has_changed:
            super()._woken(has_changed)
        else:
            PortQuery(self._port, self._call, self._request, is_stream=self._is_stream).start()

    # ---- executing -----------------------------------------------------------------------------------------

    def _due(self) -> None:
        """Executes the query. If its result finds no memory, the result is dropped, and the query runs again later."""
        call = self._call
        if not self._port.reserve_for_execution(call, self._due):
            return
        try:
            result = self._execute_page() if self._is_stream else self._execute()
            has_old_time = self._queries.waiting.time.was_old()
        except Exception as error:
            self._execution_failed(error)
            return
        is_empty = result == calls.NO_ANSWER
        if self._postpone(self._request, is_empty=is_empty, has_old_time=has_old_time):
            self._note_postponed(waits_for_change=is_empty)
        elif self._port.reserve_for_result(call, result, self._due):
            self._send(result)

    def _execute(self) -> Any:
        return self._queries.execute(self._queries.replica.state.query, self._request, None)

    def _execute_page(self) -> Any:
        """While memory is short, a stream gets small pages, so that no slow reader must be ended."""
        limits = local_state_of(self._port.machine).stream_limits
        budget = self._call.calls.budget
        limits.is_memory_short = budget is not None and budget.answers.is_filling
        try:
            return self._execute()
        finally:
            limits.is_memory_short = False

    def _execution_failed(self, error: Exception) -> None:
        if isinstance(error, errors.Unavailable) and self._is_woken:  # a snapshot is replacing the state
            self._postpone(self._request, is_empty=True)
        elif isinstance(error, errors.PaxosRsmError):
            self._call.fail(*status_of_error(error))
        else:
            self._call.fail(*status_of_error(self._queries.failure(error)))

    def _note_postponed(self, *, waits_for_change: bool) -> None:
        """Gives up the call's claims on memory while it waits."""
        call = self._call
        if self._has_new_time:  # only a leader can log that time
            self._port.awaiting_leader.add(self)
        if waits_for_change:
            call.waits_for_change = True
        call.mark_request_idle()
        call.response_memory.end_reservation()

    # ---- answering -----------------------------------------------------------------------------------------

    def _send(self, result: bytes) -> None:
        try:
            if self._is_stream:
                self._send_page(result)
            else:
                self._call.answer(calls.response_of(result))
        except StatusError as error:
            self._call.fail(error.code, error.details, encode_metadata(error.trailers))

    def _send_page(self, result: bytes) -> None:
        """Sends a page of a stream. The next query begins when the client has taken it."""
        call = self._call
        page = calls.decode_result(result)
        if page.streamed:  # grpcio closes a connection that has many empty frames
            call.send(*page.streamed)
        call.response_memory.end_reservation()
        if not page.next_query:
            calls.response_of(result)  # raises the status of a failure
            call.finish()
            return
        call.send_first_head()  # tells the client that a watch has begun, even without a response
        following = PortQuery(self._port, call, page.next_query, is_stream=True)
        if call.has_unsent:
            call.on_drained = following.follow
        else:
            following.follow()
