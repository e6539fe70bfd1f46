"""gRPC's test service for grpcio's server, in every version. ``our_server.py`` adapts it to ours.

Importing this module makes the stubs from the proto file, with the installed grpcio-tools. So this file and
``cases.py`` run in an environment that has nothing else.
"""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import chdir, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import google.protobuf  # noqa: F401 (imported while sys.path is complete)
import grpc
import grpc_tools.protoc  # noqa: F401

__all__ = ["ECHO_INITIAL", "ECHO_TRAILING", "SLEEP_MS", "TestService", "add_to_server", "messages"]

messages: Any
_services: Any
# grpcio-tools searches sys.path for the file, and accepts only ASCII there.
with chdir(Path(__file__).parents[2]), patch("sys.path", [".", *filter(str.isascii, sys.path)]):
    messages, _services = grpc.protos_and_services("tests/interop/test_service.proto")
add_to_server = _services.add_TestServiceServicer_to_server

ECHO_INITIAL = "x-grpc-test-echo-initial"
ECHO_TRAILING = "x-grpc-test-echo-trailing-bin"
SLEEP_MS = "x-sleep-ms"
"""Metadata with the milliseconds that UnaryCall waits before it answers."""


class TestService(_services.TestServiceServicer):  # type: ignore[misc]
    """Answers as the requests ask, and counts how calls end."""

    __test__ = False

    def __init__(self) -> None:
        self.running = 0
        self.answered = 0
        self.cancelled = 0
        self.finished_sleeps = 0
        self._call_ended: asyncio.Future[None] | None = None

    async def until(self, condition: Callable[["TestService"], bool]) -> None:
        """Waits until the condition holds. It is checked whenever a call ends. Only one caller can wait at a time."""
        while not condition(self):
            self._call_ended = asyncio.get_running_loop().create_future()
            await self._call_ended

    async def EmptyCall(self, request: Any, context: Any) -> Any:
        """Answers with the empty message."""
        with self._counted():
            return messages.Empty()

    async def UnaryCall(self, request: Any, context: Any) -> Any:
        """Answers with as many bytes as asked for."""
        with self._counted():
            await _echo(request, context)
            sleep_ms = dict(context.invocation_metadata()).get(SLEEP_MS)
            if sleep_ms is not None:
                await self._sleep(int(sleep_ms) / 1000)
            return messages.SimpleResponse(payload=_payload(request.response_size))

    async def StreamingOutputCall(self, request: Any, context: Any) -> AsyncIterator[Any]:
        """Sends one message for each of the request's parameters."""
        with self._counted():
            await _echo(request, context)
            async for response in self._responses(request):
                yield response

    async def StreamingInputCall(self, requests: AsyncIterator[Any], context: Any) -> Any:
        """Answers with the number of bytes in all requests."""
        with self._counted():
            size = 0
            async for request in requests:
                size += len(request.payload.body)
            return messages.StreamingInputCallResponse(aggregated_payload_size=size)

    async def FullDuplexCall(self, requests: AsyncIterator[Any], context: Any) -> AsyncIterator[Any]:
        """Answers each request with one message for each of its parameters."""
        with self._counted():
            is_first = True
            async for request in requests:
                await _echo(request, context, with_metadata=is_first)
                is_first = False
                async for response in self._responses(request):
                    yield response

    async def _responses(self, request: Any) -> AsyncIterator[Any]:
        for parameters in request.response_parameters:
            if parameters.interval_us:
                await self._sleep(parameters.interval_us / 1_000_000)
            yield messages.StreamingOutputCallResponse(payload=_payload(parameters.size))

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        self.finished_sleeps += 1

    @contextmanager
    def _counted(self) -> Iterator[None]:
        self.running += 1
        try:
            yield
            self.answered += 1
        except (asyncio.CancelledError, GeneratorExit):
            self.cancelled += 1
            raise
        finally:
            self.running -= 1
            if self._call_ended is not None and not self._call_ended.done():
                self._call_ended.set_result(None)


async def _echo(request: Any, context: Any, *, with_metadata: bool = True) -> None:
    """Sends back the metadata and the status that the client wants to see."""
    if with_metadata:
        sent = dict(context.invocation_metadata())
        if ECHO_INITIAL in sent:
            await context.send_initial_metadata([(ECHO_INITIAL, sent[ECHO_INITIAL])])
        if ECHO_TRAILING in sent:
            context.set_trailing_metadata([(ECHO_TRAILING, sent[ECHO_TRAILING])])
    status = request.response_status
    if status.code:
        code = next(each for each in grpc.StatusCode if each.value[0] == status.code)
        await context.abort(code, status.message)


def _payload(size: int) -> Any:
    return messages.Payload(body=bytes(size))
