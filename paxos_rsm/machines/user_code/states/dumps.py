"""Compares two dumps of a user's machine. Every tool and check that finds them different uses this to say where.

Only JSON is taken apart, so no code of the user runs. The rules:

1. Objects are compared by key. A key is *renamed* if a new key of the same object has its value.
2. So is a declared dict whose keys are not all strings, although its dump is an array of pairs.
3. Arrays set aside the items that both have, wherever they stand. Records then pair up if they agree in the fields that
   both dumps have. The rest are paired in order.
4. If more than SIBLINGS_MAX items of one object or array have the same change, one change stands for all. A change of
   the type is another change than one of the value, so that it cannot hide among those.

The time is proportional to the size of the dumps, times the depth to which their arrays are nested.
"""

import json
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any, NamedTuple, TypeAlias, TypeVar

SIBLINGS_MAX = 3
DECLARED_MAPPINGS = ("dict", "defaultdict", "Counter", "OrderedDict")

K = TypeVar("K", str, int)

_canonical_text = json.JSONEncoder(sort_keys=True, check_circular=False).encode


class DumpChangeKind(Enum):
    """In the order in which changes are listed."""

    LOST = "lost"
    CHANGED = "changed"
    RENAMED = "renamed"
    ADDED = "added"
    REORDERED = "reordered"
    """An array has the same items in another order."""
    RESPELLED = "respelled"
    """All values are equal, but not the order of keys, the spaces, or the form of a number."""
    NOT_JSON = "not JSON"
    """At least one dump cannot be taken apart."""


class Several(Enum):
    """Stands in a path for the keys or indexes of siblings with the same change."""

    ITEMS = "[]"


class DictEntry(NamedTuple):
    """Stands in a path for the index of a ``[key, value]`` pair, and also has the key, which people know it by."""

    position: int
    key: str
    """As JSON."""


PathStep: TypeAlias = str | int | Several | DictEntry


@dataclass(frozen=True, slots=True)
class DumpChange:
    """One difference, or the same difference in several places."""

    kind: DumpChangeKind
    path: tuple[PathStep, ...] = ()
    old: Any = None
    new: Any = None
    """The values at the first place. RENAMED has the new key, and RESPELLED and NOT_JSON have both whole dumps."""
    places: int = 1

    @property
    def changed_types(self) -> tuple[str, str] | None:
        """The names of the old and the new type, if a value was replaced by one of another type."""
        if self.kind is not DumpChangeKind.CHANGED:
            return None
        old_type = _type_name(self.old)
        new_type = _type_name(self.new)
        if old_type is None or new_type is None or old_type == new_type:
            return None
        return old_type, new_type


def _type_name(value: Any) -> str | None:
    """A declared dump names a class under ``$``. Returns None for a ``$ref``, whose object is elsewhere."""
    if value is None:
        return "None"
    if type(value) is not dict:
        return type(value).__name__
    if "$ref" in value:
        return None
    class_name = value.get("$")
    return class_name if isinstance(class_name, str) else "dict"


def compare_dumps(old: bytes, new: bytes) -> list[DumpChange]:
    """Returns what differs, the worst first. The list is empty only if the bytes are equal."""
    if old == new:
        return []
    try:
        changes = _compare(json.loads(old), json.loads(new))
    except (ValueError, RecursionError):
        return [DumpChange(DumpChangeKind.NOT_JSON, old=old, new=new)]
    if not changes:
        return [DumpChange(DumpChangeKind.RESPELLED, old=old, new=new)]
    worst_first = list(DumpChangeKind)
    return sorted(changes, key=lambda change: worst_first.index(change.kind))


def _compare(old: Any, new: Any) -> list[DumpChange]:
    if type(old) is dict and type(new) is dict:
        if _has_pairs(old) or _has_pairs(new):
            return _compare_declared_dicts(old, new)
        return _merged(_changes_of_keys(old, new))
    if type(old) is list and type(new) is list:
        return _compare_arrays(old, new)
    if _is_same_scalar(old, new):
        return []
    return [DumpChange(DumpChangeKind.CHANGED, old=old, new=new)]


def _is_same_scalar(old: Any, new: Any) -> bool:
    """Unlike Python's ``==``, this tells ``true`` from 1, and finds NaN equal to itself."""
    if type(old) is bool or type(new) is bool:
        return old is new
    if old == new:
        return True
    return bool(old != old and new != new)


