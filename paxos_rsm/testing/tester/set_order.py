"""Gives the sets of a declared state another order, as another member or a restart would.

The instances of a tester share one process, so equal sets would usually have equal orders.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from typing import Any

SMALL_SET = 4
"""Maximum members of a set that may well keep its order in a larger table, and so gets several attempts."""
GROWTH_FACTORS = (3, 12, 48)
WITHOUT_PARTS = frozenset({str, bytes, int, float, bool, type(None)})


def reorder_sets(state: Mapping[str, Any]) -> bool:
    """Changes the order of each set where that is possible, and no value. Returns whether there are any sets."""
    sets = list(_sets_in(state))
    for each in sets:
        _reorder(each)
    return bool(sets)


def _reorder(members: set[Any]) -> None:
    """The order depends on the size of the set's table, which only grows. That also affects later members."""
    order = list(members)
    for factor in GROWTH_FACTORS:
        fillers = [object() for _ in range(factor * max(len(order), SMALL_SET))]
        members.update(fillers)
        for filler in fillers:
            members.remove(filler)
        if list(members) != order or not 2 <= len(order) <= SMALL_SET:
            return


def _sets_in(state: Mapping[str, Any]) -> Iterator[set[Any]]:
    waiting = list(state.values())
    seen: set[int] = set()
    while waiting:
        value = waiting.pop()
        if type(value) in WITHOUT_PARTS or id(value) in seen:
            continue
        seen.add(id(value))
        if type(value) is set:
            yield value
        else:
            waiting += _parts_of(value)


def _parts_of(value: Any) -> list[Any]:
    if isinstance(value, dict):
        return list(value.values())
    if isinstance(value, list | tuple | deque):
        return list(value)
    if isinstance(value, type | Enum):
        return []
    if is_dataclass(value):
        return [getattr(value, each.name, None) for each in fields(value)]
    return list(getattr(value, "__dict__", {}).values())
