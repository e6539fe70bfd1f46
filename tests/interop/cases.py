"""The cases of gRPC's interoperability tests, and some that our users need.

gRPC describes its cases in doc/interop-test-descriptions.md of grpc/grpc. A case gets a :data:`Client`, and runs with
grpcio's channel and with ours. ``client.go`` and ``client.js`` have the same cases under the same names.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from tests.interop.service import ECHO_INITIAL, ECHO_TRAILING, SLEEP_MS, messages

__all__ = ["CASES", "CASE_TIMEOUT_S", "CallEnded", "Client", "ClientCall", "run_cases"]

Metadata = Sequence[tuple[str, str | bytes]]

SERVICE = "/grpc.testing.TestService/"
CASE_TIMEOUT_S = 30.0
LARGE_BYTES = 16_000_000
METADATA_BYTES = 60_000
SPECIAL_MESSAGE = "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n"
LOAD_CALLS = 3_000
LOAD_IN_FLIGHT = 32

OK, CANCELLED, UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED = 0, 1, 2, 4, 12


class CallEnded(Exception):
    """A call ended with a status other than OK.

    ``never_processed``: the server did not look at the call, so the caller can repeat it. Channels repeat unary calls
    themselves; grpcio's channel also repeats streams.
    """

    def __init__(self, code: int, details: str, never_processed: bool = False) -> None:
        super().__init__(f"status {code}: {details}")
        self.code = code
        self.details = details
        self.never_processed = never_processed


Client = Any
"""A channel to the test service: ``GrpcioClient`` or ``WireClient``. Their methods raise CallEnded."""
ClientCall = Any
"""A call with messages in both directions."""

Case = Callable[[Client], Awaitable[None]]
CASES: dict[str, Case] = {}
"""All cases by name. Only the test that replaces servers runs ``calls_while_servers_change``."""


def case(function: Case) -> Case:
    """Adds a case to the list."""
    CASES[function.__name__] = function
    return function


async def run_cases(client: Client, names: Sequence[str]) -> list[str]:
    """Runs cases one after the other. Returns a line for each that failed."""
    failures = []
    for name in names:
        try:
            async with asyncio.timeout(CASE_TIMEOUT_S):
                await CASES[name](client)
        except Exception as error:
            failures.append(f"{name}: {type(error).__name__}: {str(error)[:500]}")
    return failures


def equal(found: object, wanted: object) -> None:
    """Raises AssertionError with both values if they differ. Outside of pytest, ``assert`` does not show them."""
    if found != wanted:
        raise AssertionError(f"found {found!r:.200}, wanted {wanted!r:.200}")


async def ends_with(code: int, ending: Awaitable[Any]) -> str:
    """Waits for a call that must fail. Returns the status message."""
    try:
        await ending
    except CallEnded as ended:
        equal(ended.code, code)
        return ended.details
    raise AssertionError(f"the call went well, wanted status {code}")


async def read_all(call: ClientCall) -> list[int]:
    """Returns the sizes of all payloads until the end."""
    sizes = []
    while (response := await call.read()) is not None:
        sizes.append(body_size(response, messages.StreamingOutputCallResponse))
    return sizes


def body_size(response: bytes, kind: Any) -> int:
    """Returns the size of the payload in a response."""
    return len(kind.FromString(response).payload.body)


def simple_request(response_size: int = 314_159, size: int = 271_828, **fields: Any) -> bytes:
    """Returns a request for UnaryCall."""
    payload = messages.Payload(body=bytes(size))
    data: bytes = messages.SimpleRequest(
        response_size=response_size, payload=payload, **fields
    ).SerializeToString()
    return data


def output_request(*sizes: int, size: int = 0, interval_us: int = 0, **fields: Any) -> bytes:
    """Returns a request for StreamingOutputCall and FullDuplexCall, which asks for responses of these sizes."""
    parameters = [messages.ResponseParameters(size=each, interval_us=interval_us) for each in sizes]
    data: bytes = messages.StreamingOutputCallRequest(
        response_parameters=parameters, payload=messages.Payload(body=bytes(size)), **fields
    ).SerializeToString()
    return data


# ---- gRPC's own list -------------------------------------------------------------------------------------------


@case
async def empty_unary(client: Client) -> None:
    equal(await client.unary(SERVICE + "EmptyCall", b""), b"")


@case
async def large_unary(client: Client) -> None:
    response = await client.unary(SERVICE + "UnaryCall", simple_request())
    equal(body_size(response, messages.SimpleResponse), 314_159)


@case
async def client_compressed_unary(client: Client) -> None:
    """gRPC's own case also checks that the server notices the compression. Our test service does not report that."""
    response = await client.unary(SERVICE + "UnaryCall", simple_request(), gzip=True)
    equal(body_size(response, messages.SimpleResponse), 314_159)


