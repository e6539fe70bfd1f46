"""Checks the answers to clients of a simulated key-value store, without knowledge of the log.

The oracle and the executions look at the same log as the servers, and so could miss the same error. This check uses
only the calls of clients and their answers, as for real clusters (``paxos_rsm.checker``).
"""

from collections.abc import Iterable, Iterator
from typing import Any

from paxos_rsm.checker import Operation, Verdict, check_revisions
from paxos_rsm.core.codec.kv import decode_command, response_from_bytes
from paxos_rsm.lab.checks.executions import Executions
from paxos_rsm.lab.checks.kv_reference import EndedLease
from paxos_rsm.lab.checks.workload import Asked
from paxos_rsm.lab.engine.failure import Broken
from paxos_rsm.machines.kv.types import (
    AccessResult,
    Compact,
    DeleteRange,
    DeleteRangeResult,
    KeyVersion,
    KvError,
    KvPutResult,
    KvRangeResult,
    KvTxnResult,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseRevoke,
    Put,
    Range,
    SetRules,
    Txn,
)

STEPS_MAX = 200_000


def judge(
    history: Iterable[Asked], executions: Executions, now: int, ended: Iterable[tuple[EndedLease, int]] = ()
) -> Verdict:
    """Replays a history by its revisions. Raises Broken if that is impossible. UNKNOWN is not a pass.

    ``ended`` has all ended leases and when this was known, because no client has deleted their keys. Outcomes that a
    client never learned come from the log, so that the checker need not try all possible ones.
    """
    told = (_told(asked, executions, now) for asked in history)
    asked = operations(asked for asked in told if asked is not None)
    result = check_revisions([*asked, *_ends(ended)], steps_max=STEPS_MAX, clock=lambda: 0.0)
    if result.verdict is Verdict.VIOLATION:
        raise Broken("linearizable", str(result))
    return result.verdict


def _told(asked: Asked, executions: Executions, now: int) -> Asked | None:
    if asked.returned_at is not None:
        return asked
    outcome = executions.outcome(asked.session, asked.seq)
    return None if outcome is None else asked._replace(result=outcome[1], returned_at=now)


def _ends(ended: Iterable[tuple[EndedLease, int]]) -> Iterator[Operation]:
    """Yields the ends of leases as transactions that deleted their keys at some time before the end was known."""
    for number, (each, at) in enumerate(ended, 1):
        if each.keys:
            deletes = [{"op": "delete", "key": key, "input": None} for key in each.keys]
            output = {
                "revision": each.revision,
                "succeeded": True,
                "responses": [{"revision": each.revision, "deleted": 1} for _ in each.keys],
            }
            given = {"compare": [], "success": deletes, "failure": []}
            yield Operation(-number, "txn", None, given, output, 0, at, "ok")


def operations(history: Iterable[Asked]) -> Iterator[Operation]:
    """Yields the operations of a history in the format of the checker. All outcomes must be known.

    Times are units of the simulation.
    """
    for number, asked in enumerate(history):
        command = decode_command(asked.request)
        if isinstance(
            command, KvError | Compact | SetRules | LeaseGrant | LeaseRevoke | LeaseKeepAlive
        ) or isinstance(asked.result, KvError | AccessResult):
            continue  # an error, or not an operation on keys. _ends has the ends of leases.
        op, key, given = _request(command)
        output = _output(op, _result(asked))
        # Each operation is a separate process, because a client has several in flight.
        yield Operation(number, op, key, given, output, asked.called_at, asked.returned_at)


def _request(command: Any) -> tuple[str, bytes | None, Any]:
    if isinstance(command, Put):
        return "put", command.key, command.value
    if isinstance(command, DeleteRange | Range):
        one, several = ("delete", "delete_range") if isinstance(command, DeleteRange) else ("get", "range")
        if not command.range_end:
            return one, command.key, None
        return several, command.key, {"range_end": command.range_end}
    return "txn", None, _txn(command)


def _txn(txn: Txn) -> dict[str, Any]:
    return {
        "compare": [
            {"key": compare.key, "target": "version", "result": "=", "value": compare.operand}
            for compare in txn.compare
        ],
        **{
            branch: [dict(zip(("op", "key", "input"), _request(each), strict=True)) for each in requests]
            for branch, requests in (("success", txn.success), ("failure", txn.failure))
        },
    }


def _result(asked: Asked) -> Any:
    if type(asked.result) is not bytes:
        return asked.result
    response: Any = response_from_bytes(asked.result)
    if isinstance(response, KvError):
        raise Broken("linearizable", f"a query was answered with an error: {response}")
    return KvRangeResult(response.header.revision, tuple(response.kvs), response.more, response.count)


def _output(op: str, result: Any) -> dict[str, Any]:
    if isinstance(result, KvPutResult):
        prev = {} if result.prev_kv is None else {"prev_kv": _kv(result.prev_kv)}
        return {"revision": result.revision, **prev}
    if isinstance(result, DeleteRangeResult):
        return {"revision": result.revision, "deleted": result.deleted}
    if isinstance(result, KvTxnResult):
        return {
            "revision": result.revision,
            "succeeded": result.succeeded,
            # A transaction only reads single keys (KvWorkload).
            "responses": [_output("get", each) for each in result.responses],
        }
    if isinstance(result, KvRangeResult):
        kvs = [_kv(kv) for kv in result.kvs]
        if op == "get":
            return {"revision": result.revision, "kv": kvs[0] if kvs else None}
        return {"revision": result.revision, "kvs": kvs, "count": result.count}
    raise Broken("linearizable", f"{result!r} is not a result of the store")


def _kv(kv: KeyVersion) -> dict[str, Any]:
    fields = ("key", "value", "create_revision", "mod_revision", "version")
    return {field: getattr(kv, field) for field in fields}
