"""Counts the calls that reach a service through a session, in the same counters as those of plain gRPC."""

from collections.abc import Mapping

from paxos_rsm.servicer.messages import calls
from paxos_rsm.wire.codes import StatusCode
from paxos_rsm.wire.server_call import RpcMethod

SUCCEEDED = calls.success(b"")[:-1]
"""The tag with which the result of a successful unary call begins."""
SENT_AGAIN = (calls.NOT_A_QUERY, calls.NOT_IN_SESSIONS.encode())
"""The endings of the results that only tell a client how to call a method."""


class MethodCounts:
    """Only the member that answers a call counts it, so the members' figures add up to those of the cluster."""

    def __init__(self, methods: Mapping[str, RpcMethod]) -> None:
        self.methods = methods
        """The served methods, by path. Other paths are ignored, so that a caller cannot create labels of metrics."""
        self._by_field = {calls.encode_call(path, b""): method for path, method in methods.items()}

    def method_of(self, call: bytes) -> RpcMethod | None:
        """Returns the called method. Most calls begin with their path: a 2-byte tag, a 1-byte length and the text."""
        method = self._by_field.get(call[: 3 + call[2]]) if len(call) > 2 else None
        return method or self.methods.get(calls.decode_call(call).path)

    def add(self, method: RpcMethod | None, result: bytes, seconds: float, *, is_first: bool = True) -> None:
        """Counts an answered call. A stream counts as started at its first page, and as ended at its last."""
        if method is None:
            return
        method.started += is_first
        if result.startswith(SUCCEEDED):  # saves decoding the response
            method.seconds.add(seconds)
        elif not (outcome := calls.decode_result(result)).next_query:
            method.seconds.add(seconds)
            if outcome.code:
                method.failed[StatusCode(outcome.code)] += 1

    def add_query(self, request: bytes, result: bytes, seconds: float) -> None:
        """Counts an answered query, unless a ServiceChannel sends the same call again after this result."""
        method = self.method_of(request)
        if method is not None and result != calls.NO_ANSWER and not result.endswith(SENT_AGAIN):
            self.add(
                method,
                result,
                seconds,
                is_first=not (method.gives_stream and calls.decode_call(request).seen),
            )
