"""Spans of OpenTelemetry for requests and their parts. A server that does not trace imports nothing of it.

::

    caller's span ---- traceparent ----> KV/Put            from the arrival of the request to the end of its response
                                          |- queue
                                          |- disk          the parts of slot_log/replica/driver/entry_times.py, in order
                                          |- ...

The spans are made when the request has ended, from times that the server knows anyway. They go to the provider that the
program around the server has configured, or with ``--enable-distributed-tracing`` to a collector.
"""

import asyncio
import os
import sys
import threading
import time
from typing import TYPE_CHECKING

from paxos_rsm._version import __version__
from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.addresses import is_secure
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.slot_log.replica.driver.entry_times import Parts

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.trace import TracerProvider as AnyProvider

MILLION = 1_000_000
LAST_SPANS_S = 2.0
"""Maximum seconds that a stopping server waits until the collector has the last spans."""


class Tracing:
    """Makes the spans of one server."""

    def __init__(self, provider: "AnyProvider", own: "TracerProvider | None" = None) -> None:
        """``own`` is the provider if this server has created it and must shut it down."""
        from opentelemetry import context, trace
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

        self._api = trace
        # Without it, a span would belong to the task in which the program has started the server.
        self._no_context = context.Context()
        self._propagator = TraceContextTextMapPropagator()
        self._tracer = provider.get_tracer("paxos_rsm", __version__)
        self._own = own
        self._loop = asyncio.get_running_loop()

    def request(
        self, method: str, traceparent: str, began_at: float, parts: Parts, code: StatusCode = StatusCode.OK
    ) -> None:
        """Makes the spans of a request that has just ended, within the span ``traceparent`` if it is not empty."""
        api = self._api
        tracer = self._tracer
        now = self._loop.time()
        now_ns = time.time_ns()

        def at_ns(at: float) -> int:
            return now_ns - round((now - at) * 1e9)

        parent = self._propagator.extract({"traceparent": traceparent}, self._no_context)
        service, _, name = method.partition("/")
        span = tracer.start_span(
            method,
            parent,
            api.SpanKind.SERVER,
            {"rpc.system": "grpc", "rpc.service": service, "rpc.method": name},
            start_time=at_ns(began_at),
        )
        if span.is_recording():
            span.set_attribute("rpc.grpc.status_code", int(code))
            if code is not StatusCode.OK:
                span.set_status(api.StatusCode.ERROR, code.name)
            within = api.set_span_in_context(span, self._no_context)
            at = began_at
            for part, seconds in parts.items():
                inner = tracer.start_span(part, within, start_time=at_ns(at))
                at += seconds
                inner.end(at_ns(at))
        span.end(now_ns)

    def close(self) -> None:
        """Sends the last spans. Blocks, but waits only a moment for a collector that does not answer."""
        if self._own is not None:
            # The exporter would try for ten seconds. A daemon, so that the process can end.
            closing = threading.Thread(target=self._own.shutdown, name="last spans", daemon=True)
            closing.start()
            closing.join(LAST_SPANS_S)


def configured_tracing(config: ServerConfig) -> Tracing | None:
    """Returns what makes the spans of a server, or None. Raises ConfigError if OpenTelemetry is missing."""
    if config.enable_distributed_tracing:
        own = _exporting(config)
        return Tracing(own, own)
    api = sys.modules.get("opentelemetry.trace")
    if api is None:
        return None
    provider = api.get_tracer_provider()
    is_configured = not isinstance(provider, api.ProxyTracerProvider | api.NoOpTracerProvider)
    return Tracing(provider) if is_configured else None


def _exporting(config: ServerConfig) -> "TracerProvider":
    """Creates a provider that exports to a collector, from the settings and OpenTelemetry's variables."""
    try:
        from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
        from opentelemetry.sdk.resources import OTELResourceDetector, Resource
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor
        from opentelemetry.sdk.trace.sampling import ParentBased, TraceIdRatioBased
    except ImportError as error:
        raise ConfigError(
            f"--enable-distributed-tracing needs OpenTelemetry ({error}): pip install 'paxos-rsm[otel]'"
        ) from None
    resource = {
        "service.name": "paxos-rsm",
        "service.instance.id": config.name,
        "service.version": __version__,
        **OTELResourceDetector().detect().attributes,  # OTEL_SERVICE_NAME, OTEL_RESOURCE_ATTRIBUTES
    }
    if config.distributed_tracing_service_name:
        resource["service.name"] = config.distributed_tracing_service_name
    if config.distributed_tracing_instance_id:
        resource["service.instance.id"] = config.distributed_tracing_instance_id
    rate = config.distributed_tracing_sampling_rate
    # Without a sampler, the provider follows OTEL_TRACES_SAMPLER.
    uses_our_rate = rate or "OTEL_TRACES_SAMPLER" not in os.environ
    provider = TracerProvider(
        ParentBased(TraceIdRatioBased(rate / MILLION)) if uses_our_rate else None,
        Resource.create(resource),
        shutdown_on_exit=False,
    )
    address = config.distributed_tracing_address
    # Without an address, the exporter reads the variables of OpenTelemetry.
    exporter = OTLPSpanExporter(address, insecure=not is_secure(address)) if address else OTLPSpanExporter()
    provider.add_span_processor(BatchSpanProcessor(exporter))
    return provider