@case
async def client_streaming(client: Client) -> None:
    call = await client.stream(SERVICE + "StreamingInputCall")
    for size in (27_182, 8, 1_828, 45_904):
        payload = messages.Payload(body=bytes(size))
        await call.send(messages.StreamingInputCallRequest(payload=payload).SerializeToString())
    await call.half_close()
    response = await call.read()
    equal(messages.StreamingInputCallResponse.FromString(response).aggregated_payload_size, 74_922)
    equal(await call.read(), None)


@case
async def server_streaming(client: Client) -> None:
    call = await client.stream(SERVICE + "StreamingOutputCall")
    await call.send(output_request(31_415, 9, 2_653, 58_979))
    await call.half_close()
    equal(await read_all(call), [31_415, 9, 2_653, 58_979])


@case
async def ping_pong(client: Client) -> None:
    call = await client.stream(SERVICE + "FullDuplexCall")
    for response_size, size in ((31_415, 27_182), (9, 8), (2_653, 1_828), (58_979, 45_904)):
        await call.send(output_request(response_size, size=size))
        response = await call.read()
        equal(response and body_size(response, messages.StreamingOutputCallResponse), response_size)
    await call.half_close()
    equal(await call.read(), None)


@case
async def empty_stream(client: Client) -> None:
    call = await client.stream(SERVICE + "FullDuplexCall")
    await call.half_close()
    equal(await call.read(), None)


@case
async def custom_metadata(client: Client) -> None:
    sent = [(ECHO_INITIAL, "test_initial_metadata_value"), (ECHO_TRAILING, b"\xab\xab\xab")]
    for method, request in (
        ("UnaryCall", simple_request()),
        ("FullDuplexCall", output_request(314_159, size=271_828)),
    ):
        call = await client.stream(SERVICE + method, metadata=sent)
        await call.send(request)
        await call.half_close()
        while await call.read() is not None:
            pass
        equal(dict(await call.initial_metadata()).get(ECHO_INITIAL), "test_initial_metadata_value")
        equal(dict(await call.trailing_metadata()).get(ECHO_TRAILING), b"\xab\xab\xab")


@case
async def metadata_with_blanks(client: Client) -> None:
    """Clients may send white space around a value, and servers may drop it."""
    call = await client.stream(SERVICE + "UnaryCall", metadata=[(ECHO_INITIAL, " a value ")])
    await call.send(simple_request())
    await call.half_close()
    await call.read()
    equal((dict(await call.initial_metadata()).get(ECHO_INITIAL) or "").strip(), "a value")


async def _status_comes_back(client: Client, message: str) -> None:
    status = messages.EchoStatus(code=UNKNOWN, message=message)
    request = messages.SimpleRequest(response_status=status).SerializeToString()
    equal(await ends_with(UNKNOWN, client.unary(SERVICE + "UnaryCall", request)), message)
    call = await client.stream(SERVICE + "FullDuplexCall")
    await call.send(output_request(response_status=status))
    await call.half_close()
    equal(await ends_with(UNKNOWN, call.read()), message)


@case
async def status_code_and_message(client: Client) -> None:
    await _status_comes_back(client, "test status message")


@case
async def special_status_message(client: Client) -> None:
    await _status_comes_back(client, SPECIAL_MESSAGE)


@case
async def unimplemented_method(client: Client) -> None:
    await ends_with(UNIMPLEMENTED, client.unary(SERVICE + "UnimplementedCall", b""))


@case
async def unimplemented_service(client: Client) -> None:
    await ends_with(UNIMPLEMENTED, client.unary("/grpc.testing.UnimplementedService/UnimplementedCall", b""))