def _changes_of_keys(old: dict[str, Any], new: dict[str, Any]) -> Iterator[tuple[PathStep, DumpChange]]:
    """Yields each change in an object, with the key below which it lies."""
    lost_keys = []
    for key, value in old.items():
        if key in new:
            for change in _compare(value, new[key]):
                yield key, change
        else:
            lost_keys.append(key)
    added_keys = [key for key in new if key not in old]

    new_names = _new_names(old, lost_keys, new, added_keys)
    for key in lost_keys:
        if key in new_names:
            yield key, DumpChange(DumpChangeKind.RENAMED, new=new_names[key])
        else:
            yield key, DumpChange(DumpChangeKind.LOST, old=old[key])
    taken_names = set(new_names.values())
    for key in added_keys:
        if key not in taken_names:
            yield key, DumpChange(DumpChangeKind.ADDED, new=new[key])


def _new_names(old: Any, lost_keys: Sequence[K], new: Any, added_keys: Sequence[K]) -> dict[K, K]:
    """Gives each lost key the first unused added key that has its value, if there is one."""
    if not lost_keys or not added_keys:
        return {}
    candidates_by_value: defaultdict[str, deque[K]] = defaultdict(deque)
    for key in added_keys:
        candidates_by_value[_canonical_text(new[key])].append(key)
    names = {}
    for key in lost_keys:
        candidates = candidates_by_value.get(_canonical_text(old[key]))
        if candidates:
            names[key] = candidates.popleft()
    return names


def _has_pairs(node: dict[str, Any]) -> bool:
    if node.get("$") not in DECLARED_MAPPINGS or type(node.get("value")) is not list:
        return False
    return all(type(pair) is list and len(pair) == 2 for pair in node["value"])


def _compare_declared_dicts(old: dict[str, Any], new: dict[str, Any]) -> list[DumpChange]:
    """One of the two may be written as an object, because it is empty or all its keys are strings."""
    old_head, old_pairs = _head_and_pairs(old)
    new_head, new_pairs = _head_and_pairs(new)
    if old_pairs is None or new_pairs is None:
        return _merged(_changes_of_keys(old, new))
    changes = _merged(_changes_of_pairs(old_pairs, new_pairs))
    if not changes and [key for key, _ in old_pairs] != [key for key, _ in new_pairs]:
        changes = [DumpChange(DumpChangeKind.REORDERED, old=old_pairs, new=new_pairs)]
    changes = [replace(change, path=("value", *change.path)) for change in changes]
    return _merged(_changes_of_keys(old_head, new_head)) + changes


def _head_and_pairs(node: dict[str, Any]) -> tuple[dict[str, Any], list[Any] | None]:
    """Splits a declared dict into what describes it, and its entries. Those are None for another class."""
    if "$" not in node and "$ref" not in node:
        return {"$": "dict"}, [list(pair) for pair in node.items()]
    head = {key: value for key, value in node.items() if key != "value"}
    if _has_pairs(node):
        return head, node["value"]
    if node.get("$") in DECLARED_MAPPINGS and type(node.get("value")) is dict:
        return head, [list(pair) for pair in node["value"].items()]
    return head, None


def _changes_of_pairs(old: list[Any], new: list[Any]) -> Iterator[tuple[PathStep, DumpChange]]:
    """Yields each change in a declared dict, with its entry. That is the old one, unless it was added."""
    old_keys = [key for key, _ in old]
    new_keys = [key for key, _ in new]
    partners = _partners_by_shared_fields(old_keys, range(len(old)), new_keys, range(len(new)))
    for index, partner in partners.items():
        changes = _compare_pairs(old[index], new[partner])
        if changes:
            entry = DictEntry(index, _canonical_text(old_keys[index]))
            yield from ((entry, change) for change in changes)

    lost = _without(range(len(old)), partners)
    added = _without(range(len(new)), partners.values())
    moved = _new_names([value for _, value in old], lost, [value for _, value in new], added)
    for index in lost:
        if index in moved:
            yield from ((index, change) for change in _compare_pairs(old[index], new[moved[index]]))
        else:
            yield index, DumpChange(DumpChangeKind.LOST, old=old[index])
    for index in _without(added, moved.values()):
        yield index, DumpChange(DumpChangeKind.ADDED, new=new[index])


