"""Collections of mutable records. They store each record encoded in a cell, and decode it on access (``loans.py``)."""

import operator
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from paxos_rsm.objects.state.containers import MISSING, TrackedDict, TrackedSequence
from paxos_rsm.objects.state.loans import Cell, lent
from paxos_rsm.objects.state.lookalikes import LikeDefaultDict, LikeDeque, LikeDict, LikeList, LikeOrderedDict


class _LendingDict(LikeDict):
    __slots__ = ()

    def __getitem__(self, key: Any) -> Any:
        return lent(super().__getitem__(key))

    def get(self, key: Any, default: Any = None) -> Any:
        return lent(super().get(key, default))

    def pairs(self, order: Callable[[Any], Iterator[Any]] = iter) -> Iterator[tuple[Any, Any]]:
        return ((key, lent(cell)) for key, cell in super().pairs(order))

    def popitem(self, *arguments: Any, **named: Any) -> tuple[Any, Any]:
        key, cell = super().popitem(*arguments, **named)
        return key, lent(cell)

    def plain(self) -> dict[Any, Any]:
        return dict(self.pairs())

    def copy(self) -> Any:
        result = super().copy()
        result.update(self.pairs())
        return result

    # These need no values, so they decode none.

    def __contains__(self, key: object) -> bool:
        return super().get(key, MISSING) is not MISSING

    def __iter__(self) -> Iterator[Any]:
        return (key for key, _ in TrackedDict.pairs(self))


class _LendingDefaultDict(_LendingDict, LikeDefaultDict):
    __slots__ = ()


class _LendingOrderedDict(_LendingDict, LikeOrderedDict):
    __slots__ = ()


class _LendingSequence(TrackedSequence):
    __slots__ = ()

    def __getitem__(self, index: Any) -> Any:
        selected = self.content[index]
        return list(map(lent, selected)) if isinstance(index, slice) else selected.lend()

    def __iter__(self) -> Iterator[Any]:
        return map(Cell.lend, self.content)

    def __reversed__(self) -> Iterator[Any]:
        return map(lent, reversed(self.content))

    def __contains__(self, value: object) -> bool:
        return value in iter(self)

    def plain(self) -> Any:
        result = self.content.copy()  # keeps `maxlen`
        result.clear()
        result.extend(self)
        return result

    copy = plain

    def index(self, value: Any, *bounds: Any) -> Any:
        return self.plain().index(value, *bounds) if bounds else operator.indexOf(self, value)


class _LendingList(_LendingSequence, LikeList):
    __slots__ = ()

    def sort(self, *, key: Callable[[Any], Any] | None = None, reverse: bool = False) -> None:
        super().sort(key=lent if key is None else lambda cell: key(cell.lend()), reverse=reverse)


class _LendingDeque(_LendingSequence, LikeDeque):
    __slots__ = ()


LENDERS: Mapping[type, Any] = {
    dict: _LendingDict,
    LikeDefaultDict.PLAIN: _LendingDefaultDict,
    LikeOrderedDict.PLAIN: _LendingOrderedDict,
    list: _LendingList,
    LikeDeque.PLAIN: _LendingDeque,
}
"""The lending class for each collection of Python."""
