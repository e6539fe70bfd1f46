"""Looks for reference cycles in a bounded sample of a user's state, without running any of the user's code."""

import gc
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from types import FunctionType, MethodType, ModuleType
from typing import Any

REFERENCES_MAX = 50_000
"""References that one search follows."""
SHARE_MIN = 200
"""References that the search spends on one part of a wide object, so that it gets to the end of small parts."""
FEW_PARTS = 10
"""An object with at most this many parts may exceed its share, so that one large attribute hides no other."""
EXTRA_OBJECTS_MAX = 10_000
"""Number of visited objects after which no object may exceed its share."""
END_ITEMS = 25
"""Items in the sample of each end of a long container."""
DEPTH_MAX = 30
"""Maximum length of a chain of references that the search follows."""
PARENTS_MIN = 10
"""Minimum number of objects in cycles that is reported. Fewer could be the machine and its permanent tables."""


def has_cycles(machine: object) -> bool:
    """Whether many objects in the state are referred to by their own parts. The search is depth-first."""
    seen: set[int] = set()
    path: set[int] = set()  # the objects from the machine down to the current one
    parents: set[int] = set()  # the objects that one of their direct or indirect parts refers to

    def visit(owner: object, budget: int) -> int:
        """Returns the number of references that it has followed."""
        parts = _parts_of(owner)
        seen.add(id(owner))
        path.add(id(owner))
        parents.update(path.intersection(map(id, parts)))
        spent = 1 + len(parts)
        # The parts of a callback only count as parents, because they may lead to the whole server.
        if len(path) < DEPTH_MAX and type(owner) not in (FunctionType, MethodType):
            parts = [each for each in parts if gc.is_tracked(each)]
            for index, part in enumerate(parts):
                may_exceed_budget = len(parts) <= FEW_PARTS and len(seen) < EXTRA_OBJECTS_MAX
                if spent >= budget and not may_exceed_budget:
                    break
                if id(part) in seen or issubclass(type(part), type | ModuleType):
                    continue
                share = (budget - spent) // (len(parts) - index)
                spent += visit(part, max(share, SHARE_MIN))
        path.remove(id(owner))
        return spent

    with suppress(RuntimeError):  # a container has changed, because a thread is restoring the state
        visit(machine, REFERENCES_MAX)
    return len(parents) >= PARENTS_MIN


def _parts_of(owner: Any) -> list[Any]:
    """Returns the objects that ``owner`` refers to. ``gc.get_referents`` would copy the whole of a long container."""
    if type(owner) is FunctionType:
        return gc.get_referents(*(owner.__closure__ or ()))
    kinds: tuple[Any, ...] = dict, list, tuple, deque, set, frozenset
    for kind in kinds:  # a subclass may override any method
        if issubclass(type(owner), kind) and kind.__len__(owner) > 2 * END_ITEMS:
            return [part for end in _ends_of(owner, kind) for part in islice(end, END_ITEMS)]
    return gc.get_referents(owner)


def _ends_of(container: Any, kind: Any) -> list[Iterator[Any]]:
    """Returns iterators that start at the ends of a container. They use the methods of its built-in ``kind``."""
    if kind is dict:
        keys = dict.keys(container)
        values = dict.values(container)
        return [iter(keys), iter(values), reversed(keys), reversed(values)]
    if kind in (list, deque):
        return [kind.__iter__(container), kind.__reversed__(container)]
    return [kind.__iter__(container)]
