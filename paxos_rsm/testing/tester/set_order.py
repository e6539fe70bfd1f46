"""Gives the sets of one instance another order, as another member or a restart would.

The instances of a tester share one process, so equal sets would usually have equal orders. The service's own code sees
its sets sorted, so only a use that escapes that can make a difference.
"""

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import fields, is_dataclass
from enum import Enum
from itertools import islice
from types import FrameType
from typing import Any, TypeVar

from paxos_rsm.services import write_checks
from paxos_rsm.services.state.declared.declaration import StateDeclaration

__tracebackhide__ = True  # pytest: show the line of the test, because the error is in the service

T = TypeVar("T")

SMALL_SET = 4
"""Maximum members of a set that may well keep its order in a larger table, and so gets several attempts."""
GROWTH_FACTORS = (3, 12, 48)
EVENTS_MAX = 20_000
"""Maximum calls and returns to watch in one run."""
ARGUMENT_VALUES_MAX = 100
"""Maximum values to look at in the arguments of one call."""
WITHOUT_PARTS = frozenset({str, bytes, int, float, bool, type(None)})


class SetShuffler:
    """Changes the order of sets where that is possible, and no value.

    Invariant: it changes each set only once. A second change could restore the order, or disturb a loop over the set.
    """

    def __init__(self, declaration: StateDeclaration) -> None:
        self._records = {each.cls for each in declaration.classes.by_name.values()}
        self.shuffled: dict[int, set[Any]] = {}
        """By ID. The reference keeps that from being used again."""
        self._events = 0

    def shuffle_state(self, state: dict[str, Any]) -> None:
        self._shuffle(self._values_in(state.values(), parts_max=None))

    def run(self, function: Callable[..., T], *arguments: Any) -> T:
        """Also shuffles the sets that a call makes, as they leave the service's code. It yields to another profiler."""
        if sys.getprofile() is not None:
            return function(*arguments)
        self._events = 0
        sys.setprofile(self._on_event)
        try:
            return function(*arguments)
        finally:
            sys.setprofile(None)

    def _on_event(self, frame: FrameType, event: str, _: object) -> None:
        self._events += 1
        if self._events > EVENTS_MAX:
            sys.setprofile(None)
        elif event == "call" and _is_called_by_service(frame):
            values = self._values_in(frame.f_locals.values(), ARGUMENT_VALUES_MAX)
            self._shuffle(islice(values, ARGUMENT_VALUES_MAX))

    def _shuffle(self, values: Iterable[Any]) -> None:
        for each in values:
            if type(each) is set and id(each) not in self.shuffled:
                self.shuffled[id(each)] = each
                _reorder(each)

    def _values_in(self, roots: Iterable[Any], parts_max: int | None) -> Iterator[Any]:
        """Yields the containers and records, the outer ones first."""
        waiting = deque(roots)
        seen: set[int] = set()
        while waiting:
            value = waiting.popleft()
            if type(value) not in WITHOUT_PARTS and id(value) not in seen:
                seen.add(id(value))
                yield value
                waiting += islice(self._parts_of(value), parts_max)

    def _parts_of(self, value: Any) -> Iterable[Any]:
        cls = type(value)
        if issubclass(cls, dict):
            return dict.values(value)
        if issubclass(cls, list | tuple | deque):
            return value  # type: ignore[no-any-return]
        if issubclass(cls, type | Enum):
            return ()
        if is_dataclass(cls):
            return [getattr(value, each.name, None) for each in fields(cls)]
        if cls in self._records or hasattr(cls, "__pydantic_fields__"):
            return getattr(value, "__dict__", {}).values()
        return ()


def _is_called_by_service(frame: FrameType) -> bool:
    """A write check makes some of the service's calls for it. The hooks that sort sets show what built-ins get."""
    caller = frame.f_back
    if caller is None:
        return False
    if id(caller.f_code) in write_checks.CHECKED_CODES:
        return True
    package = write_checks.__name__
    return caller.f_globals.get("__package__") == package != frame.f_globals.get("__package__")


def _reorder(members: set[Any]) -> None:
    """The order depends on the size of the set's table, which only grows. That also affects later members."""
    order = list(members)
    for factor in GROWTH_FACTORS:
        fillers = [(SetShuffler, number) for number in range(factor * max(len(order), SMALL_SET))]
        members.update(fillers)
        for filler in fillers:
            members.remove(filler)
        if list(members) != order or not 2 <= len(order) <= SMALL_SET:
            return
