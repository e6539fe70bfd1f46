"""Finds collections whose class changes how they work. The state keeps only their items, so that would be lost."""

import sys
from collections import UserList, defaultdict, deque
from collections.abc import MutableMapping
from functools import lru_cache
from typing import Any

COLLECTIONS = (MutableMapping, list, set, deque, UserList)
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
"""The methods that a plain collection would silently replace. Calling an additional one raises AttributeError."""
KNOWN_PACKAGES = sys.stdlib_module_names | {"paxos_rsm"}


def lost_behaviour(collection: Any) -> str:
    """Returns why a collection would work differently once it is stored, or an empty string."""
    if isinstance(collection, defaultdict) and isinstance(factory := collection.default_factory, type):
        return _lost_by(type(collection)) or _lost_by(factory)
    return _lost_by(type(collection))


@lru_cache
def _lost_by(cls: type) -> str:
    if not issubclass(cls, COLLECTIONS):
        return ""
    for base in cls.__mro__:
        methods = [name for name in ITEM_METHODS if name in vars(base)]
        if methods and base.__module__.partition(".")[0] not in KNOWN_PACKAGES:
            problem = (
                f"only the items of a {cls.__name__} are stored, so its {methods[0]} would no longer apply"
            )
            return f"{problem}. Store a plain dict, list or set, and move that logic to a helper"
    return ""
