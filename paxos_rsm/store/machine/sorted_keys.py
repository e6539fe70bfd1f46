"""Moves many keys between sorted lists. Rebuilding a list takes a fiftieth of the time of adding each key."""

from collections.abc import Sequence

from sortedcontainers import SortedList

REBUILD = 32
"""A list is rebuilt if it has at most this number of times as many keys as are added or removed."""


def move_all(moved: Sequence[bytes], source: SortedList, target: SortedList) -> tuple[SortedList, SortedList]:
    """Moves sorted keys from ``source`` to ``target``. Returns both lists, which may be new objects."""
    if len(source) > REBUILD * len(moved):
        for key in moved:
            source.remove(key)
    else:
        left = _without(source, moved)
        if len(moved) > REBUILD * (len(left) + len(target)):  # nearly all move: the source becomes the target
            for key in left:
                source.remove(key)
            source.update(target)
            return SortedList(left), source
        source = SortedList(left)
    if len(target) > REBUILD * len(moved):
        for key in moved:
            target.add(key)
    else:
        target = SortedList([*target, *moved])
    return source, target


def _without(keys: SortedList, removed: Sequence[bytes]) -> list[bytes]:
    first = keys.bisect_left(removed[0])
    end = first + len(removed)
    if keys[end - 1] == removed[-1]:  # the removed keys are next to each other
        left: list[bytes] = keys[:first] + keys[end:]
        return left
    gone = set(removed)
    return [key for key in keys if key not in gone]
