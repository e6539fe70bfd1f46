"""Spans of requests, from the caller through the server's log to the answer."""

import sys
import threading
from concurrent import futures
from dataclasses import replace
from itertools import pairwise

import grpc
import pytest
from opentelemetry import trace
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from paxos_rsm.client import AsyncClient
from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import ConfigError
from paxos_rsm.server.app import Server
from paxos_rsm.server.monitoring import tracing
from paxos_rsm.testing.local.ports import PortHolder
from paxos_rsm.v1 import kv_pb2

LOG_PARTS = ["queue", "disk", "quorum", "apply"]


@pytest.fixture
def config(tmp_path):
    """The settings of a single server on free ports."""
    with PortHolder() as ports:
        client, peer = (f"http://127.0.0.1:{port}" for port in ports.take(2))
        yield ServerConfig(data_dir=str(tmp_path), listen_client_urls=(client,), listen_peer_urls=(peer,))


@pytest.fixture
def spans(monkeypatch):
    """The spans of this program, which has configured OpenTelemetry."""
    exporter = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    return exporter


def children(spans, parent):
    """Returns the spans whose parent is ``parent``."""
    return [
        each for each in spans if each.parent is not None and each.parent.span_id == parent.context.span_id
    ]


async def test_a_server_continues_the_traces_of_callers(config, spans):
    tracer = trace.get_tracer_provider().get_tracer("test")
    address = config.listen_client_urls[0].removeprefix("http://")
    async with Server(config), AsyncClient(address) as kv, grpc.aio.insecure_channel(address) as channel:
        with tracer.start_as_current_span("caller"):
            await kv.put("a", "1")
            await kv.get("a")
            await kv.members()
        with tracer.start_as_current_span("foreign caller") as foreign:
            own = foreign.get_span_context()
            metadata = [("traceparent", f"00-{own.trace_id:032x}-{own.span_id:016x}-01")]
            put = channel.unary_unary("/etcdserverpb.KV/Put")
            await put(kv_pb2.PutRequest(key=b"a").SerializeToString(), metadata=metadata)
    found = spans.get_finished_spans()
    (caller,) = (each for each in found if each.name == "caller")
    submit, read, members = sorted(children(found, caller), key=lambda span: span.start_time)
    assert [submit.name, read.name, members.name] == ["Session/Submit", "Session/Read", "Cluster/MemberList"]
    (put,) = children(found, next(each for each in found if each.name == "foreign caller"))
    assert put.name == "KV/Put"
    assert [each.name for each in children(found, submit)] == LOG_PARTS
    assert [each.name for each in children(found, read)] == ["read_index", "write", "execution"]
    parts = children(found, put)
    assert [each.name for each in parts] == [*LOG_PARTS, "write"]
    for before, after in pairwise(parts):
        assert before.end_time == after.start_time
    assert (parts[0].start_time, parts[0].context.trace_id) == (put.start_time, own.trace_id)


@pytest.mark.parametrize("by", ["settings", "environment"])
async def test_spans_go_to_a_collector(config, monkeypatch, by):
    """The collector is set by the server's settings or by OTEL_ variables. The settings win."""
    received = futures.Future()

    class Collector(trace_service_pb2_grpc.TraceServiceServicer):
        def Export(self, request, context):
            received.set_result(request)
            return trace_service_pb2.ExportTraceServiceResponse()

    collector = grpc.server(futures.ThreadPoolExecutor(1))
    trace_service_pb2_grpc.add_TraceServiceServicer_to_server(Collector(), collector)
    port = collector.add_insecure_port("127.0.0.1:0")
    collector.start()
    config = replace(config, enable_distributed_tracing=True)
    address, service = f"http://127.0.0.1:{port}", "store"
    if by == "settings":
        config = replace(
            config,
            distributed_tracing_address=address,
            distributed_tracing_service_name=service,
            distributed_tracing_instance_id="first",
            distributed_tracing_sampling_rate=1_000_000,
        )
        address, service = config.listen_peer_urls[0], "other"
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", address)
    monkeypatch.setenv("OTEL_SERVICE_NAME", service)
    monkeypatch.setenv("OTEL_TRACES_SAMPLER", "always_off" if by == "settings" else "always_on")
    try:
        async with Server(config), AsyncClient(config.listen_client_urls[0]) as kv:
            await kv.members()
            await kv.put("a", "1")
    finally:
        collector.stop(None)
    (resource,) = received.result(0).resource_spans
    attributes = {each.key: each.value.string_value for each in resource.resource.attributes}
    assert (attributes["service.name"], attributes["service.instance.id"]) == (
        "store",
        "first" if by == "settings" else "default",
    )
    names = {span.name for span in resource.scope_spans[0].spans}
    assert names >= {"Cluster/MemberList", "Session/Submit"}, "requests of clients that do not trace"


async def test_a_server_stops_though_the_collector_does_not_answer(monkeypatch):
    monkeypatch.setattr(tracing, "LAST_SPANS_S", 0.01)
    answered = threading.Event()

    class Unreachable(TracerProvider):
        def shutdown(self):
            answered.wait()

    provider = Unreachable(shutdown_on_exit=False)
    tracing.Tracing(provider, provider).close()
    answered.set()


async def test_a_missing_extra_is_named(config, monkeypatch):
    monkeypatch.setitem(sys.modules, "opentelemetry.sdk.trace", None)
    with pytest.raises(ConfigError, match=r"pip install 'paxos-rsm\[otel\]'"):
        await Server(replace(config, enable_distributed_tracing=True)).start()
