"""Looks for reference cycles in a bounded sample of a user's state, without running any of the user's code."""

import gc
from collections import deque
from contextlib import suppress
from itertools import islice
from types import FunctionType, MethodType, ModuleType
from typing import Any

REFERENCES_MAX = 50_000
"""References that one search follows."""
SHARE_MIN = 200
"""References that the search spends on one part of a wide object, so that it gets to the end of small parts."""
FEW_PARTS, EXTRA_OBJECTS_MAX = 10, 10_000
"""An object with few parts may exceed its share, so that one attribute hides no other, up to a total of objects."""
END_ITEMS = 25
"""Items in the sample of each end of a long container."""
DEPTH_MAX = 30
PARENTS_MIN = 10
"""Objects that their own parts must refer to. Fewer could be the machine and its tables, which are never dropped."""


def has_cycles(machine: object) -> bool:
    """Whether many objects in the state are referred to by their own parts. The search is depth-first."""
    seen, path, parents = set[int](), set[int](), set[int]()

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
            for at, part in enumerate(parts):
                may_go_on = spent < budget or (len(parts) <= FEW_PARTS and len(seen) < EXTRA_OBJECTS_MAX)
                if may_go_on and id(part) not in seen and not issubclass(type(part), type | ModuleType):
                    spent += visit(part, max((budget - spent) // (len(parts) - at), SHARE_MIN))
        path.remove(id(owner))
        return spent

    with suppress(RuntimeError):  # a container has changed, because a thread is restoring the state
        visit(machine, REFERENCES_MAX)
    return len(parents) >= PARENTS_MIN


def _parts_of(owner: Any) -> list[Any]:
    """Returns the objects that ``owner`` refers to. ``gc.get_referents`` would copy the whole of a long container."""
    if type(owner) is FunctionType:
        return gc.get_referents(*owner.__closure__ or ())
    kinds: tuple[Any, ...] = dict, list, tuple, deque, set, frozenset
    for kind in kinds:  # a subclass may override any method
        if issubclass(type(owner), kind) and kind.__len__(owner) > 2 * END_ITEMS:
            views: list[Any] = [dict.keys(owner), dict.values(owner)] if kind is dict else []
            ends = [*map(iter, views), *map(reversed, views)] or [kind.__iter__(owner)]
            if kind in (list, deque):
                ends.append(kind.__reversed__(owner))
            return [part for end in ends for part in islice(end, END_ITEMS)]
    return gc.get_referents(owner)