@case
async def cancel_after_begin(client: Client) -> None:
    call = await client.stream(SERVICE + "StreamingInputCall")
    call.cancel()
    await ends_with(CANCELLED, call.read())


@case
async def cancel_after_first_response(client: Client) -> None:
    call = await client.stream(SERVICE + "FullDuplexCall")
    await call.send(output_request(31_415, size=27_182))
    await call.read()
    call.cancel()
    await ends_with(CANCELLED, call.read())


@case
async def timeout_on_sleeping_server(client: Client) -> None:
    """Unlike gRPC's own case, sends no request: grpcio reports INTERNAL if the deadline passes during a write."""

    async def wait() -> None:
        call = await client.stream(SERVICE + "FullDuplexCall", timeout_s=0.001)
        await call.read()

    await ends_with(DEADLINE_EXCEEDED, wait())


# ---- what our users depend on beyond it ------------------------------------------------------------------------


@case
async def unary_deadline(client: Client) -> None:
    """The deadline passes while the server works on the answer."""
    slow = [(SLEEP_MS, "20000")]
    await client.unary(SERVICE + "EmptyCall", b"")  # otherwise the deadline may pass during the handshake
    await ends_with(DEADLINE_EXCEEDED, client.unary(SERVICE + "UnaryCall", b"", metadata=slow, timeout_s=0.2))
    # The same connection goes on.
    await client.unary(SERVICE + "UnaryCall", b"", timeout_s=20)


@case
async def cancel_before_the_answer(client: Client) -> None:
    """Cancels a unary call and a stream while the server is still working."""
    unary = asyncio.ensure_future(client.unary(SERVICE + "UnaryCall", b"", metadata=[(SLEEP_MS, "20000")]))
    await client.unary(SERVICE + "EmptyCall", b"")
    unary.cancel()
    await asyncio.wait([unary])
    call = await client.stream(SERVICE + "StreamingOutputCall")
    await call.send(output_request(1, interval_us=20_000_000))
    await call.half_close()
    await client.unary(SERVICE + "EmptyCall", b"")
    call.cancel()
    await ends_with(CANCELLED, call.read())


@case
async def messages_of_16_mb(client: Client) -> None:
    request = simple_request(LARGE_BYTES, LARGE_BYTES)
    response = await client.unary(SERVICE + "UnaryCall", request)
    equal(body_size(response, messages.SimpleResponse), LARGE_BYTES)
    call = await client.stream(SERVICE + "FullDuplexCall")
    await call.send(output_request(LARGE_BYTES, 1, LARGE_BYTES, size=LARGE_BYTES))
    await call.half_close()
    equal(await read_all(call), [LARGE_BYTES, 1, LARGE_BYTES])


@case
async def metadata_of_60_kb(client: Client) -> None:
    """The metadata is sent in both directions."""
    value = "v" * METADATA_BYTES
    call = await client.stream(SERVICE + "UnaryCall", metadata=[(ECHO_INITIAL, value)])
    await call.send(b"")
    await call.half_close()
    await call.read()
    equal(dict(await call.initial_metadata()).get(ECHO_INITIAL), value)


@case
async def a_thousand_at_once(client: Client) -> None:
    """Unary calls and streams use one channel."""

    async def unary(number: int) -> None:
        response = await client.unary(SERVICE + "UnaryCall", simple_request(number, 100))
        equal(body_size(response, messages.SimpleResponse), number)

    async def stream(number: int) -> None:
        try:
            call = await client.stream(SERVICE + "StreamingOutputCall")
            await call.send(output_request(number, 1))
            await call.half_close()
            equal(await read_all(call), [number, 1])
        except CallEnded as ended:
            if not ended.never_processed:
                raise
            await stream(number)

    await asyncio.gather(*map(unary, range(500)), *map(stream, range(500)))


async def calls_while_servers_change(client: Client) -> None:
    """Every call succeeds although servers send GOAWAY."""
    left = iter(range(LOAD_CALLS))

    async def worker() -> None:
        for number in left:
            response = await client.unary(SERVICE + "UnaryCall", simple_request(number, 100))
            equal(body_size(response, messages.SimpleResponse), number)

    await asyncio.gather(*(worker() for _ in range(LOAD_IN_FLIGHT)))
