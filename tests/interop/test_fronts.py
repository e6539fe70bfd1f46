"""OpenTelemetry's unmodified server interceptor and a JWT interceptor, on both kinds of front."""

import secrets
import sys
import time
from collections import Counter
from contextlib import ExitStack
from contextvars import ContextVar
from importlib import import_module

import grpc
import jwt
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.services.bank import release
from tests.integration.services.fronts import IMPATIENT_S, KINDS, Bank, FrontKills, front
from tests.integration.services.named_till import NamedTill, check_refusal
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.interop.programs import KEPT, _run
from tests.support.till import Entry, stubs

VERSION = "0.67b1"
PACKAGES = (
    f"opentelemetry-instrumentation-grpc=={VERSION}",
    f"opentelemetry-instrumentation=={VERSION}",
    "wrapt",
)
"""The interceptor, and those of its dependencies that the extra ``dev`` lacks."""
SECRET, SUBJECT = secrets.token_hex(), ContextVar("subject")
TRACE_ID = 0xA11CE


def metadata_of(user, secret=SECRET):
    token = jwt.encode({"sub": user, "exp": time.time() + 3600}, secret)
    return [("authorization", f"Bearer {token}"), ("traceparent", f"00-{TRACE_ID:032x}-{1:016x}-01")]


def accepts(details):
    token = dict(details.invocation_metadata).get("authorization", "").removeprefix("Bearer ")
    try:
        SUBJECT.set(jwt.decode(token, SECRET, algorithms=["HS256"])["sub"])
    except jwt.InvalidTokenError:
        return False
    return True


class CheckToken(grpc.ServerInterceptor):
    def intercept_service(self, continuation, details):
        def refuse(request, context):
            context.abort(grpc.StatusCode.UNAUTHENTICATED, "invalid token")

        return continuation(details) if accepts(details) else grpc.unary_unary_rpc_method_handler(refuse)


class AsyncCheckToken(grpc.aio.ServerInterceptor):
    async def intercept_service(self, continuation, details):
        async def refuse(request, context):
            await context.abort(grpc.StatusCode.UNAUTHENTICATED, "invalid token")

        return (
            await continuation(details) if accepts(details) else grpc.unary_unary_rpc_method_handler(refuse)
        )


@pytest.fixture
def traced_front(monkeypatch):
    """Returns a function that takes the arguments of ``front``, and returns such a front and its exporter."""
    folder = KEPT / f"opentelemetry-grpc-{VERSION}"
    if not folder.exists():
        _run([sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", str(folder), *PACKAGES])
    monkeypatch.syspath_prepend(folder)
    otel = import_module("opentelemetry.instrumentation.grpc")

    def traced(kind, *arguments, **options):
        exporter, provider = InMemorySpanExporter(), TracerProvider(shutdown_on_exit=False)
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        if kind == "aio":
            options["interceptors"] = [otel.aio_server_interceptor(provider), AsyncCheckToken()]
        else:
            options["interceptors"] = [otel.server_interceptor(provider), CheckToken()]
        return front(kind, *arguments, caller=lambda _: SUBJECT.get(), **options), exporter

    return traced


def count_spans(exporter):
    """Counts the finished spans by method and status. All must continue the trace of the caller."""
    spans, names = exporter.get_finished_spans(), {code.value[0]: code.name for code in grpc.StatusCode}
    assert all(each.context.trace_id == TRACE_ID for each in spans)
    return Counter(
        f"{each.attributes['rpc.method']} {names[each.attributes['rpc.grpc.status_code']]}" for each in spans
    )


@pytest.mark.parametrize("kind", KINDS)
def test_calls_streams_and_failures_are_named_and_traced(kind, traced_front, tell):
    ann, bob = metadata_of("ann"), metadata_of("bob")
    with LocalCluster(1, machine=NamedTill) as cluster:
        running, exporter = traced_front(kind, NamedTill, cluster)
        with running as (_, channel):
            till = stubs.TillStub(channel)
            assert till.Add(Entry(cents=1), TIMEOUT_S, ann) == Entry(cents=1, note="ann")
            assert till.Get(Entry(), TIMEOUT_S, bob) == Entry(cents=1, note="bob")
            check_refusal(till.Add.future(Entry(note="fail"), TIMEOUT_S, ann))
            refused = till.Add.future(Entry(cents=1), TIMEOUT_S, metadata_of("ann", SECRET[::-1]))
            assert (refused.code(), refused.details()) == (grpc.StatusCode.UNAUTHENTICATED, "invalid token")

            failing = till.Follow(Entry(note="fail"), TIMEOUT_S, bob)
            assert next(failing) == Entry(cents=1, note="bob")
            with pytest.raises(grpc.RpcError) as raised:
                next(failing)
            check_refusal(raised.value)
            eventually(lambda: count_spans(exporter).total() == 5, "spans")
            assert count_spans(exporter).keys() == {
                "Add OK",
                "Get OK",
                "Add INVALID_ARGUMENT",
                "Add UNAUTHENTICATED",
                "Follow INVALID_ARGUMENT",
            }

            watch = till.Follow(Entry(), metadata=bob)
            assert next(watch) == Entry(cents=1, note="bob")
            till.Add(Entry(cents=1), TIMEOUT_S, ann)
            assert next(watch) == Entry(cents=2, note="bob")
            watch.cancel()
            eventually(lambda: count_spans(exporter).total() == 7, "span of the cancelled watch")
    tell(f"spans of the {kind} front: {dict(count_spans(exporter))}")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("timeout_s", [TIMEOUT_S, IMPATIENT_S], ids=["fronts fail over", "callers retry"])
def test_fronts_lose_and_repeat_no_keyed_call_through_twenty_kills(timeout_s, traced_front, tmp_path, tell):
    channels, exporters = {}, {}
    with ExitStack() as stack:
        cluster = LocalCluster(3, machine="bank:Bank", environment=release(tmp_path / "bank"))
        stack.enter_context(cluster)
        for kind in KINDS:
            running, exporters[kind] = traced_front(kind, Bank, cluster, timeout_s=timeout_s)
            _, channels[kind] = stack.enter_context(running)
        kills = FrontKills(cluster, channels, metadata_of("ann"))
        deposits = kills.run(20)
    tell(f"deposits through 20 kills, with a timeout of {timeout_s:g} s: {deposits}")
    for kind, exporter in exporters.items():
        spans = count_spans(exporter)
        tell(f"spans of the {kind} front: {dict(spans)}")
        assert spans["Deposit OK"] == deposits[kind]
        assert bool(spans["Deposit UNAVAILABLE"]) == (timeout_s == IMPATIENT_S)
