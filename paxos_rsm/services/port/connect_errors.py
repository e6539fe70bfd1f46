"""Writes the outcome of a call as the Connect protocol has it.

A unary call fails with an HTTP status, and with JSON that describes the error. A stream always has the status 200. Its
last message has its outcome.
"""

import base64
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from google.protobuf import any_pb2, json_format

from paxos_rsm.calls.methods import status_of_error
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.http1.http_responses import CLIENT_CLOSED, HTTP_STATUS, Response, json_line
from paxos_rsm.net.builtin.metadata import encode_metadata
from paxos_rsm.net.builtin.rpc_stream import prefixed
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.varint import fields

STATUS = HTTP_STATUS | {StatusCode.CANCELLED: CLIENT_CLOSED, StatusCode.FAILED_PRECONDITION: 400}
"""The HTTP status for each code of gRPC."""
DETAILS = "grpc-status-details-bin"
"""The trailer with a ``google.rpc.Status``."""
DETAILS_FIELD = 3
"""The field of that message with the details."""
END_OF_STREAM_FLAG = b"\2"


def failure_response(error: Exception, status: int = 0, headers: Mapping[str, str] | None = None) -> Response:
    """Returns the response of a failed unary call. By default, its status and headers follow from the error."""
    code, message = status_of_error(error)
    if headers is None:
        trailers = _trailers_of(error)
        headers = {f"trailer-{key}": ", ".join(values).strip() for key, values in trailers.items()}
    body = json_line(_described(error, code, message)) + b"\n"
    return Response(status or STATUS[code], body, "application/json", headers)


def end_of_stream(error: Exception | None) -> bytes:
    """Returns the last envelope of a stream."""
    outcome = {}
    if error is not None:
        code, message = status_of_error(error)
        outcome = {"error": _described(error, code, message), "metadata": _trailers_of(error)}
    envelope = prefixed(json_line(outcome))
    return END_OF_STREAM_FLAG + envelope[1:]


def _described(error: Exception, code: StatusCode, message: str) -> dict[str, Any]:
    """Returns Connect's object ``Error``."""
    name = "canceled" if code is StatusCode.CANCELLED else code.name.lower()
    described: dict[str, Any] = {"code": name, "message": message}
    with suppress(
        *DECODE_ERRORS, LookupError, ValueError
    ):  # the method has set no details, or malformed ones
        described["details"] = _details_of(error)
    return described


def _details_of(error: Exception) -> list[dict[str, Any]]:
    trailers = dict(getattr(error, "trailers", ()))
    status = fields(trailers[DETAILS])  # google.rpc may not be installed
    details = [any_pb2.Any.FromString(value) for number, value in status if number == DETAILS_FIELD]
    return [_described_detail(each) for each in details]


def _described_detail(detail: any_pb2.Any) -> dict[str, Any]:
    value = base64.b64encode(detail.value).decode().rstrip("=")
    described: dict[str, Any] = {"type": detail.TypeName(), "value": value}
    with suppress(Exception):  # its type is unknown here, or has no JSON
        described["debug"] = json_format.MessageToDict(detail)
    return described


def _trailers_of(error: Exception) -> dict[str, list[str]]:
    """Returns the values of each trailer as text, except the details."""
    trailers = [(key, value) for key, value in getattr(error, "trailers", ()) if key != DETAILS]
    values: dict[str, list[str]] = {}
    for key, value in encode_metadata(trailers):
        values.setdefault(key.decode(), []).append(value.decode())
    return values
