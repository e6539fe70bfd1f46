"""Checks the answers to clients of a simulated key-value store, without knowledge of the log.

The oracle and the executions look at the same log as the servers, and so could miss the same error. This check uses
only the calls of clients and their answers, as for real clusters (``paxos_rsm.checker``).
"""

from collections.abc import Iterable, Iterator
from typing import Any

from paxos_rsm.checker import Operation, Verdict, check_revisions
from paxos_rsm.store.codec import decode_command, response_from_bytes
from paxos_rsm.store.machine import types as t
from paxos_rsm.testing.checks.executions import Executions
from paxos_rsm.testing.checks.kv_reference import EndedLease
from paxos_rsm.testing.checks.workload import ClientCall
from paxos_rsm.testing.engine.failure import Broken

STEPS_MAX = 200_000
NOT_ON_KEYS = (t.KvError, t.Compact, t.SetRules, t.LeaseGrant, t.LeaseRevoke, t.LeaseKeepAlive)


def judge(
    history: Iterable[ClientCall],
    executions: Executions,
    now: int,
    ended: Iterable[tuple[EndedLease, int]] = (),
) -> Verdict:
    """Replays a history by its revisions. Raises Broken if that is impossible. UNKNOWN is not a pass.

    ``ended`` has all ended leases and when this was known, because no client has deleted their keys. Outcomes that a
    client never learned come from the log, so that the checker need not try all possible ones.
    """
    completed = (_with_outcome(call, executions, now) for call in history)
    ops = operations(call for call in completed if call is not None)
    result = check_revisions([*ops, *_lease_ends(ended)], steps_max=STEPS_MAX, clock=lambda: 0.0)
    if result.verdict is Verdict.VIOLATION:
        raise Broken("linearizable", str(result))
    return result.verdict


def _with_outcome(call: ClientCall, executions: Executions, now: int) -> ClientCall | None:
    """Fills in an unknown outcome from the log. Returns None if the command was never executed."""
    if call.returned_at is not None:
        return call
    outcome = executions.outcome(call.session, call.seq)
    return None if outcome is None else call._replace(result=outcome[1], returned_at=now)


def _lease_ends(ended: Iterable[tuple[EndedLease, int]]) -> Iterator[Operation]:
    """Yields the ends of leases as transactions that deleted their keys at some time before the end was known."""
    for number, (each, at) in enumerate(ended, 1):
        if each.keys:
            deletes = [{"op": "delete", "key": key, "input": None} for key in each.keys]
            responses = [{"revision": each.revision, "deleted": 1} for _ in each.keys]
            output = {"revision": each.revision, "succeeded": True, "responses": responses}
            op_input = {"compare": [], "success": deletes, "failure": []}
            yield Operation(-number, "txn", None, op_input, output, 0, at, "ok")


def operations(history: Iterable[ClientCall]) -> Iterator[Operation]:
    """Yields the operations of a history in the format of the checker. All outcomes must be known.

    Times are units of the simulation.
    """
    for number, call in enumerate(history):
        command = decode_command(call.request)
        if isinstance(command, NOT_ON_KEYS) or isinstance(call.result, t.KvError | t.AccessResult):
            continue  # an error, or not an operation on keys. Ended leases are added separately.
        op, key, op_input = _request(command)
        output = _output(op, _result(call))
        # Each operation is a separate process, because a client has several in flight.
        yield Operation(number, op, key, op_input, output, call.called_at, call.returned_at)


def _request(command: Any) -> tuple[str, bytes | None, Any]:
    """Returns a command as (op, key, input) in the format of the checker."""
    if isinstance(command, t.Put):
        return "put", command.key, command.value
    if isinstance(command, t.DeleteRange | t.Range):
        one, several = ("delete", "delete_range") if isinstance(command, t.DeleteRange) else ("get", "range")
        if not command.range_end:
            return one, command.key, None
        return several, command.key, {"range_end": command.range_end}
    return "txn", None, _txn(command)


def _txn(txn: t.Txn) -> dict[str, Any]:
    compare = [{"key": c.key, "target": "version", "result": "=", "value": c.operand} for c in txn.compare]
    success, failure = (
        [dict(zip(("op", "key", "input"), _request(each), strict=True)) for each in branch]
        for branch in (txn.success, txn.failure)
    )
    return {"compare": compare, "success": success, "failure": failure}


def _result(call: ClientCall) -> Any:
    if type(call.result) is not bytes:
        return call.result
    response: Any = response_from_bytes(call.result)
    if isinstance(response, t.KvError):
        raise Broken("linearizable", f"a query was answered with an error: {response}")
    return t.KvRangeResult(response.header.revision, tuple(response.kvs), response.more, response.count)


def _output(op: str, result: Any) -> dict[str, Any]:
    """Converts a result of the store into an output in the format of the checker."""
    if isinstance(result, t.KvPutResult):
        prev = {} if result.prev_kv is None else {"prev_kv": _kv(result.prev_kv)}
        return {"revision": result.revision, **prev}
    if isinstance(result, t.DeleteRangeResult):
        return {"revision": result.revision, "deleted": result.deleted}
    if isinstance(result, t.KvTxnResult):
        # A transaction only reads single keys (KvWorkload).
        responses = [_output("get", each) for each in result.responses]
        return {"revision": result.revision, "succeeded": result.succeeded, "responses": responses}
    if isinstance(result, t.KvRangeResult):
        kvs = [_kv(kv) for kv in result.kvs]
        if op == "get":
            return {"revision": result.revision, "kv": kvs[0] if kvs else None}
        return {"revision": result.revision, "kvs": kvs, "count": result.count}
    raise Broken("linearizable", f"{result!r} is not a result of the store")


def _kv(kv: t.KeyVersion) -> dict[str, Any]:
    fields = ("key", "value", "create_revision", "mod_revision", "version")
    return {field: getattr(kv, field) for field in fields}
