"""Finds the OpenTelemetry span of a caller, so that the servers can continue its trace."""

import sys


def traceparent() -> str:
    """Returns the caller's span as a W3C ``traceparent`` header, or an empty text if no sampled span is active."""
    # A program that traces has already imported the module. Do not import it for others.
    api = sys.modules.get("opentelemetry.trace")
    if api is None:
        return ""
    span = api.get_current_span().get_span_context()
    if not (span.is_valid and span.trace_flags.sampled):
        return ""
    return f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"
