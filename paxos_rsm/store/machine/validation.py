"""Refuses invalid commands, whatever the keys, with the texts and in the order of etcd's own checks.

A server checks a unary request before it goes into the log. The state machine checks every command from the log.
For plain commands, the codec finds empty keys and too many operations itself, and calls this module for the rest.

**So a change here changes what stored logs do.** An upgraded server would refuse a command that the others execute. Put
a new refusal into the services, or let it begin with a ``SetRules`` command, as the limit of operations does.

A transaction must not write a key twice, except in branches that exclude each other. There are two exceptions, as in
etcd. Of two nested transactions side by side, the later one may delete what the earlier one puts. And a delete without
an end (a ``range_end`` of one zero byte) is not checked here.
"""

from collections.abc import Sequence
from typing import TypeGuard

from paxos_rsm.store.key_ranges import Span, covers, joined, span
from paxos_rsm.store.machine.types import (
    DUPLICATE_KEY,
    EMPTY_KEY,
    INVALID_COMPARE,
    INVALID_SORT,
    KEY_NOT_FOUND,
    LEASE_PROVIDED,
    LEASE_WITHOUT_ID,
    TOO_DEEP,
    TOO_MANY_OPS,
    VALUE_PROVIDED,
    Command,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KvCompare,
    KvError,
    LeaseGrant,
    Operation,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)

TXN_OPS_MAX = 128
"""Maximum number of conditions, or of operations in a branch, until ``SetRules`` sets another one. A nested transaction
may use what its parent leaves."""

LOCK_OPS = 3
"""Operations that the transactions of locks and elections need. The state machine allows them under every limit."""

TXN_DEPTH_MAX = 32
"""Maximum depth of nested transactions, below protobuf's own limit."""

_SORT_ORDERS = len(SortOrder)
_SORT_TARGETS = len(SortTarget)
_COMPARE_RESULTS = len(CompareResult)
_COMPARE_TARGETS = len(CompareTarget)


def check(command: Command, txn_ops_max: int = TXN_OPS_MAX) -> KvError | None:
    """Returns the error that refuses the command, or None. The state may still cause another error."""
    if type(command) is Txn:
        error = _check_shape(command, txn_ops_max, 1)  # 1: the nesting depth
        if error is None and (writes_twice(command.success) or writes_twice(command.failure)):
            return DUPLICATE_KEY
        return error
    if type(command) is LeaseGrant:
        return None if command.id else LEASE_WITHOUT_ID
    if type(command) is Put or type(command) is Range or type(command) is DeleteRange:
        return _check_operations((command,), 0, 1)  # the limit and the depth only matter for a Txn
    return None


def is_read_only(command: Command | Operation) -> TypeGuard[Range | Txn]:
    """Whether the command changes nothing, so that it may be executed as a query."""
    if type(command) is Txn:
        return all(map(is_read_only, command.success)) and all(map(is_read_only, command.failure))
    return type(command) is Range


def needs_quota(command: Command | Operation) -> bool:
    """Whether the quota concerns the command. As in etcd, this is so if any branch of a transaction has a put."""
    if isinstance(command, Txn):
        return any(map(needs_quota, command.success)) or any(map(needs_quota, command.failure))
    return isinstance(command, Put | LeaseGrant)


def _check_shape(txn: Txn, ops_max: int, depth: int) -> KvError | None:
    """Checks the depth, the number of operations, and each condition and operation of a transaction."""
    if depth > TXN_DEPTH_MAX:
        return TOO_DEEP
    conditions, success, failure = txn
    ops = max(len(conditions), len(success), len(failure))
    if ops > ops_max:
        return TOO_MANY_OPS
    for compare in conditions:
        if (error := check_compare(compare)) is not None:
            return error
    return _check_operations(success + failure, ops_max - ops, depth)


def check_compare(compare: KvCompare) -> KvError | None:
    if not compare.key:
        return EMPTY_KEY
    if not 0 <= compare.target < _COMPARE_TARGETS or not 0 <= compare.result < _COMPARE_RESULTS:
        return INVALID_COMPARE
    return None


def _check_operations(operations: tuple[Operation, ...], ops_max: int, depth: int) -> KvError | None:
    """Returns the error of the first invalid operation, or None."""
    for operation in operations:
        if operation is None:
            return KEY_NOT_FOUND  # etcd's error for a missing operation
        if type(operation) is Txn:
            if (error := _check_shape(operation, ops_max, depth + 1)) is not None:
                return error
        elif not operation.key:
            return EMPTY_KEY
        elif type(operation) is Put:
            if operation.ignore_value and operation.value:
                return VALUE_PROVIDED
            if operation.ignore_lease and operation.lease:
                return LEASE_PROVIDED
        elif type(operation) is Range and not (
            0 <= operation.sort_order < _SORT_ORDERS and 0 <= operation.sort_target < _SORT_TARGETS
        ):
            return INVALID_SORT
    return None


def writes_twice(branch: Sequence[Operation]) -> bool:
    """Whether a branch writes a key twice, which takes at least two operations."""
    if not branch or (len(branch) == 1 and type(branch[0]) is not Txn):
        return False
    if len({each.key for each in branch if type(each) is Put}) == len(branch):  # only puts, of distinct keys
        return False
    return _writes(branch) is None


def _writes(branch: Sequence[Operation]) -> tuple[set[bytes], list[Span]] | None:
    """Returns the keys that a branch puts and the ranges that it deletes, or None if it writes a key twice."""
    own_puts: list[bytes] = []
    deletes: list[Span] = []
    nested: list[Txn] = []
    for operation in branch:
        if type(operation) is Put:
            own_puts.append(operation.key)
        elif type(operation) is DeleteRange:
            deletes.append((operation.key, operation.range_end or operation.key + b"\0"))
        elif type(operation) is Txn:
            nested.append(operation)
    puts = set(own_puts)
    if len(puts) < len(own_puts):
        return None
    if deletes:  # Most transactions delete nothing, and must be fast.
        deletes = joined(deletes)
    for txn in nested:
        # Only one of the branches is executed, so both may write the same key.
        success, failure = _writes(txn.success), _writes(txn.failure)
        if success is None or failure is None:
            return None
        (success_puts, success_deletes), (failure_puts, failure_deletes) = success, failure
        either = success_puts | failure_puts
        if not puts.isdisjoint(either) or (deletes and any(covers(deletes, span(key)) for key in either)):
            return None
        puts |= either
        if success_deletes or failure_deletes:
            deletes = joined([*deletes, *success_deletes, *failure_deletes])
    if deletes and any(covers(deletes, span(key)) for key in own_puts):
        return None
    return puts, deletes
