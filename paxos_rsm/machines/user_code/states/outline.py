"""Copies the attributes of a user's machine as a tree of texts, which later calls cannot change.

Dumps cannot do that job, because a dump is often the same after it has lost something: JSON writes the keys ``4`` and
``"4"`` alike.

The tree's size is proportional to the state, and its depth is limited, whatever the objects refer to:

1. An object is copied at its shortest path. Everywhere else, it is a :class:`Pointer` to that path.
2. Only small immutable values are repeated.
3. An object below DEPTH_MAX levels moves to the top, under a name such as ``<deep 1>``.
"""

import math
import re
import sys
from collections import deque
from collections.abc import Collection, Iterable, Mapping, MappingView, Set
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeAlias

from paxos_rsm.machines.user_code.states.parts import attributes_of, text_of

CHARACTERS_PER_VALUE = 200
"""A string counts as one more value for each run of this many characters."""
DEPTH_MAX = 32
SMALL_VALUES_MAX = 32
"""Maximum values inside an immutable value that is repeated, or written as a key."""
POINTER_SUFFIX_MAX = 100
"""Maximum characters of each key in the path of a pointer."""
ROOT = "self"
NOT_STATE = re.compile(r"_ServiceMachine__.*|time_ms|cluster_version")
"""The attributes that this package sets on a user's machine."""
WITHOUT_KEYS = ("list", "tuple", "deque", "set", "frozenset")
"""The classes whose parts are written without their suffixes."""
UNREADABLE = "?"

_PLAIN_CLASSES = frozenset({str, bytes, float, bool, type(None)})
_SEQUENCES: tuple[Any, ...] = (list, tuple, deque, MappingView)


class TooLarge(Exception):
    """A state has more values than the caller allows."""


@dataclass(slots=True, eq=False, repr=False)
class Outline:
    """The copy of a value with parts. ``str`` writes it on one line, much as ``repr`` writes the value."""

    class_name: str
    parts: dict[str, "Copy"]
    """The items or attributes, each by the suffix that selects it in Python, such as ``[4]`` or ``.name``."""

    def __str__(self) -> str:
        if self.class_name in WITHOUT_KEYS:
            items = ", ".join(map(str, self.parts.values()))
        else:
            items = ", ".join([f"{_label_of(suffix)}{part}" for suffix, part in self.parts.items()])
        match self.class_name:
            case "list":
                return f"[{items}]"
            case "tuple":
                return f"({items})"
            case "dict":
                return f"{{{items}}}"
            case "set" if items:
                return f"{{{items}}}"
            case _:
                return f"{self.class_name}({items})"


@dataclass(slots=True, eq=False, repr=False)
class Pointer:
    """Stands for an object that is copied elsewhere in the tree."""

    path: str
    target: str | Outline

    def __str__(self) -> str:
        return self.path


Copy: TypeAlias = str | Outline | Pointer
"""The copy of one value. That of a value without parts is its text."""


def _label_of(suffix: str) -> str:
    """Turns ``.name`` into ``name=``, and ``[4]`` into ``4:``."""
    if suffix[0] == ".":
        return f"{suffix[1:]}="
    return f"{suffix[1:-1]}: "


def state_of(machine: object, values_max: float = math.inf) -> Outline:
    """Returns the attributes of a machine. A value that cannot be read becomes ``?``.

    Raises only TooLarge and MemoryError.
    """
    attributes = {
        f".{name}": value
        for name, value in getattr(machine, "__dict__", {}).items()
        if not NOT_STATE.fullmatch(name) and not callable(value)
    }
    return Outline("", _StateCopier(machine, ROOT, values_max).copy_all(attributes))


def copies_of(expression: str, value: object, machine: object) -> dict[str, Copy]:
    """Returns the copy of an expression's value, and those of its deep objects, each by its path."""
    return _StateCopier(machine, "", math.inf).copy_all({expression: value})


class _CopiedObject(NamedTuple):
    value: object
    """Keeps the object alive, so that Python does not reuse its ID."""
    copy: str | Outline
    owner: "_CopiedObject | None"
    suffix: str
    depth: int

    def path(self) -> str:
        if self.owner is None:
            return self.suffix
        if len(self.suffix) > POINTER_SUFFIX_MAX:
            return f"{self.owner.path()}{self.suffix[:POINTER_SUFFIX_MAX]}…"
        return self.owner.path() + self.suffix


