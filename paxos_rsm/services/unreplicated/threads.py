"""Gives each call of a method with :func:`not_replicated` a thread at a member, so that the method may block."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Generator
from contextlib import closing, suppress
from functools import partial
from mmap import ACCESS_COPY, mmap
from threading import Thread
from typing import Any, TypeAlias

from paxos_rsm.calls.embedded_client import STOPPED
from paxos_rsm.net.builtin.codes import RpcError, StatusCode, StatusError
from paxos_rsm.net.builtin.metadata import encode_metadata
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.services.callers.channel import ServiceError
from paxos_rsm.services.machine.execution import RAISED
from paxos_rsm.services.machine.service_machine import local_state_of
from paxos_rsm.services.messages.calls import SHORT_ATTEMPT
from paxos_rsm.services.messages.schema import UserMethod
from paxos_rsm.services.unreplicated.callbacks import Callback, run_callbacks
from paxos_rsm.services.unreplicated.garbage import IdleCollector
from paxos_rsm.services.unreplicated.run import run_unreplicated
from paxos_rsm.services.unreplicated.thread_link import MemberAccess, ThreadLink
from paxos_rsm.util.contexts import ThreadContexts

log = logging.getLogger(__name__)

THREADS_MAX = 1000
"""Threads of one method from which further calls are refused. That includes calls whose caller has left."""
HEADROOM_BYTES = 128 << 20
"""Bytes of address space that must be free for a new thread. Under ``ulimit``, stacks would otherwise take it all."""
BUSY = "not executed: too many calls of this method are running at this server; use another one"
NEEDS_TIME = (
    "not executed: this method may be slow, so FailoverChannel now repeats the call with its full timeout"
)

Responses: TypeAlias = Generator[bytes, None, None]
"""The run of a method. It begins when its first response is requested."""


class MethodThreads:
    """Runs the calls of one method at a member, each in its own thread.

    A member cannot interrupt a thread. So a call counts as running until its method returns, even if the caller has
    left. A call with callbacks gets a second thread at its end, which counts in the same way.

    Only :meth:`_run_method` and :meth:`_run_callbacks` run in those threads, and everything else on the event loop.
    """

    def __init__(self, method: UserMethod, member: MemberAccess, collector: IdleCollector) -> None:
        self.method = method
        self._member = member
        self._collector = collector
        self._contexts = ThreadContexts()
        self._running: dict[asyncio.Event, ThreadLink] = {}
        """The call of each running thread, by the event that is set when this thread ends."""
        self._returned: deque[tuple[asyncio.Event, ThreadLink, Callable[[], None]]] = deque()
        """The arguments of :meth:`_method_ended` for the methods that have returned. Their threads append to it."""
        self._is_stopping = False

    # ---- a call --------------------------------------------------------------------------------------------

    async def run(self, caller: str | None, call: ServerCall) -> None:
        """Answers a call. The end of the call cancels this task, which then tells the method."""
        # A burst of calls starts in one iteration of the event loop. The memory budget must see each response before
        # the next method makes another.
        self._end_returned()
        metadata = call.invocation_metadata()
        if self._is_stopping:
            raise RpcError(StatusCode.UNAVAILABLE, STOPPED)
        if SHORT_ATTEMPT in metadata:
            call.fail(StatusCode.FAILED_PRECONDITION, NEEDS_TIME, encode_metadata([SHORT_ATTEMPT]))
            return
        if len(self._running) >= THREADS_MAX:
            raise RpcError(StatusCode.RESOURCE_EXHAUSTED, BUSY)
        user_agent = call.user_agent()
        if user_agent is not None:
            metadata = (*metadata, ("user-agent", user_agent))

        machine = self._member.machine
        link = ThreadLink(call, self._member)
        responses = run_unreplicated(type(machine), self.method, link, call.request, metadata, caller)
        responses = local_state_of(machine).observer.watch_responses(self.method, call.request, responses)
        try:
            mmap(-1, HEADROOM_BYTES, access=ACCESS_COPY).close()
            ended = self._start_thread(link, self._run_method, link, responses)
        except (OSError, RuntimeError):  # a limit of the operating system
            raise RpcError(StatusCode.RESOURCE_EXHAUSTED, BUSY) from None
        call.set_method_working(True)
        try:
            await ended.wait()  # on Python 3.15, a cancelled asyncio.wait leaves a reference cycle
        finally:
            link.interrupt_waits()
            self._start_callbacks(link)

    def _run_method(self, ended: asyncio.Event, link: ThreadLink, responses: Responses) -> None:
        """Runs the method, and then lets the event loop end the call.

        The failure of a call does not leave the thread as an exception, which would keep the request in a cycle.
        """
        call = link.call
        end_call: Callable[[], None] = partial(call.fail, StatusCode.UNKNOWN, RAISED)
        try:
            if self.method.is_stream:
                with closing(responses), suppress(ServiceError):  # `write` raises it if the call is over
                    for response in responses:
                        link.write(response)
                    end_call = partial(call.finish, encode_metadata(link.success_trailers))
            else:
                [response] = responses
                end_call = partial(_answer, link, response)
        except StatusError as error:
            end_call = partial(call.fail, error.code, error.details, encode_metadata(error.trailers))
        finally:
            self._returned.append((ended, link, end_call))
            self._member.call_soon(self._end_returned)

    def _end_returned(self) -> None:
        while self._returned:
            self._method_ended(*self._returned.popleft())

    def _method_ended(self, ended: asyncio.Event, link: ThreadLink, end_call: Callable[[], None]) -> None:
        try:
            if link.call.time_remaining() != 0:  # after the deadline, the call's timer gives the status
                end_call()
            self._start_callbacks(link)  # now, so that a stop never finds this call without a thread
        finally:
            self._thread_ended(ended)

    def _start_callbacks(self, link: ThreadLink) -> None:
        """Callbacks may block, and often have to wake the method's thread. So they need their own."""
        callbacks = link.take_callbacks()
        if not callbacks:
            return
        try:
            self._start_thread(link, self._run_callbacks, callbacks)
        except RuntimeError:
            log.error(
                "the callbacks of %s do not run, because the system has refused a thread", self.method.path
            )

    def _run_callbacks(self, ended: asyncio.Event, callbacks: list[Callback]) -> None:
        try:
            run_callbacks(callbacks)
        finally:
            self._member.call_soon(self._thread_ended, ended)

    # ---- threads -------------------------------------------------------------------------------------------

    def _start_thread(self, link: ThreadLink, work: Callable[..., None], *arguments: Any) -> asyncio.Event:
        """Runs ``work(ended, *arguments)``, which must pass ``ended`` to :meth:`_thread_ended`. Returns that event."""
        ended = asyncio.Event()
        context = self._contexts.new()
        Thread(target=context.run, args=[work, ended, *arguments], name=self.method.path, daemon=True).start()
        self._running[ended] = link
        self._collector.thread_started()
        return ended

    def _thread_ended(self, ended: asyncio.Event) -> None:
        del self._running[ended]
        ended.set()
        self._collector.thread_ended()

    # ---- stopping ------------------------------------------------------------------------------------------

    def refuse_calls(self) -> None:
        self._is_stopping = True

    def end_calls(self) -> None:
        for link in list(self._running.values()):
            link.end_for_stop()

    async def wait_until_idle(self) -> None:
        while self._running:
            await next(iter(self._running)).wait()


def _answer(link: ThreadLink, response: bytes) -> None:
    if link.call.initial_sent or link.success_trailers:
        link.call.answer_with_trailers(response, encode_metadata(link.success_trailers))
    else:
        link.call.answer(response)
