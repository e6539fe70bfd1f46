"""FailoverChannel behind OpenTelemetry's interceptors, which rebuild the metadata and wrap the streams."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from opentelemetry.instrumentation.grpc import aio_client_interceptors, client_interceptor
from opentelemetry.instrumentation.grpc.grpcext import intercept_channel
from opentelemetry.sdk.trace import TracerProvider

from paxos_rsm.grpcio import FailoverChannel
from paxos_rsm.services.messages.calls import IDEMPOTENCY_KEY, SHORT_ATTEMPT
from tests.integration.services.bank import CHANNEL_OPTIONS
from tests.support.desk import DeskStub, Slip, stubs


class Flaky(stubs.DeskServicer):
    """Fails every other attempt."""

    def __init__(self):
        self.attempts = []

    def Drop(self, request, context):
        self.attempts.append(context.invocation_metadata())
        if len(self.attempts) % 2:
            context.abort(grpc.StatusCode.UNAVAILABLE, "lost")
        return request

    def Down(self, request, context):
        yield self.Drop(request, context)
        if request.text:
            context.abort(grpc.StatusCode.NOT_FOUND, request.text)

    def One(self, request, context):
        if SHORT_ATTEMPT in context.invocation_metadata():
            context.set_trailing_metadata([SHORT_ATTEMPT])
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, "not executed: slow")
        return self.Drop(request, context)


@pytest.fixture(params=["blocking", "aio"])
def traced(request):
    """The attempts at a server, and a function that returns the responses of a call."""
    provider, flaky = TracerProvider(shutdown_on_exit=False), Flaky()

    def call(name, message, **options):
        with grpc.insecure_channel(address, CHANNEL_OPTIONS) as plain:
            channel = FailoverChannel([intercept_channel(plain, client_interceptor(provider))])
            result = getattr(DeskStub(channel), name)(message, **options)
            return list(result) if name == "Down" else [result]

    async def call_async(name, message, **options):
        interceptors = aio_client_interceptors(provider)
        async with grpc.aio.insecure_channel(address, CHANNEL_OPTIONS, interceptors=interceptors) as channel:
            result = getattr(DeskStub(FailoverChannel([channel])), name)(message, **options)
            return [each async for each in result] if name == "Down" else [await result]

    def run_async(*arguments, **options):
        return asyncio.run(call_async(*arguments, **options))

    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(2) as pool:
        patch.setattr("paxos_rsm.services.callers.failover.FIRST_ATTEMPT_S", 10)
        patch.setattr("paxos_rsm.services.callers.failover.PAUSE_S", 0)
        server = grpc.server(pool)
        stubs.add_DeskServicer_to_server(flaky, server)
        address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        yield flaky.attempts, call if request.param == "blocking" else run_async
        server.stop(None).wait()


@pytest.mark.parametrize("method", ["Drop", "Down", "One"])
def test_all_attempts_have_one_key_and_the_other_metadata(traced, method):
    attempts, call = traced
    for given, kept in (
        ([], None),
        ([(IDEMPOTENCY_KEY, "")], None),
        ([(IDEMPOTENCY_KEY, b" ")], None),
        ([(IDEMPOTENCY_KEY, "own"), (IDEMPOTENCY_KEY, "")], "own"),
        ([(b"idempotency-key", b"own"), (IDEMPOTENCY_KEY, "later")], "own"),
    ):
        for container in list, iter, grpc.aio.Metadata.from_tuple:
            attempts.clear()
            metadata = container((*given, ("id-bin", b" \xff "), ("empty", "")))
            assert call(method, Slip(number=7), metadata=metadata) == [Slip(number=7)]
            first, second = ([value for name, value in each if name == IDEMPOTENCY_KEY] for each in attempts)
            assert first == second == [kept or first[0]] != [""]
            assert {("id-bin", b" \xff "), ("empty", "")} <= set(attempts[1])
            assert "traceparent" in dict(attempts[1])


def test_a_stream_passes_on_its_failure(traced):
    _, call = traced
    with pytest.raises(grpc.RpcError) as raised:
        call("Down", Slip(text="gone"))
    assert raised.value.code() == grpc.StatusCode.NOT_FOUND
