"""Runs a method with ``@not_replicated`` for a ServiceTester, in the thread that calls the stub."""

import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, TypeVar

from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.services.callers.channel import rpc_error, serialized_request
from paxos_rsm.services.messages.calls import NO_RETRY, Metadatum
from paxos_rsm.services.messages.schema import UserMethod
from paxos_rsm.services.unreplicated.callbacks import Callback, run_callbacks
from paxos_rsm.services.unreplicated.link import CANCELLED_BY_METHOD, CallLink
from paxos_rsm.services.unreplicated.run import run_unreplicated

__tracebackhide__ = True  # pytest: show the line of the test

PEER = "ipv4:127.0.0.1:0"

T = TypeVar("T")


class TesterLink(CallLink):
    """One call of a test. It ends at its timeout, at ``cancel``, or when the test closes its stream.

    It also ends at an error that a member would not give to the method: instances that differ, or an exception in
    the test's stream of requests. The test always gets the first of these, even if the method catches every exception.

    As at a member, callbacks have their own thread. The stub waits for it, so that the test sees what they have done.
    """

    def __init__(self, members: Any, method: UserMethod, request: Any, timeout_s: float | None) -> None:
        """``request`` is an iterable of requests if the method takes a stream."""
        super().__init__()
        self._members = members
        self._method = method
        self._deadline = None if timeout_s is None else time.monotonic() + timeout_s
        requests = request if method.takes_stream else [request]
        self._requests = (serialized_request(method, each) for each in requests)
        self._test_error: Exception | None = None
        self._is_cancelled = False
        self._timer: threading.Timer | None = None
        """Starts the callbacks at the deadline, because the method may be waiting for one of them."""
        self._callbacks_thread: threading.Thread | None = None
        self._threads_lock = threading.Lock()

    # ---- for the stub --------------------------------------------------------------------------------------

    def responses(self, service: type, metadata: Iterable[Any], caller: str | None) -> Iterator[Any]:
        """Runs the method and yields its responses. Raises its failure as grpc.RpcError."""
        request = b"" if self._method.takes_stream else next(self._requests)
        run = run_unreplicated(service, self._method, self, request, metadata, caller)
        try:
            for response in run:
                if self.is_over():
                    break
                if self._method.is_stream:
                    self.note_response()
                yield self._method.response_type.FromString(response)
        except StatusError as error:
            if not self.is_over():
                raise rpc_error(error.code, error.details, *error.trailers) from None
        finally:
            self.note_end_seen()
            self._start_callbacks()
            with suppress(StatusError):  # the caller has left
                run.close()
            self._wait_for_callbacks()
            if self._test_error is not None:
                raise self._test_error
        if self._is_cancelled:
            raise rpc_error(StatusCode.CANCELLED, CANCELLED_BY_METHOD, NO_RETRY)
        if self.time_remaining() == 0:
            raise rpc_error(StatusCode.DEADLINE_EXCEEDED, "the deadline has passed")

    def _start_callbacks(self) -> None:
        with self._threads_lock:
            callbacks = self.take_callbacks()
            if callbacks:
                self._callbacks_thread = threading.Thread(target=run_callbacks, args=[callbacks], daemon=True)
                self._callbacks_thread.start()

    def _wait_for_callbacks(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._callbacks_thread is not None:
            self._callbacks_thread.join()

    # ---- for the method ------------------------------------------------------------------------------------

    def add_callback(self, callback: Callback) -> bool:
        with self._threads_lock:
            is_added = super().add_callback(callback)
            left_s = self.time_remaining()
            if is_added and left_s is not None and self._timer is None:
                self._timer = threading.Timer(min(left_s, threading.TIMEOUT_MAX), self._start_callbacks)
                self._timer.daemon = True
                self._timer.start()
        return is_added

    def cancel(self) -> None:
        if not self.is_over():
            self._is_cancelled = True
        self.note_end_seen()
        self._start_callbacks()

    def cluster_version(self) -> int:
        return int(self._members.first.cluster_version)

    def peer(self) -> str:
        return PEER

    def send_initial_metadata(self, metadata: tuple[Metadatum, ...]) -> None:
        """Does nothing, because the stubs of a tester do not show metadata."""

    def time_remaining(self) -> float | None:
        if self._deadline is None:
            return None
        return max(0.0, self._deadline - time.monotonic())

    def is_over(self) -> bool:
        return self.has_seen_end or super().is_over()

    def read(self) -> bytes | None:
        request: bytes | None = self._ending_on_error(next, self._requests, None)
        self.raise_if_over()
        return request

    def submit(self, command: bytes, timeout_s: float | None) -> Any:
        return self._ending_on_error(self._members.submit, command)

    def query(self, request: bytes, wait_s: float = 0, timeout_s: float | None = None) -> Any:
        if not wait_s:
            return self._ending_on_error(self._members.query, request)
        left_s = self.time_remaining()
        self.raise_if_over()
        if left_s is not None:
            wait_s = min(wait_s, left_s)
            timeout_s = left_s
        result = self._ending_on_error(self._members.query, request, wait_s, timeout_s)
        self.raise_if_over()
        return result

    def _ending_on_error(self, function: Callable[..., T], *arguments: Any) -> T:
        """Calls ``function``. An error of the test is kept for the test, and the method sees only the call's end."""
        try:
            return function(*arguments)
        except StatusError:
            raise
        except Exception as error:
            if self._test_error is None:
                self._test_error = error
            self.raise_end()
