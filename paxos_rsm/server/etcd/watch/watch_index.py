"""Finds the watches of a key without checking each of them.

There are three kinds of ranges::

    one key        dictionary by key                                one look-up for a written key
    a prefix       dictionary by prefix, for each watched length    one look-up for each length
    other ranges   interval tree                                    logarithmic in their number

The whole key space is the empty prefix. Watches of equal ranges form a *group*, which costs one look-up.
"""

from collections.abc import Hashable, Iterator, Mapping
from typing import Any, Generic, TypeAlias, TypeVar

from paxos_rsm.server.etcd.watch import interval_tree
from paxos_rsm.store.key_ranges import prefix_of

W = TypeVar("W", bound=Hashable)

Group: TypeAlias = dict[W, None]
"""Watches of one range, in the order of their creation."""


class WatchIndex(Generic[W]):
    __slots__ = ("_exact", "_prefixes", "_ranges", "_size", "_tree")

    def __init__(self) -> None:
        self._exact: dict[bytes, Group[W]] = {}
        self._prefixes: dict[int, dict[bytes, Group[W]]] = {}
        self._ranges: dict[tuple[bytes, bytes], Group[W]] = {}
        self._tree: interval_tree.Tree[Group[W]] = None
        """The groups of ``_ranges`` again, for searches by key."""
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[W]:
        """Iterates over all watches. The index must not change meanwhile."""
        kinds: list[Mapping[Any, Group[W]]] = [self._exact, *self._prefixes.values(), self._ranges]
        for groups in kinds:
            for group in groups.values():
                yield from group

    def _locate(self, key: bytes, range_end: bytes) -> tuple[dict[Any, Group[W]], object]:
        """Returns the dictionary in which a range has its group, and its key there."""
        if not range_end:
            return self._exact, key
        prefix = prefix_of(key, range_end)
        if prefix is not None:
            return self._prefixes.setdefault(len(prefix), {}), prefix
        return self._ranges, (key, range_end)

    def add(self, watch: W, key: bytes, range_end: bytes) -> None:
        """Adds a watch, which must not be in the index."""
        groups, group_key = self._locate(key, range_end)
        group = groups.setdefault(group_key, {})
        if not group and groups is self._ranges:
            self._tree = interval_tree.insert(self._tree, interval_tree.Interval(key, range_end, group))
        group[watch] = None
        self._size += 1

    def discard(self, watch: W, key: bytes, range_end: bytes) -> None:
        """Removes a watch with the range it was added with. Raises KeyError if it is not in the index."""
        groups, group_key = self._locate(key, range_end)
        group = groups[group_key]
        del group[watch]
        if not group:
            del groups[group_key]
            if groups is self._ranges:
                self._tree = interval_tree.remove(self._tree, (key, range_end))
            self._prefixes = {length: each for length, each in self._prefixes.items() if each}
        self._size -= 1

    def groups(self, key: bytes) -> list[Group[W]]:
        """Returns the groups whose ranges contain ``key``. They change with the index; copy before iterating."""
        exact = self._exact.get(key)
        groups = [] if exact is None else [exact]
        for length, by_prefix in self._prefixes.items():
            group = by_prefix.get(key[:length])
            if group is not None:
                groups.append(group)
        if self._tree is not None:
            interval_tree.collect(self._tree, key, groups)
        return groups
