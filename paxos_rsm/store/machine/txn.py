"""Transactions: conditions and one of two branches, executed in one step and one revision.

1. *Plan.* Every condition, even a nested one, is evaluated against the state before the transaction, as in etcd.
2. *Refuse.* Every error of the chosen operations is found before the first of them is executed.
3. *Run.* The operations are executed in order, and each sees the effects of the earlier ones.

Most branches only put values. They need no plan, and their puts share one result.
"""

import operator
from collections.abc import Callable, Iterable
from typing import Any, TypeAlias, TypeGuard, Union

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.large_range import LARGE_KEYS, LargeRange, LargeTxn
from paxos_rsm.store.machine.records import CREATE, LEASE, MOD, VALUE, VERSION, Record
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.types import (
    COMPACTED,
    KEY_NOT_FOUND,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KvError,
    KvPutResult,
    KvRangeResult,
    KvTxnResult,
    Operation,
    OperationResult,
    Put,
    Range,
    Txn,
)
from paxos_rsm.util.structs import record

Step: TypeAlias = Union[Range, Put, DeleteRange, "_Plan"]


@record
class _Plan:
    succeeded: bool
    steps: list[Step]
    leaves: list[Range | Put | DeleteRange]
    """The operations of the steps, including those of nested plans, in order."""


_new: Callable[..., KvTxnResult] = tuple.__new__  # takes half the time of the constructor

_BY_VALUE = int(CompareTarget.VALUE)

_FIELDS: dict[int, int] = {
    CompareTarget.VERSION: VERSION,
    CompareTarget.CREATE: CREATE,
    CompareTarget.MOD: MOD,
    CompareTarget.VALUE: VALUE,
    CompareTarget.LEASE: LEASE,
}

_RELATIONS: dict[int, Callable[[Any, Any], bool]] = {
    CompareResult.EQUAL: operator.eq,
    CompareResult.NOT_EQUAL: operator.ne,
    CompareResult.GREATER: operator.gt,
    CompareResult.LESS: operator.lt,
}

_MISSING: Record = (b"", 0, 0, 0, b"", 0)


def execute_txn(store: MultiVersionStore, txn: Txn) -> KvTxnResult | KvError:
    """Executes a transaction that `check` has passed, or refuses it and changes nothing."""
    store.counts.txns += 1
    succeeded, revision = conditions_hold(store, txn), store.revision + 1
    branch = txn.success if succeeded else txn.failure
    if _only_puts(branch, store):
        for put in branch:
            store.write(put.key, put.value, put.lease, revision)
        responses = (_new(KvPutResult, (revision, None)),) * len(branch)
        return _new(KvTxnResult, (store.revision, succeeded, responses))
    plan = _plan_branch(store, txn, succeeded)
    return _error(store, plan) or _run(store, plan, revision)


def _only_puts(branch: tuple[Operation, ...], store: MultiVersionStore) -> TypeGuard[tuple[Put, ...]]:
    """Whether all operations are puts that the store accepts, and that need nothing from the previous version."""
    for put in branch:
        if type(put) is not Put or put.prev_kv or put.ignore_value or put.ignore_lease:
            return False
        if put.lease and store.put_error(put) is not None:
            return False
    return True


def begin_txn(store: MultiVersionStore, txn: Txn) -> KvTxnResult | LargeTxn | KvError:
    """Like :func:`execute_txn` for a read-only transaction, but leaves ranges unread once it has many keys."""
    store.counts.txns += 1
    plan = _plan(store, txn)
    return _error(store, plan) or _begin(store, plan, LARGE_KEYS)[0]


def planned_puts(store: MultiVersionStore, txn: Txn) -> list[Put]:
    return [step for step in _plan(store, txn).leaves if isinstance(step, Put)]


def will_put(store: MultiVersionStore, txn: Txn) -> bool:
    """Whether executing the transaction now would write a value."""
    plan = _plan(store, txn)
    return any(isinstance(step, Put) for step in plan.leaves) and _error(store, plan) is None