class _StateCopier:
    """One walk through a state, level by level. It takes each object apart only once."""

    def __init__(self, machine: object, root: str, values_max: float) -> None:
        self._values_left = values_max
        self._top = Outline("", {})
        self._root = _CopiedObject(machine, self._top, None, root, depth=0)
        self._deep_count = 0
        self._copied = {id(machine): self._root}
        self._repeats: dict[int, Copy] = {id(machine): ROOT}
        """What stands for an object after its first appearance, by its ID."""
        self._waiting: deque[tuple[_CopiedObject, dict[str, Any]]] = deque()
        """The outlines whose parts are still the user's values."""

    def copy_all(self, values: dict[str, Any]) -> dict[str, Copy]:
        self._count(len(values))
        self._top.parts.update(values)
        self._waiting.append((self._root, self._top.parts))
        while self._waiting:
            owner, parts = self._waiting.popleft()
            for suffix, value in parts.items():
                parts[suffix] = self._copy(value, owner, suffix)
        return self._top.parts

    def _copy(self, value: Any, owner: _CopiedObject, suffix: str) -> Copy:
        if _is_plain(value):
            return self._counted(repr(value))
        if id(value) in self._copied:
            return self._repeat(value)
        if isinstance(value, dict | list | tuple | set | deque) and len(value) > self._values_left:
            raise TooLarge

        copy = _one_level_of(value)
        if isinstance(copy, str):
            if isinstance(value, bytearray):  # it may be large, and shared
                self._copied[id(value)] = _CopiedObject(value, copy, owner, suffix, owner.depth + 1)
            return self._counted(copy)
        self._count(len(copy.parts))
        if isinstance(value, dict):
            self._count(len(value))  # its keys
        if owner.depth < DEPTH_MAX:
            self._add(_CopiedObject(value, copy, owner, suffix, owner.depth + 1), copy)
            return copy
        return self._move_to_top(value, copy)

    def _add(self, copied: _CopiedObject, outline: Outline) -> None:
        self._copied[id(copied.value)] = copied
        self._waiting.append((copied, outline.parts))

    def _move_to_top(self, value: object, outline: Outline) -> Pointer:
        self._deep_count += 1
        suffix = f"<deep {self._deep_count}>"
        if self._root.suffix:
            suffix = f".{suffix}"
        copied = _CopiedObject(value, outline, self._root, suffix, depth=1)
        self._add(copied, outline)
        self._top.parts[suffix] = outline
        return Pointer(copied.path(), outline)

    def _repeat(self, value: object) -> Copy:
        if id(value) not in self._repeats:
            copied = self._copied[id(value)]
            self._repeats[id(value)] = _small_copy(value) or Pointer(copied.path(), copied.copy)
        return self._repeats[id(value)]

    def _counted(self, text: str) -> str:
        if len(text) >= CHARACTERS_PER_VALUE:
            self._count(len(text) // CHARACTERS_PER_VALUE)
        return text

    def _count(self, values: int) -> None:
        self._values_left -= values
        if self._values_left < 0:
            raise TooLarge


def _is_plain(value: Any) -> bool:
    """Whether the ``repr`` of a value is exact, and cannot raise. That of a huge integer can."""
    if type(value) is int:
        return value.bit_length() <= 64
    return type(value) in _PLAIN_CLASSES


def _one_level_of(value: Any) -> str | Outline:
    """Returns the text of a value, or an outline whose parts are not copied yet."""
    name = type(value).__name__
    try:
        if isinstance(value, _SEQUENCES):
            return Outline("list" if isinstance(value, MappingView) else name, _by_index(value))
        if isinstance(value, Mapping):
            return Outline(name, _entries_of(value))
        if isinstance(value, Set):
            return Outline(name, _members_of(value))
        attributes = attributes_of(value)
        if attributes is None:
            return text_of(value)
        return Outline(name, {sys.intern(f".{key}"): item for key, item in attributes.items()})
    except MemoryError:
        raise
    except Exception:
        return UNREADABLE


def _by_index(items: Iterable[Any]) -> dict[str, Any]:
    return {f"[{index}]": item for index, item in enumerate(items)}


def _entries_of(mapping: Mapping[Any, Any]) -> dict[str, Any]:
    """Keys that are objects, or that look alike, cannot be suffixes. The mapping then has a list of its items."""
    entries = {}
    for key, item in mapping.items():
        text = _small_copy(key)
        suffix = f"[{text}]"
        if text is None or suffix in entries:
            return {".items()": list(mapping.items())}
        entries[suffix] = item
    return entries


def _members_of(members: Set[Any]) -> dict[str, Any]:
    """Sorts the members, because the order of equal sets may differ. Each is its own suffix, if all can be keys."""
    by_text = {}
    for member in members:
        copy = _small_copy(member)
        text = str(copy)
        if copy is None or text in by_text:
            return _by_index(sorted(members, key=_plain_parts_of))
        by_text[text] = member
    return {f"[{text}]": by_text[text] for text in sorted(by_text)}


def _plain_parts_of(value: object) -> list[str]:
    return [repr(part) for part in _parts_of_hashable(value) if _is_plain(part)]


def _parts_of_hashable(value: object) -> Collection[Any]:
    if isinstance(value, tuple | frozenset):
        return value
    attributes = attributes_of(value) or {}
    return attributes.values()


def _small_copy(value: object) -> Copy | None:
    """Returns the whole copy of a small immutable value, and None for any other value."""
    if _is_plain(value):
        return repr(value)
    try:
        return _whole_copy(value) if _is_small_and_immutable(value) else None
    except MemoryError:
        raise
    except Exception:
        return None


def _is_small_and_immutable(value: object) -> bool:
    """An object with parts counts as immutable if it is hashed by its value."""
    waiting = [value]
    values_left = SMALL_VALUES_MAX
    while waiting:
        each = waiting.pop()
        if _is_plain(each):
            continue
        if type(each).__hash__ is None or isinstance(each, Mapping):
            return False
        parts = _parts_of_hashable(each)
        values_left -= len(parts)
        if values_left < 0 or (parts and type(each).__hash__ is object.__hash__):
            return False
        waiting.extend(parts)
    return True


def _whole_copy(value: object) -> Copy:
    if _is_plain(value):
        return repr(value)
    name = type(value).__name__
    if isinstance(value, tuple):
        return Outline(name, _by_index(map(_whole_copy, value)))
    if isinstance(value, frozenset):
        members = sorted(map(_whole_copy, value), key=str)
        return Outline(name, {f"[{member}]": member for member in members})
    attributes = attributes_of(value)
    if attributes is None:
        return text_of(value)
    return Outline(name, {f".{key}": _whole_copy(item) for key, item in attributes.items()})
