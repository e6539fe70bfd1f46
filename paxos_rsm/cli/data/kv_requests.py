"""Sends requests to the key-value store and returns complete responses, which `paxos_rsm.cli.answers` prints.

A write is a command of the client's session, so it is executed once even if it is sent again.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from paxos_rsm.cli.connect import connected, run_for_large_result
from paxos_rsm.cli.direct import complete_header
from paxos_rsm.cli.options import GlobalOptions

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from paxos_rsm.client import AsyncClient, KeyValue, PutResult, RangeResult
    from paxos_rsm.client.kv.commands import Kind
    from paxos_rsm.v1 import kv_pb2 as pb


async def execute(
    client: "AsyncClient", kind: "Kind", request: Any, *, timeout_s: float | None = None
) -> Any:
    """Sends a request to the store, as a query if it only reads. ``request`` is a message, or its fields."""
    from paxos_rsm.client.kv.commands import open_result
    from paxos_rsm.client.methods.machine_methods import submit_to_store
    from paxos_rsm.v1 import kv_pb2 as pb

    requests: dict[str, Any] = {kind: request}
    command = pb.KvCommand(**requests)
    data = command.SerializeToString()
    if kind == "range" or (kind == "txn" and _reads_only(command.txn)):
        raw = await client.query(data, timeout_s=timeout_s)
    else:
        raw = await submit_to_store(client, data, timeout_s)
    return getattr(open_result(raw, kind), kind)


def _reads_only(txn: "pb.TxnRequest") -> bool:
    return all(
        op.HasField("request_range") or (op.HasField("request_txn") and _reads_only(op.request_txn))
        for op in (*txn.success, *txn.failure)
    )


def run_with_header(settings: GlobalOptions, action: "Callable[[AsyncClient], Awaitable[Message]]") -> Any:
    """Calls ``action`` with a client. Returns its answer, with a complete header if that will be printed."""

    async def main() -> "Message":
        from paxos_rsm.v1 import kv_pb2 as pb

        server_header = pb.ResponseHeader()
        asking = asyncio.create_task(complete_header(settings, server_header))  # in parallel, to save time
        async with connected(settings) as client:
            answer = await action(client)
        await asking
        header: pb.ResponseHeader = answer.header  # type: ignore[attr-defined]
        if server_header.raft_term and not header.member_id:
            header.MergeFrom(server_header)
        else:
            await complete_header(settings, header)  # the server may have been starting
        return answer

    return run_for_large_result(main())


def ask_store(settings: GlobalOptions, kind: "Kind", request: Any) -> Any:
    return run_with_header(settings, lambda client: execute(client, kind, request))


def key_value_to_pb(kv: "KeyValue") -> "pb.KeyValue":
    from paxos_rsm.v1 import kv_pb2 as pb

    return pb.KeyValue(**_fields_of(kv))


def _fields_of(kv: "KeyValue") -> dict[str, Any]:
    return {
        "key": kv.key,
        "value": kv.value,
        "version": kv.version,
        "create_revision": kv.create_revision,
        "mod_revision": kv.mod_revision,
        "lease": kv.lease,
    }


def put_to_pb(result: "PutResult") -> "pb.PutResponse":
    from paxos_rsm.v1 import kv_pb2 as pb

    previous = None if result.prev is None else key_value_to_pb(result.prev)
    return pb.PutResponse(header=pb.ResponseHeader(revision=result.revision), prev_kv=previous)


def range_to_pb(result: "RangeResult") -> "pb.RangeResponse":
    from paxos_rsm.v1 import kv_pb2 as pb

    header = pb.ResponseHeader(revision=result.revision)
    answer = pb.RangeResponse(header=header, more=result.more, count=result.count)
    for kv in result.kvs:
        answer.kvs.add(**_fields_of(kv))
    return answer
