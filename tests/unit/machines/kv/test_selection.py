"""Ranges that need no sorting, and keys without values. test_store.py has the filters, orders and limits."""

from paxos_rsm.machines.kv.selection import is_in_order, selected
from paxos_rsm.machines.kv.types import KeyVersion, Range, SortOrder, SortTarget

FOUND = [(b"a", 2, 5, 3, b"z", 0), (b"b", 3, 3, 1, b"y", 0), (b"c", 4, 4, 1, b"x", 0)]


def test_values_are_left_out_where_only_keys_are_asked_for():
    assert selected(Range(b"a", keys_only=True), 9, FOUND[:1]).kvs == (KeyVersion(b"a", 2, 5, 3, b""),)


def test_what_need_not_be_sorted_or_filtered():
    assert is_in_order(Range(b"a", sort_target=SortTarget.KEY, sort_order=SortOrder.ASCEND, limit=4))
    assert not is_in_order(Range(b"a", sort_order=SortOrder.DESCEND))
    assert not is_in_order(Range(b"a", sort_target=SortTarget.MOD))
    assert not is_in_order(Range(b"a", max_mod_revision=1))