def _begin(store: MultiVersionStore, plan: _Plan, keys_left: int) -> tuple[KvTxnResult | LargeTxn, int]:
    """Runs a read-only plan, leaving ranges unread once ``keys_left`` keys are read. Also returns the rest of that."""
    responses: list[Any] = []
    for step in plan.steps:
        response: object
        if isinstance(step, _Plan):
            response, keys_left = _begin(store, step, keys_left)
        elif isinstance(step, Range):
            response = store.large_range(step, keys_left) or store.range(step)
            if step.range_end and type(response) is KvRangeResult:
                keys_left = max(0, keys_left - len(response.kvs))
        else:
            raise InvariantViolation("a transaction that writes was executed as a query: a bug in paxos_rsm")
        responses.append(response)
    is_large = any(isinstance(each, LargeRange | LargeTxn) for each in responses)
    result_type = LargeTxn if is_large else KvTxnResult
    return result_type(store.revision, plan.succeeded, tuple(responses)), keys_left


def _plan(store: MultiVersionStore, txn: Txn) -> _Plan:
    """Evaluates the conditions, including nested ones, and lists the operations of the chosen branches."""
    return _plan_branch(store, txn, conditions_hold(store, txn))


def _plan_branch(store: MultiVersionStore, txn: Txn, succeeded: bool) -> _Plan:
    plan = _Plan(succeeded, [], [])
    for operation in txn.success if plan.succeeded else txn.failure:
        if type(operation) is Txn:
            nested = _plan(store, operation)
            plan.steps.append(nested)
            plan.leaves.extend(nested.leaves)
        elif operation is not None:
            plan.steps.append(operation)
            plan.leaves.append(operation)
        else:
            raise InvariantViolation(
                "a transaction with an empty operation was not refused: a bug in paxos_rsm"
            )
    return plan


def conditions_hold(store: MultiVersionStore, txn: Txn) -> bool:
    """Whether the first branch of a transaction would be executed now.

    A condition must hold for every key of its range. An empty range counts as one key with all fields 0. A condition on
    the value never holds for an empty range, because no operand could stand for a missing value.
    """
    others: Iterable[Record]
    for key, target, result, operand, range_end in txn.compare:
        if range_end:
            others = store.scan(key, range_end)  # lazy, so that the first mismatch ends a long scan
            first = next(others, None)
        else:
            first, others = store.get(key), ()
        if first is None and target == _BY_VALUE:
            return False
        field, relation = _FIELDS[target], _RELATIONS[result]
        if not relation((first or _MISSING)[field], operand):
            return False
        for other in others:
            if not relation(other[field], operand):
                return False
    return True


def _error(store: MultiVersionStore, plan: _Plan) -> KvError | None:
    """Returns the error that refuses the transaction. As in etcd, all puts are checked before all ranges."""
    range_error: KvError | None = None
    # `check` refuses transactions that put a key after deleting it, except for deletes without an end (etcd's rule, see
    # validation.py). If such a put keeps the old value, that value is missing. etcd itself crashes then.
    deleted_from: bytes | None = None
    for step in plan.leaves:
        if type(step) is Put:
            keeps = step.ignore_value or step.ignore_lease
            if (keeps or step.lease) and (error := store.put_error(step, in_txn=True)) is not None:
                return error
            if keeps and deleted_from is not None and step.key >= deleted_from:
                return KEY_NOT_FOUND
        elif type(step) is Range:
            if step.revision and range_error is None:
                # Inside a transaction, etcd compares even negative revisions.
                is_compacted = step.revision < min(0, store.compacted_revision)
                range_error = COMPACTED if is_compacted else store.revision_error(step.revision)
        elif step.range_end == ALL_FROM:
            deleted_from = step.key if deleted_from is None else min(step.key, deleted_from)
    return range_error


def _run(store: MultiVersionStore, plan: _Plan, revision: int) -> KvTxnResult:
    """Executes a checked plan. All its writes get ``revision``."""
    responses: list[OperationResult] = []
    for step in plan.steps:
        response: OperationResult | KvError
        if type(step) is Put:
            response = store.put(step, revision)
        elif type(step) is Range:
            response = store.range(step)
        elif type(step) is DeleteRange:
            response = store.delete_range(step, revision)
        else:
            response = _run(store, step, revision)
        if type(response) is KvError:
            raise InvariantViolation(
                f"a partly executed transaction was refused ({response.message}): a bug in paxos_rsm, stop this server"
            )
        responses.append(response)
    return _new(KvTxnResult, (store.revision, plan.succeeded, tuple(responses)))
