"""The headers of a call at the server: what those of a request mean, and how those of a response are encoded."""

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.header_blocks import Field, Head, encode_field, encode_fields
from paxos_rsm.net.builtin.metadata import decode_timeout, encode_message
from paxos_rsm.util.structs import record

HEAD = b"\x88" + encode_field(b"content-type", b"application/grpc")
TRAILERS_OK = encode_field(b"grpc-status", b"0")
ACCEPTED_ENCODINGS = (b"grpc-accept-encoding", b"identity,deflate,gzip")


@record
class RequestHeaders:
    """The parsed headers of a request. Calls with identical headers share one instance."""

    path: str
    timeout_s: float | None
    encoding: bytes
    refusal: tuple[StatusCode, str, tuple[Field, ...]] | None
    http_status: int
    """The HTTP error status for a request that is not gRPC; 0 for a gRPC request."""


def encode_status(code: StatusCode, details: str) -> bytes:
    """Encodes the trailers ``grpc-status`` and, if there are details, ``grpc-message``."""
    block = encode_field(b"grpc-status", b"%d" % code)
    return block + encode_field(b"grpc-message", encode_message(details)) if details else block


def interpret_headers(head: Head) -> RequestHeaders:
    """Interprets the headers of a request, including the reason to refuse it, if there is one."""
    first = dict(reversed(head.fields))  # the first value of each name
    path = first.get(b":path", b"").decode("latin-1")
    refusal: tuple[StatusCode, str, tuple[Field, ...]] | None = None
    timeout_s, http_status = None, 0
    kind = first.get(b"content-type", b"")
    if first.get(b":method") != b"POST":
        http_status = 405
    elif not kind.startswith(b"application/grpc") or kind.lower().startswith(b"application/grpc-web"):
        http_status = 415
    value = first.get(b"grpc-timeout")
    if value is not None:
        try:
            timeout_s = decode_timeout(value)
        except ValueError as error:
            refusal = StatusCode.INTERNAL, str(error), ()
    encoding = first.get(b"grpc-encoding") or b"identity"
    if encoding not in (b"identity", b"gzip", b"deflate"):
        name = encoding[:20].decode("latin-1")
        details = f"the compression {name!r} is not known here; gzip and deflate are"
        refusal = StatusCode.UNIMPLEMENTED, details, (ACCEPTED_ENCODINGS,)
    return RequestHeaders(path, timeout_s, encoding, refusal, http_status)


def encode_http_refusal(status: int) -> tuple[bytes, bytes]:
    """Returns the headers and the body that refuse a request which is not gRPC."""
    text = b"this port speaks only gRPC; use the client port for HTTP\n"
    fields = (
        (b":status", b"%d" % status),
        (b"content-type", b"text/plain"),
        (b"content-length", b"%d" % len(text)),
    )
    return encode_fields(fields), text
