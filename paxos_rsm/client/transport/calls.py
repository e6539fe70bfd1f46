"""Unary calls that any server may answer, and that may be repeated at another one.

Each call opens its own connection, because such calls are rare and an open connection would have to be monitored. If
there is another server, a silent one is left after a time that doubles with each round.
"""

import asyncio
import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any, TypeVar

from google.protobuf.message import DecodeError, Message

from paxos_rsm.client.transport.endpoints import EndpointRing, may_repeat, open_channel
from paxos_rsm.client.transport.failure_detector import allowance_s
from paxos_rsm.client.transport.traces import traceparent
from paxos_rsm.errors import ClientError, InvalidArgument, Unavailable
from paxos_rsm.rpc.failures import MAY_SUCCEED_LATER, REACHED_ETCD, error_of, explained
from paxos_rsm.wire.codes import RpcError, StatusCode

M = TypeVar("M", bound=Message)

ATTEMPT_S = 1.0
"""Seconds that the first server may be silent if there is another one. A distant server gets more."""
DOUBLINGS_MAX = 6
LOGINS_MAX = 3
"""Number of attempts at a call that access control refuses."""


class Calls:
    """Makes unary calls, with retries and fail-over."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self.ring = EndpointRing(endpoints)
        self._attempts: set[asyncio.Task[Any]] = set()
        self._closed = False

    async def ask(
        self,
        method: str,
        request: Message,
        answer_type: type[M],
        timeout_s: float,
        *,
        on_attempt: Callable[[], None] | None = None,
    ) -> M:
        """Returns the response to ``request``, which may be sent several times; ``on_attempt`` is called before each.

        Raises Unavailable if no server answers in time, and the server's error if it refuses the request.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        ring, attempts, last_error = self.ring, 0, "no server was asked"
        while True:
            if self._closed:
                raise Unavailable("this client is closed; make a new one")
            left_s = deadline - loop.time()
            if left_s <= 0:
                raise Unavailable(
                    f"no server answered within {timeout_s:g} s; the last one tried: {last_error}"
                )
            ring.go_home()
            if not attempts:
                ring.go_nearer()
            rounds = min(attempts // len(ring), DOUBLINGS_MAX)
            silence_s = ATTEMPT_S * 2.0**rounds if ring.has_others else math.inf
            silence_s += allowance_s(ring.round_trip_s or 0.0, ring.rtts.leader_s)
            endpoint = ring.current
            attempts += 1
            if on_attempt is not None:
                on_attempt()
            asking = ask_one(endpoint, method, request, answer_type, left_s, silence_s=silence_s)
            attempt = loop.create_task(asking)
            self._attempts.add(attempt)
            try:
                answer = await attempt
            except RpcError as error:
                if ring.is_useless(error):
                    if refusals := ring.refused(error.details):
                        raise InvalidArgument(f"no server can be used: {refusals}") from None
                elif error.code not in MAY_SUCCEED_LATER:
                    raise refusal(error, endpoint, method) from None
                last_error = f"{endpoint}: {error}"
                ring.rtts.failed(endpoint, loop.time())
                await asyncio.sleep(min(ring.failed(), max(deadline - loop.time(), 0)))
            except asyncio.CancelledError:
                task = asyncio.current_task()
                if task is not None and task.cancelling():
                    raise
                raise Unavailable("the client was closed before an answer came") from None
            else:
                ring.succeeded()
                return answer
            finally:
                self._attempts.discard(attempt)

    async def close(self) -> None:
        """Ends the calls in progress with an error."""
        self._closed = True
        for asking in self._attempts:
            asking.cancel()


async def ask_each(
    endpoints: Iterable[str], method: str, request: Message, answer_type: type[M], timeout_s: float
) -> dict[str, M | RpcError]:
    """Asks all ``endpoints`` at the same time. Returns the answer of each, or why there is none, in their order."""

    async def ask(endpoint: str) -> M | RpcError:
        try:
            return await ask_one(endpoint, method, request, answer_type, timeout_s)
        except RpcError as error:
            return error

    endpoints = list(endpoints)
    return dict(zip(endpoints, await asyncio.gather(*map(ask, endpoints)), strict=True))


def refusal(error: RpcError, endpoint: str, method: str) -> ClientError:
    if explained(error).details == REACHED_ETCD:
        return InvalidArgument(f"{endpoint}: {REACHED_ETCD}")
    if error.code == StatusCode.UNIMPLEMENTED:
        message = f"{endpoint} does not offer {method}: it runs another state machine or version"
        return error_of(error.code, message)
    return error_of(error.code, error.details)


async def ask_one(
    endpoint: str,
    method: str,
    request: Message,
    answer_type: type[M],
    timeout_s: float,
    *,
    silence_s: float = math.inf,
) -> M:
    """Returns the response of one server, over a new connection. Raises RpcError after ``silence_s`` without new data.

    Logs in again if the server refuses the token, because then it has not executed the call.
    """
    deadline = asyncio.get_running_loop().time() + timeout_s
    data, logins = request.SerializeToString(), 1
    while True:
        try:
            answer = await _ask_once(endpoint, method, data, timeout_s, deadline, silence_s)
            return opened(answer, answer_type)
        except RpcError as error:
            if (clearer := explained(error)) is not error:
                raise clearer from None
            if logins == LOGINS_MAX or not may_repeat(endpoint, error.details):
                raise
            logins += 1


def opened(answer: bytes, answer_type: type[M]) -> M:
    """Decodes a response as ``answer_type``. Raises RpcError if that fails."""
    try:
        return answer_type.FromString(answer)
    except DecodeError:
        what = f"a server sent {len(answer)} bytes that are no {answer_type.DESCRIPTOR.name}"
        raise RpcError(StatusCode.INTERNAL, f"{what}: it is no paxos_rsm server") from None


async def _ask_once(
    endpoint: str, method: str, request: bytes, timeout_s: float, deadline: float, silence_s: float
) -> bytes:
    """Makes one call over a new connection. Gives up at ``deadline``, or after ``silence_s`` without new data.

    ``timeout_s`` is the whole time of the caller, for the error message.
    """
    loop = asyncio.get_running_loop()
    left_s = max(deadline - loop.time(), 0.0)
    channel = open_channel(endpoint)
    reading: asyncio.Future[bytes | None] | None = None
    try:
        async with asyncio.timeout(min(left_s, silence_s)):
            trace = traceparent()
            metadata = (("traceparent", trace),) if trace else ()
            call = await channel.stream(method, metadata=metadata, timeout_s=left_s)
        call.write_nowait(request, end=True)
        reading = loop.create_task(call.read())
        seen_bytes = -1  # below any byte count, so that the first check passes
        while not reading.done():
            arriving_bytes, _ = call.progress() or (0, 0)  # if it is hidden, the next round waits longer
            if arriving_bytes <= seen_bytes or loop.time() >= deadline:
                raise TimeoutError
            seen_bytes = arriving_bytes
            await asyncio.wait([reading], timeout=min(silence_s, deadline - loop.time()))
        answer = reading.result()
    except TimeoutError:
        waited_s = timeout_s if loop.time() >= deadline else silence_s
        raise RpcError(StatusCode.DEADLINE_EXCEEDED, f"no answer within {waited_s:.3g} s") from None
    finally:
        if reading is not None:
            reading.cancel()
        await channel.close()
    if answer is None:
        raise RpcError(StatusCode.INTERNAL, "the server ended the call without an answer")
    return answer
