"""Filters, sorts and limits the records that a range has found."""

from collections.abc import Callable
from operator import itemgetter
from typing import Any

from paxos_rsm.store.machine.records import CREATE, KEY, MOD, VALUE, VERSION, Record, key_versions
from paxos_rsm.store.machine.types import KeyVersion, KvRangeResult, Range, SortOrder, SortTarget

SORT_FIELDS: dict[int, int] = {
    SortTarget.KEY: KEY,
    SortTarget.VERSION: VERSION,
    SortTarget.CREATE: CREATE,
    SortTarget.MOD: MOD,
    SortTarget.VALUE: VALUE,
}
"""The field of a record to sort by."""

_FILTERS = slice(Range._fields.index("min_mod_revision"), None)
_UNFILTERED = Range(b"")[_FILTERS]

# Plain integers, because looking up a member of an enumeration takes longer than comparing it.
_BY_KEY = int(SortTarget.KEY)
_DESCEND = int(SortOrder.DESCEND)


def is_in_order(command: Range) -> bool:
    """Whether the range needs no filter and no sorting: its answer has the found records in key order."""
    return _is_by_key(command) and command[_FILTERS] == _UNFILTERED


def is_filtered(command: Range) -> bool:
    return command[_FILTERS] != _UNFILTERED


def is_backward(command: Range) -> bool:
    """Whether the answer is in reversed key order."""
    return command.sort_target == _BY_KEY and command.sort_order == _DESCEND


def is_page(command: Range) -> bool:
    """Whether the answer consists of the first or the last keys of the range, up to a limit."""
    return command.limit > 0 and command.sort_target == _BY_KEY and not is_filtered(command)


def selected(command: Range, revision: int, found: list[Record]) -> KvRangeResult:
    """Returns the answer to a range that has found these records."""
    count = len(found)
    if command.count_only:
        return KvRangeResult(revision, (), False, count)
    kvs = list(key_versions(found))
    kvs = filtered(command, kvs)
    if not _is_by_key(command):
        del kvs[first_keys(command) or count :]
        # Equal records stay in key order, even if the order is reversed.
        kvs.sort(key=sort_key_of(command), reverse=command.sort_order == _DESCEND)
    more = 0 < command.limit < len(kvs)
    if more:
        del kvs[command.limit :]
    if command.keys_only:
        kvs = [kv._replace(value=b"") for kv in kvs]
    return KvRangeResult(revision, tuple(kvs), more, count)


def first_keys(command: Range) -> int:
    """Returns how many keys from the beginning of the range take part in the sorting. 0 means all.

    With a limit and a sort target but no sort order, etcd first cuts the range to the limit, and only then sorts it.
    """
    is_cut = command.limit > 0 and not command.sort_order and command.sort_target != _BY_KEY
    return command.limit + 1 if is_cut and command[_FILTERS] == _UNFILTERED else 0


def sort_key_of(command: Range) -> Callable[[KeyVersion], Any]:
    return itemgetter(SORT_FIELDS[command.sort_target])


def _is_by_key(command: Range) -> bool:
    return command.sort_target == _BY_KEY and command.sort_order != _DESCEND


def filtered(command: Range, kvs: list[KeyVersion]) -> list[KeyVersion]:
    """Returns the key-values that pass the filters on revisions. A filter of 0 is off."""
    if command[_FILTERS] == _UNFILTERED:
        return kvs
    min_mod, max_mod = command.min_mod_revision, command.max_mod_revision
    min_create, max_create = command.min_create_revision, command.max_create_revision
    return [
        kv
        for kv in kvs
        if (not min_mod or kv.mod_revision >= min_mod)
        and (not max_mod or kv.mod_revision <= max_mod)
        and (not min_create or kv.create_revision >= min_create)
        and (not max_create or kv.create_revision <= max_create)
    ]
