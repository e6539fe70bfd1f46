"""Finds collections with custom methods for reading or writing items, such as a dict that ignores case.

The state stores only the items, so those methods would no longer run.
"""

import sys
from collections.abc import Mapping, MutableSequence, MutableSet
from functools import lru_cache

ITEM_METHODS = (
    *("__getitem__", "__setitem__", "__delitem__", "__missing__", "__contains__", "__iter__"),
    *(
        "get",
        "setdefault",
        "update",
        "pop",
        "append",
        "appendleft",
        "extend",
        "insert",
        "add",
        "remove",
        "discard",
    ),
)
"""The methods whose override would be ignored without an error. A lost extra method raises AttributeError."""
KNOWN_PACKAGES = sys.stdlib_module_names | {"paxos_rsm", "google"}
"""Packages whose collections are always accepted. ``google`` stands for protobuf's maps and repeated fields."""


def lost_behaviour(value: object) -> str:
    """Returns why a collection would work differently once it is stored, or an empty string."""
    cls: type = type(value)
    return _lost_by(cls)


@lru_cache
def _lost_by(cls: type) -> str:
    if not issubclass(cls, Mapping | MutableSequence | MutableSet):
        return ""
    for base in cls.__mro__:
        methods = [name for name in ITEM_METHODS if name in vars(base)]
        if methods and base.__module__.partition(".")[0] not in KNOWN_PACKAGES:
            problem = (
                f"only the items of a {cls.__name__} are stored, so its {methods[0]} would no longer apply"
            )
            return f"{problem}. Store a plain dict, list or set, and move that logic to a helper"
    return ""
