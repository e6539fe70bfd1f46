"""Counts the calls that reach a service through a session, in the same counters as those of plain gRPC."""

from collections.abc import Mapping

from paxos_rsm.services.servicer import calls
from paxos_rsm.util.structs import record
from paxos_rsm.wire.codes import StatusCode
from paxos_rsm.wire.server_call import RpcMethod


@record
class MethodCounts:
    """Only the member that answers a call counts it, so the members' figures add up to those of the cluster."""

    methods: Mapping[str, RpcMethod]
    """The served methods, by path. Other paths are ignored, so that a caller cannot create labels of metrics."""

    def method_of(self, command: bytes) -> RpcMethod | None:
        return self.methods.get(calls.decode_call(command).path)

    def add(self, method: RpcMethod | None, result: bytes, seconds: float, *, is_first: bool = True) -> None:
        """Counts an answered call. A stream starts with its first page and ends with its last, at any members."""
        if method is None:
            return
        method.started += is_first
        if not (outcome := calls.decode_result(result)).next_query:
            method.seconds.add(seconds)
            if outcome.code:
                method.failed[StatusCode(outcome.code)] += 1

    def add_query(self, request: bytes, result: bytes, seconds: float) -> None:
        """Counts an answered query, unless a ServiceChannel sends the same call again after this result."""
        call = calls.decode_call(request)
        if result != calls.NO_ANSWER and not result.endswith(calls.NOT_A_QUERY):
            self.add(self.methods.get(call.path), result, seconds, is_first=not call.seen)
