"""The KV service: etcd's calls on keys, for etcd clients in any language.

Requests take one of two ways::

    Range, Txn that only reads   check -> read index -> query of the local state    (serializable: without read index)
    Put, DeleteRange, Txn, ...   check -> one of the server's own sessions -> log -> result after the local apply

The checks before the log are the functions that the state machine uses again later, so both give the same errors. A
write enters the log as the received bytes behind one tag. RangeStream begins like Range (``range_stream.py``).
"""

from collections.abc import Callable
from functools import partial
from typing import cast

from paxos_rsm.calls.methods import parse, status_of_error
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.range_stream import begin_stream, stream_refusal
from paxos_rsm.server.etcd.screening import Screen
from paxos_rsm.server.etcd.service_calls import EtcdCalls, Read
from paxos_rsm.store.codec import Request, plain_request, request_from_pb
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import Command, Operation, Range, Txn
from paxos_rsm.store.machine.validation import check, is_read_only
from paxos_rsm.util.varint import length_delimited
from paxos_rsm.v1 import kv_pb2 as pb

# Field in KvCommand and request type of each unary method.
METHODS: dict[str, tuple[int, type[Request]]] = {
    "Range": (pb.KvCommand.RANGE_FIELD_NUMBER, pb.RangeRequest),
    "Put": (pb.KvCommand.PUT_FIELD_NUMBER, pb.PutRequest),
    "DeleteRange": (pb.KvCommand.DELETE_RANGE_FIELD_NUMBER, pb.DeleteRangeRequest),
    "Txn": (pb.KvCommand.TXN_FIELD_NUMBER, pb.TxnRequest),
    "Compact": (pb.KvCommand.COMPACT_FIELD_NUMBER, pb.CompactionRequest),
}

EXPENSIVE_TXN_BYTES = 8 * 1024
"""A larger transaction with nested ones is checked in steps first (``screening.py``)."""


class KvService:
    def __init__(self, machine: KeyValueMachine, calls: EtcdCalls) -> None:
        self._machine = machine
        self._read = machine.read
        self._begin_read = machine.begin_read
        self._begin_stream = partial(begin_stream, machine, calls)
        self._calls = calls

    def methods(self) -> dict[str, Callable[[ServerCall], None]]:
        unary = {name: partial(self._begin, *each) for name, each in METHODS.items()}
        return {**unary, "RangeStream": partial(self._begin, *METHODS["Range"], is_stream=True)}

    def _begin(
        self,
        field: int,
        request_type: type[Request],
        call: ServerCall,
        *,
        is_stream: bool = False,
        is_screened: bool = False,
    ) -> None:
        """Validates a request, and sends it to the log or the read path. ``field`` is its number in KvCommand."""
        calls, data, refusal = self._calls, call.request, None
        size_bytes, ops_max = len(data), self._machine.txn_ops_max
        try:
            request: Command | None = plain_request(field, data, ops_max)  # a plain request is always valid
            if request is None:
                message = parse(request_type, data)
                is_large = size_bytes > EXPENSIVE_TXN_BYTES and not is_screened
                if is_large and type(message) is pb.TxnRequest and _has_nested_txn(message, ops_max):
                    call.run(partial(self._screen, message))  # comes back here with is_screened
                    return
                request = request_from_pb(message, ops_max)
                refusal = check(request, ops_max)
            if is_stream and refusal is None:
                refusal = stream_refusal(cast(Range, request))
            calls.refuse(refusal, size_bytes)
        except Exception as error:
            call.fail(*status_of_error(error))
            return
        busiest = calls.busiest
        busiest.left -= 1  # counts down to the next sampled request
        if busiest.left <= 0:
            busiest.take((length_delimited(field, data),), call, is_write=not is_read_only(request))
        if not is_read_only(request):
            calls.change(length_delimited(field, data), call)
            return
        is_one_key = type(request) is Range and not request.range_end
        read = self._read if is_one_key else self._begin_read  # at once, or in steps
        query: Read = (self._begin_stream if is_stream else read, request, call)
        if _is_serializable(request):
            calls.read_stale(query)
        else:
            calls.read(query)

    async def _screen(self, txn: pb.TxnRequest, call: ServerCall) -> None:
        """Checks an expensive transaction in steps, and then executes it."""
        screen = Screen(self._calls, self._machine, call.path, call)
        screen.require_size(len(call.request))
        await screen.require_caller()
        await screen.require_txn(txn, screen.ops_max)
        self._begin(*METHODS["Txn"], call, is_screened=True)


def _has_nested_txn(txn: pb.TxnRequest, ops_max: int) -> bool:
    operations = (*txn.success[: ops_max + 1], *txn.failure[: ops_max + 1])
    return any(each.HasField("request_txn") for each in operations)


def _is_serializable(request: Command | Operation) -> bool:
    """Whether stale state is allowed. As in etcd, all operations of a transaction must allow it."""
    if type(request) is Txn:
        inner = [*request.success, *request.failure]
        return bool(inner) and all(map(_is_serializable, inner))
    return type(request) is Range and request.serializable
