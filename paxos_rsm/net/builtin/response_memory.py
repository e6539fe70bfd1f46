"""The memory of a call's responses in the server's budget (memory_budget.py).

A method reserves memory before it produces a large response. A stream also counts the *backlog* that it has queued for
its client. While memory is short, a client with unread responses must read them before it gets more.
"""

import asyncio
import functools
from collections import deque
from collections.abc import Callable
from typing import Protocol

from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.limits import SMALL_BYTES
from paxos_rsm.net.builtin.memory_budget import BACKLOG_FREE_BYTES, CHECK_S, Allocation


class RespondingCall(Protocol):
    """The call that sends the responses: see :class:`~paxos_rsm.net.builtin.server_call.ServerCall`."""

    @property
    def is_over(self) -> bool:
        """Whether the call has ended, or the client has left."""
        ...

    def evict(self, reason: str) -> None:
        """Ends the call to free its memory."""
        ...

    def mark_request_idle(self) -> None:
        """Lets other large requests begin while the response to this unary request waits for memory."""
        ...

    def count_unsent_as_reserved(self) -> None:
        """Counts the data in the stream's send queue as reserved memory, until it is sent."""
        ...


class ResponseMemory:
    """Counts one call's responses in the memory budget before they reach the stream's send queue.

    It holds the reservation for the next large response, and an allocation for the backlog that the handler has queued.
    Invariant: a call that is over has neither.
    """

    __slots__ = ("_call", "_connection", "_reservation", "backlog")

    def __init__(self, call: RespondingCall, connection: Connection) -> None:
        self._call = call
        self._connection = connection
        self._reservation: Allocation | None = None
        """The reservation for the next response."""
        self.backlog: Allocation | None = None
        """Counts the queue that the method has for the client; see :meth:`count_backlog`."""

    @property
    def has_reservation(self) -> bool:
        """Whether the call holds a reservation, or waits for one."""
        return self._reservation is not None

    def try_reserve(self, size_bytes: int, resume: Callable[[], None]) -> bool:
        """Reserves memory for a response of about this size. Returns whether the method may produce it now.

        Otherwise ``resume`` is called when the memory is reserved, unless the call ends first. The call keeps its
        reservation, with the latest size, until the response is sent. A stream must then call :meth:`end_reservation`.
        """
        budget, reservation = self._connection.budget, self._reservation
        if budget is None or size_bytes <= SMALL_BYTES or self._call.is_over:
            return True
        if reservation is None:
            reservation = self._reservation = Allocation(
                budget.answers, self._connection.peer, self._call.evict
            )
            if not reservation.ask(size_bytes, resume):
                self._call.mark_request_idle()
        elif reservation.is_reserved:
            reservation.count(size_bytes)
        return reservation.is_reserved

    async def reserve(self, size_bytes: int) -> None:
        """Waits until memory is reserved for a response of about this size. See :meth:`try_reserve`."""
        is_reserved = asyncio.Event()
        if not self.try_reserve(size_bytes, is_reserved.set):
            await is_reserved.wait()

    def end_reservation(self) -> None:
        """Ends a stream's reservation, after its response was passed to ``send`` or is no longer needed."""
        reservation, self._reservation = self._reservation, None
        if reservation is not None:
            reservation.release()
            self._call.count_unsent_as_reserved()

    def count_backlog(self, size_bytes: int, *, are_events: bool = False) -> None:
        """Records in the memory budget that the handler has ``size_bytes`` queued for the client.

        A queue of up to ``BACKLOG_FREE_BYTES`` is not counted. ``are_events`` selects the pool for events.
        """
        budget = self._connection.budget
        if size_bytes > BACKLOG_FREE_BYTES and budget is not None and not self._call.is_over:
            if self.backlog is None:
                pool = budget.events if are_events else budget.answers
                self.backlog = Allocation(pool, self._connection.peer, self._call.evict)
            self.backlog.count(size_bytes)
        elif self.backlog is not None:
            self.backlog.release()
            self.backlog = None

    def waits_for_client(self, resume: Callable[[], None]) -> bool:
        """Returns True if the client must first read earlier responses. ``resume`` is called when it has."""
        connection = self._connection
        if connection.unsent_bytes <= SMALL_BYTES or not _must_read_first(connection):
            return False
        if connection.waiting is None:
            connection.waiting = deque()
            asyncio.get_running_loop().call_later(CHECK_S, _poll_reads, connection)
        connection.waiting.append(functools.partial(self._resume_unless_over, resume))
        return True

    def _resume_unless_over(self, resume: Callable[[], None]) -> None:
        if not self._call.is_over:
            resume()

    def release(self) -> None:
        for allocation in (self._reservation, self.backlog):
            if allocation is not None:
                allocation.release()
        self._reservation = self.backlog = None


def _must_read_first(connection: Connection) -> bool:
    """Whether the client must read its queued responses before it gets more, because memory is short."""
    budget = connection.budget
    return budget is not None and budget.answers.is_under_pressure and connection.unsent_bytes > SMALL_BYTES


def continue_reads(connection: Connection) -> None:
    """Resumes the calls that waited for their client to read earlier responses, until it falls behind again."""
    while connection.waiting and not _must_read_first(connection):
        connection.waiting.popleft()()


def _poll_reads(connection: Connection) -> None:
    """Periodically retries the calls that wait for their client to read, because others may have freed memory."""
    continue_reads(connection)
    if connection.waiting:
        asyncio.get_running_loop().call_later(CHECK_S, _poll_reads, connection)
    else:
        connection.waiting = None