def _compare_pairs(old: list[Any], new: list[Any]) -> list[DumpChange]:
    changes = []
    for side in (0, 1):
        for change in _compare(old[side], new[side]):
            path = (side, *change.path)
            changes.append(DumpChange(change.kind, path, change.old, change.new, change.places))
    return changes


def _partners_by_shared_fields(
    old: list[Any], old_indexes: Sequence[int], new: list[Any], new_indexes: Sequence[int]
) -> dict[int, int]:
    """Pairs the indexes of items that are equal, apart from the fields of records that only one side has."""
    shared = _field_names(old, old_indexes) & _field_names(new, new_indexes)

    def text_of(item: Any) -> str:
        if type(item) is dict:
            item = {name: value for name, value in item.items() if name in shared}
        return _canonical_text(item)

    candidates_by_text: defaultdict[str, list[int]] = defaultdict(list)
    for index in reversed(new_indexes):
        candidates_by_text[text_of(new[index])].append(index)
    partners = {}
    for index in old_indexes:
        candidates = candidates_by_text.get(text_of(old[index]))
        if candidates:
            partners[index] = candidates.pop()
    return partners


def _field_names(items: list[Any], indexes: Sequence[int]) -> set[str]:
    names: set[str] = set()
    for index in indexes:
        if type(items[index]) is dict:
            names.update(items[index])
    return names


def _without(indexes: Sequence[int], taken: Iterable[int]) -> list[int]:
    taken = set(taken)
    return [index for index in indexes if index not in taken]


def _compare_arrays(old: list[Any], new: list[Any]) -> list[DumpChange]:
    old_texts = [_canonical_text(item) for item in old]
    new_texts = [_canonical_text(item) for item in new]
    if old_texts == new_texts:
        return []
    only_old = _unmatched_indexes(old_texts, new_texts)
    only_new = _unmatched_indexes(new_texts, old_texts)
    if not only_old and not only_new:
        return [DumpChange(DumpChangeKind.REORDERED, old=old, new=new)]
    return _merged(_changes_of_items(old, only_old, new, only_new))


def _unmatched_indexes(texts: Sequence[str], others: Sequence[str]) -> list[int]:
    """Returns the indexes of the texts for which ``others`` has no partner left."""
    partners = Counter(others)
    indexes = []
    for index, text in enumerate(texts):
        if partners[text]:
            partners[text] -= 1
        else:
            indexes.append(index)
    return indexes


def _changes_of_items(
    old: list[Any], only_old: Sequence[int], new: list[Any], only_new: Sequence[int]
) -> Iterator[tuple[PathStep, DumpChange]]:
    """Yields each change in an array, with its index. That is the old index, unless the item was added."""
    partners = _partners_by_shared_fields(old, only_old, new, only_new)
    only_old = _without(only_old, partners)
    only_new = _without(only_new, partners.values())
    partners.update(zip(only_old, only_new, strict=False))
    for old_index, new_index in sorted(partners.items()):
        for change in _compare(old[old_index], new[new_index]):
            yield old_index, change
    for index in only_old[len(only_new) :]:
        yield index, DumpChange(DumpChangeKind.LOST, old=old[index])
    for index in only_new[len(only_old) :]:
        yield index, DumpChange(DumpChangeKind.ADDED, new=new[index])


class _LikeSiblings:
    """The items of one object or array that have the same kind of change at the same path below them.

    It counts all places, but keeps only the first few changes. So a million like records need no memory here.
    """

    def __init__(self) -> None:
        self._first: list[tuple[PathStep, DumpChange]] = []
        self._places = 0

    def add(self, step: PathStep, change: DumpChange) -> None:
        self._places += change.places
        if len(self._first) <= SIBLINGS_MAX:
            self._first.append((step, change))

    def changes(self) -> list[DumpChange]:
        """Returns the changes with paths that begin at the parent."""
        if len(self._first) > SIBLINGS_MAX:
            _, example = self._first[0]
            return [replace(example, path=(Several.ITEMS, *example.path), places=self._places)]
        return [
            DumpChange(change.kind, (step, *change.path), change.old, change.new, change.places)
            for step, change in self._first
        ]


def _merged(changes_of_items: Iterable[tuple[PathStep, DumpChange]]) -> list[DumpChange]:
    groups: defaultdict[object, _LikeSiblings] = defaultdict(_LikeSiblings)
    for step, change in changes_of_items:
        groups[change.kind, change.path, change.changed_types].add(step, change)
    return [change for group in groups.values() for change in group.changes()]
