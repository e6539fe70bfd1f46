"""Reads ranges with many keys in batches, and says which results are too large to be encoded at once.

A million keys at once would block the server and cost it the leadership.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from heapq import merge
from itertools import islice
from typing import Any, NamedTuple, TypeAlias, TypeGuard, Union

from paxos_rsm.store.machine.selection import filtered, first_keys, is_filtered, sort_key_of
from paxos_rsm.store.machine.types import (
    DeleteRangeResult,
    KeyVersion,
    KvPutResult,
    KvRangeResult,
    KvTxnResult,
    OperationResult,
    Range,
    SortOrder,
    SortTarget,
)
from paxos_rsm.util.structs import mutable

LARGE_KEYS = 2_000
"""A range with more keys is read in batches. Fewer keys take only some milliseconds."""

BATCH_KEYS = 500

LARGE_BYTES = 256 * 1024
"""A larger result is encoded in steps of about this size."""
KEY_BYTES = LARGE_BYTES // LARGE_KEYS
"""Counted size of a key-value in addition to its key and value, so that many small ones are large, too."""


@mutable
class LargeRange:
    """The answer to a range with many keys. Iterate over it once to read them. Some batches may be empty."""

    command: Range
    revision: int
    """The store's revision when the range was requested."""
    count: int
    batches: Iterator[list[KeyVersion]]
    """All key-values of the range, in key order. They are reversed if the command sorts by descending key."""
    view: AbstractContextManager[object]
    """Closed at the end of the iteration, also after an error."""
    more: bool = False
    """Whether ``limit`` has left something out. Valid at the end of the iteration."""

    def __iter__(self) -> Iterator[list[KeyVersion]]:
        with self.view:
            for kvs in self._limited() if self.command.sort_target == SortTarget.KEY else self._sorted():
                yield [kv._replace(value=b"") for kv in kvs] if self.command.keys_only else kvs

    def _limited(self) -> Iterator[list[KeyVersion]]:
        """Yields the filtered batches up to the limit. Reads on only until it knows whether there are more."""
        command, unread = self.command, self.count
        left = command.limit if command.limit > 0 else unread
        for batch in self.batches:
            kvs = filtered(command, batch)
            yield kvs[:left]
            left, unread = left - len(kvs), unread - len(batch)
            self.more = left < 0 or (left == 0 and unread > 0 and not is_filtered(command))
            if self.more or not unread:
                return

    def _sorted(self) -> Iterator[list[KeyVersion]]:
        """Sorts each batch, yielding an empty one as a pause. Then yields the merged batches up to the limit."""
        command = self.command
        order, is_descending = sort_key_of(command), command.sort_order == SortOrder.DESCEND
        left, passed = first_keys(command) or self.count, 0
        runs: list[list[KeyVersion]] = []
        for batch in self.batches:
            del batch[left:]
            left -= len(batch)
            run = sorted(filtered(command, batch), key=order, reverse=is_descending)
            passed += len(run)
            if runs and 0 < command.limit <= LARGE_KEYS:  # keeps only those that can still be in the answer
                run = sorted(runs.pop() + run, key=order, reverse=is_descending)[: command.limit]
            runs.append(run)
            yield []
            if not left:
                break
        self.more = 0 < command.limit < passed
        limit = command.limit if command.limit > 0 else None
        merged = islice(merge(*runs, key=order, reverse=is_descending), limit)
        while kvs := list(islice(merged, BATCH_KEYS)):
            yield kvs


class LargeTxn(NamedTuple):
    """The answer to a read-only transaction that has large ranges."""

    revision: int
    succeeded: bool
    responses: tuple[Union[OperationResult, LargeRange, "LargeTxn"], ...]


Large: TypeAlias = OperationResult | LargeRange | LargeTxn
"""The results that can be large."""


def is_large(result: Any) -> TypeGuard[Large]:
    """Whether a result has so many keys or bytes that it must be encoded in steps."""
    if type(result) is KvRangeResult and result.count == 1 and result.kvs:  # nearly all reads
        return len(result.kvs[0].value) > LARGE_BYTES
    return _bytes_left_after(result, LARGE_BYTES) < 0


def _bytes_left_after(result: Any, budget_bytes: int) -> int:
    """Returns ``budget_bytes`` minus the counted size of a result. Stops counting once that is negative."""
    kind = type(result)
    kvs: tuple[KeyVersion, ...] = ()
    if kind is KvRangeResult:
        kvs = result.kvs
    elif kind is DeleteRangeResult:
        kvs = result.prev_kvs
    elif kind is KvPutResult and result.prev_kv is not None:
        kvs = (result.prev_kv,)
    elif kind is KvTxnResult:
        for response in result.responses:
            if budget_bytes >= 0:
                budget_bytes = _bytes_left_after(response, budget_bytes - KEY_BYTES)
    elif kind is LargeRange or kind is LargeTxn:
        return -1
    for kv in kvs:
        budget_bytes -= len(kv.key) + len(kv.value) + KEY_BYTES
        if budget_bytes < 0:
            break
    return budget_bytes
