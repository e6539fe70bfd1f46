"""Runs a method with ``@not_replicated`` for a ServiceTester, in the thread that calls the stub."""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, TypeVar

from paxos_rsm.servicer.callers.channel import rpc_error, serialized_request
from paxos_rsm.servicer.messages.schema import UserMethod
from paxos_rsm.servicer.unreplicated.link import CallLink
from paxos_rsm.servicer.unreplicated.run import run_unreplicated
from paxos_rsm.wire.codes import StatusCode, StatusError

__tracebackhide__ = True  # pytest: show the line of the test

T = TypeVar("T")


class TesterLink(CallLink):
    """One call of a test. It ends at its timeout, when the test closes its stream, or at an error of the test.

    An error of the test is one that a member would not give to the method: instances that differ, or an exception in
    the test's stream of requests. The test always gets the first of these, even if the method catches every exception.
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

    def responses(self, service: type, metadata: Iterable[Any], caller: str | None) -> Iterator[Any]:
        """Runs the method and yields its responses. Raises its failure as grpc.RpcError."""
        request = b"" if self._method.takes_stream else next(self._requests)
        run = run_unreplicated(service, self._method, self, request, metadata, caller)
        try:
            for response in run:
                if self.is_over():
                    break
                self.note_response()
                yield self._method.response_type.FromString(response)
        except StatusError as error:
            if not self.is_over():
                raise rpc_error(error.code, error.details, *error.trailers) from None
        finally:
            self.note_end_seen()
            with suppress(StatusError):  # the caller has left
                run.close()
            if self._test_error is not None:
                raise self._test_error
        if self.time_remaining() == 0:
            raise rpc_error(StatusCode.DEADLINE_EXCEEDED, "the deadline has passed")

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
