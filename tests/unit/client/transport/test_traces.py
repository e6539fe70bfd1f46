from opentelemetry import trace

from paxos_rsm.client.transport.traces import traceparent


def test_only_a_span_that_is_kept_is_continued():
    assert traceparent() == ""
    for flags, found in ((1, f"00-{255:032x}-{16:016x}-01"), (0, "")):
        context = trace.SpanContext(255, 16, is_remote=False, trace_flags=trace.TraceFlags(flags))
        with trace.use_span(trace.NonRecordingSpan(context)):
            assert traceparent() == found
