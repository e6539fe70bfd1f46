"""Counts the calls that reach a service through a session, in the same counters as those of plain gRPC."""

from collections.abc import Mapping

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.server_call import RpcMethod
from paxos_rsm.services.messages import calls

PATH_LENGTH_AT = 2
"""Offset of the length of the path in most calls. They begin with a 2-byte tag, a 1-byte length and the path."""
SUCCEEDED = calls.success(b"")[:-1]
"""The tag with which the result of a successful unary call begins."""
SENT_AGAIN = (calls.NOT_A_QUERY, calls.NOT_IN_SESSIONS.encode())
"""The endings of the results that only tell a client how to call a method."""


class MethodCounts:
    """Only the member that answers a call counts it, so the members' figures add up to those of the cluster."""

    def __init__(self, methods: Mapping[str, RpcMethod]) -> None:
        self.methods = methods
        """The served methods, by path. Other paths are ignored, so that a caller cannot create labels of metrics."""
        self._by_prefix = {calls.encode_call(path, b""): method for path, method in methods.items()}
        """The same methods, by the bytes with which their calls usually begin."""

    def method_of(self, call: bytes) -> RpcMethod | None:
        """Returns the called method, if it is served. Only an unusual call is decoded for that."""
        if len(call) > PATH_LENGTH_AT:
            path_end = PATH_LENGTH_AT + 1 + call[PATH_LENGTH_AT]
            method = self._by_prefix.get(call[:path_end])
            if method is not None:
                return method
        return self.methods.get(calls.decode_call(call).path)

    def add(self, method: RpcMethod | None, result: bytes, seconds: float) -> None:
        """Counts an answered command."""
        if method is not None:
            method.started += 1
            _count_end(method, result, seconds)

    def add_query(self, request: bytes, result: bytes, seconds: float) -> None:
        """Counts an answered query. A stream counts as started at its first page, and as ended at its last."""
        method = self.method_of(request)
        is_sent_again = result == calls.NO_ANSWER or result.endswith(SENT_AGAIN)
        if method is None or is_sent_again:
            return
        is_later_page = method.gives_stream and bool(calls.decode_call(request).seen)
        if not is_later_page:
            method.started += 1
        _count_end(method, result, seconds)


def _count_end(method: RpcMethod, result: bytes, seconds: float) -> None:
    """Counts the latency and the status of a call, unless its stream has another page."""
    if result.startswith(SUCCEEDED):  # saves decoding the response
        method.seconds.add(seconds)
        return
    outcome = calls.decode_result(result)
    if outcome.next_query:
        return
    method.seconds.add(seconds)
    if outcome.code:
        method.failed[StatusCode(outcome.code)] += 1
