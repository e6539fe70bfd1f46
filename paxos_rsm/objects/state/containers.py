"""The collections in the state of a replicated object.

They behave like those of Python, and can undo their changes. An attribute that is declared as ``dict[str,
int]`` becomes a :class:`TrackedDict`, and so on. Values are checked against the declared type and copied when
they are stored. The order of the elements is the same on every server, also in a set.

Old logs rely on the exact behaviour of these classes. Change that of their subclasses in ``lookalikes.py``.
"""

from collections import deque
from collections.abc import (
    Callable,
    ItemsView,
    Iterable,
    Iterator,
    KeysView,
    Mapping,
    MutableMapping,
    MutableSequence,
    MutableSet,
    ValuesView,
)
from typing import Any, ClassVar, Protocol

import msgspec

from paxos_rsm.objects.codec.node import NotAgreed
from paxos_rsm.objects.state.journal import Journal, Mutation
from paxos_rsm.objects.state.portable import as_bytes
from paxos_rsm.objects.state.safe_messages import safe_to_log

ENCODE = msgspec.msgpack.Encoder(order="deterministic").encode
"""Encodes equal sets as equal bytes."""

GONE: Any = type("GONE", (), {})()
"""The value of a deleted key until the end of the command, so that an undo restores the order of the keys."""
MISSING: Any = type("MISSING", (), {})()


class ValueShape(Protocol):
    """The declared type of values."""

    is_collection: bool
    has_records: bool
    exact: type | None
    to_encode: Callable[[Any], Any] | None

    def store(self, value: Any, journal: Journal) -> Any:
        """Returns a value as the state keeps it. Raises TypeError if it has another type."""

    def apply_key(self, key: Any, journal: Journal) -> Any:
        """Returns a new key from an effect as the state keeps it."""

    def converted(self, key: Any) -> Any:
        """Returns a key as :meth:`store` would, without a journal. Raises an exception if it cannot be stored."""


class NodeLocation:
    """Where a container is in the state (``locations.py``). An index in a list may be outdated."""

    __slots__ = ("key", "parent")

    def __init__(self, parent: "NodeLocation | None", key: Any) -> None:
        self.parent = parent
        """None: ``key`` is the name of an attribute."""
        self.key = key


class StateNode:
    """A part of the state that changes in place."""

    __slots__ = ("location",)
    location: NodeLocation | None


class Tracked(StateNode):
    """The base of the collections in an object's state. It wraps a built-in collection, ``content``.

    Invariant: a subclass calls :meth:`_record` before each change, so that a failed command can be undone and a running
    snapshot still sees the old content. It also calls ``Journal.note``, so that the effect contains the change.
    """

    __slots__ = ("_journal", "content", "last_view", "variant")
    __hash__ = None  # type: ignore[assignment]

    def __init__(self, journal: Journal, content: Any) -> None:
        self._journal = journal
        self.content = content
        self.location = None
        self.last_view = journal.view_count
        self.variant: Any = None
        """See ``variants.py``."""

    @property
    def journal(self) -> Journal:
        return self._journal

    def belongs_to(self, journal: Journal) -> bool:
        """Whether this collection was created for the object, or folder, that has this journal."""
        return self._journal is journal

    def _record(self, undo: Callable[..., object], *arguments: Any) -> None:
        """Prepares a change: copies the content for running snapshots, and records the call that undoes the change."""
        journal = self._journal
        if self.last_view < journal.view_count:
            journal.copy_for_views(self)
        journal.changes.append((undo, arguments))

    def _replace(self, content: Any) -> None:
        """Replaces the whole content, so that the journal can undo it."""
        self._record(setattr, self, "content", self.content)
        self._journal.note(self, Mutation.REPLACE)
        self.content = content

    def plain(self) -> Any:
        """Returns a shallow copy as a built-in collection."""
        return self.content.copy()

    copy = plain

    def __len__(self) -> int:
        return len(self.content)

    def __repr__(self) -> str:
        return repr(self.plain())

    def __eq__(self, other: object) -> bool:
        return bool(self.plain() == (other.plain() if isinstance(other, Tracked) else other))

    def __reduce__(self) -> tuple[Any, ...]:
        content = self.plain()  # pickled and deeply copied as a collection of Python
        return type(content), (content,)


class TrackedDict(Tracked, MutableMapping[Any, Any]):
    """A dict whose changes can be undone, including the order of its keys.

    Until the end of a command, a deleted key stays in ``content`` with the value GONE. If the command sets it again,
    the new value goes to ``_pending``, as do all keys added later. :meth:`_settle` moves them to ``content``.
    """

    __slots__ = ("_gone", "_pending", "_removals", "key_shape", "value_shape")

    def __init__(self, journal: Journal, key: ValueShape, value: ValueShape) -> None:
        super().__init__(journal, {})
        self.key_shape = key
        self.value_shape = value
        self._pending: dict[Any, Any] = {}
        self._gone: dict[Any, None] = {}
        """The keys whose value in ``content`` is GONE."""
        self._removals = 0
        """Number of keys that were taken out of ``content`` during commands."""

    def stored_key(self, key: Any) -> Any:
        """Returns the existing key that ``key`` stands for, or ``key`` itself if there is none.

        Storing converts a key to the declared type, such as a string to a UUID. A lookup must do the same to find it.
        """
        if type(key) is self.key_shape.exact or not self._journal.converts_keys:
            return key
        try:
            converted = key if key in self.content else self.key_shape.converted(key)
        except (RecursionError, MemoryError):
            raise
        except (Exception, NotAgreed):  # also of an enum's `_missing_`
            return key
        return converted if converted in self.content else key

    def __getitem__(self, key: Any) -> Any:
        """Looks up a key, also as converted to the declared type. A key marked GONE may be in ``_pending``."""
        if (value := self.content.get(key, MISSING)) is MISSING:
            value = self.content[key := self.stored_key(key)]
        return value if value is not GONE else self._pending[key]

    def get(self, key: Any, default: Any = None) -> Any:
        """Looks up a key, also as converted to the declared type. A key marked GONE may be in ``_pending``."""
        if (value := self.content.get(key, MISSING)) is MISSING:
            value = self.content.get(key := self.stored_key(key), default)
        return value if value is not GONE else self._pending.get(key, default)

    def __contains__(self, key: object) -> bool:
        return self.get(key, MISSING) is not MISSING

    def __setitem__(self, key: Any, value: Any) -> None:
        """Stores a validated copy of a value, and records the change for an undo and for the effect."""
        shape, journal = self.value_shape, self._journal
        # Logs without effects ignore None for a new key, instead of refusing it.
        if shape.is_collection and self.get(key, None if journal.notes is None else MISSING) is value:
            return  # the end of `self.lists[key] += [item]`
        value = shape.store(value, journal)
        content = self.content  # after reading the elements, because a generator may have cleared this dict
        old = content.get(key, MISSING)
        if old is MISSING or old is GONE:
            self._add(key, value, old)
            return
        if self.last_view < journal.view_count:
            journal.copy_for_views(self)
        journal.changes.append((dict.__setitem__, (content, key, old)))
        if journal.notes is not None:
            journal.note(self, Mutation.SET, key, value)
        content[key] = value

    def apply_step(self, mutation: Mutation, key: Any, value: Any) -> None:
        """Applies one step of an effect. ``value`` is already validated and copied."""
        old = self.content.get(key, MISSING)
        if mutation is Mutation.DELETE:
            if key in self:
                del self[key]
        elif old is MISSING or old is GONE:
            self._add(key, value, old, is_applied=True)
        else:
            self._record(dict.__setitem__, self.content, key, old)
            self.content[key] = value

    def _add(self, key: Any, value: Any, old: Any, is_applied: bool = False) -> None:
        """Adds a key at the end. ``old`` is its entry in ``content``: MISSING, or GONE if this command deleted it.

        ``value`` is already validated. ``is_applied`` means that the key comes from an effect, not from a command.
        """
        if self._journal.converts_keys:
            # Storing may convert the key into an existing one. Effects need that undone exactly; old logs do not.
            key = key if key in self._pending else self.key_shape.store(key, self._journal)
            self._journal.note(self, Mutation.SET, key, value)
            old = self.content.get(key, MISSING)
            if old is not MISSING and old is not GONE:
                self.apply_step(Mutation.SET, key, value)
                return
        if old is MISSING:
            key = (self.key_shape.apply_key if is_applied else self.key_shape.store)(key, self._journal)
            if not self._pending:
                self._record(self._undo_set, "content", key, old)
                self.content[key] = value
                return
            self._set_gone(key)
        self._record(self._undo_set, "_pending", key, self._pending.get(key, MISSING))
        self._pending[key] = value

    def __delitem__(self, key: Any) -> None:
        """Marks a key as GONE or removes it from ``_pending``, and records that for an undo and for the effect."""
        if self.content[key := self.stored_key(key)] is not GONE:
            self._set_gone(key)
        elif key in self._pending:
            self._record(setattr, self, "_pending", self._pending.copy())
            del self._pending[key]
        else:
            raise KeyError(key)
        if self._journal.notes is not None:
            self._journal.note(self, Mutation.DELETE, key)

    def _set_gone(self, key: Any) -> None:
        """Marks a key as deleted. It leaves ``content`` at the end of the command."""
        self._record(self._undo_delete, key, self.content.get(key, MISSING))
        if not self._gone:
            self._journal.settle_later(self._settle)
        self._gone[key] = None
        self.content[key] = GONE

    def _undo_delete(self, key: Any, old: Any) -> None:
        """Reverses :meth:`_set_gone`. ``old`` is the key's earlier entry in ``content``, or MISSING."""
        self._gone.pop(key, None)  # absent if a RecursionError came before the change
        self._undo_set("content", key, old)

    def _undo_set(self, where: str, key: Any, old: Any) -> None:
        """Restores the value of a key in the dict attribute ``where``, or removes the key if ``old`` is MISSING."""
        values = getattr(self, where)
        if old is MISSING:
            values.pop(key, None)
            self._removals += 1
        else:
            values[key] = old

    def _settle(self) -> None:
        """Ends a command: removes the deleted keys, and appends the pending ones."""
        for key in self._gone:
            self.content.pop(key, None)  # may be repeated
        self.content |= self._pending
        self._gone, self._pending = {}, {}

    # ---- the whole dict ------------------------------------------------------------------------------------

    def settled_content(self) -> dict[Any, Any]:
        """Returns the content as it will be after the command. It is not always a copy, so do not change it."""
        if not self._gone:
            return self.content  # type: ignore[no-any-return]
        return {key: value for key, value in self.content.items() if value is not GONE} | self._pending

    def plain(self) -> dict[Any, Any]:
        return self.settled_content().copy()

    copy = plain

    def __len__(self) -> int:
        return len(self.content) - len(self._gone) + len(self._pending)

    def pairs(self, order: Callable[[Any], Iterator[Any]] = iter) -> Iterator[tuple[Any, Any]]:
        """Yields keys with their values. ``order`` is ``iter`` or ``reversed``.

        Raises RuntimeError if keys were added and removed during the iteration. Python would continue at a position
        that depends on the memory layout of the dict, which differs between servers.
        """
        removed = self._removals
        for part in order((self.content, self._pending)):
            for pair in order(part.items()):
                if self._removals != removed:
                    break
                if pair[1] is not GONE:
                    yield pair
        if self._removals != removed:
            raise safe_to_log(RuntimeError("dictionary changed during iteration"))

    def __iter__(self) -> Iterator[Any]:
        return (key for key, _ in self.pairs())

    def __reversed__(self) -> Iterator[Any]:
        return (key for key, _ in self.pairs(reversed))

    def keys(self) -> KeysView[Any]:
        return Keys(self)

    def values(self) -> ValuesView[Any]:
        return Values(self)

    def items(self) -> ItemsView[Any, Any]:
        return Items(self)

    # ---- methods that MutableMapping lacks, or implements unlike dict ---------------------------------------

    def setdefault(self, key: Any, default: Any = None) -> Any:
        """Like ``dict.setdefault``, but returns the stored value, which may be a copy of ``default``."""
        if key not in self:
            self[key] = default
        return self[key]

    def popitem(self) -> tuple[Any, Any]:
        """Removes and returns the last pair, as ``dict`` does. ``MutableMapping`` would take the first."""
        key = next(reversed(self), MISSING)
        if key is MISSING:
            raise KeyError("popitem(): dictionary is empty")
        if self._gone:
            return key, self.pop(key)
        value = self.content[key]  # It is the last key, so an undo restores the order without GONE.
        self._record(self._undo_set, "content", key, value)
        self._journal.note(self, Mutation.DELETE, key)
        self.content.popitem()
        self._removals += 1
        return key, value

    def clear(self) -> None:
        self._replace({})
        self._journal.assign(self, "_pending", {})
        self._journal.assign(self, "_gone", {})

    def __or__(self, other: Mapping[Any, Any]) -> dict[Any, Any]:
        return self.plain() | dict(other)

    def __ror__(self, other: Mapping[Any, Any]) -> dict[Any, Any]:
        return dict(other) | self.plain()

    def __ior__(self, other: Any) -> "TrackedDict":  # type: ignore[misc]
        self.update(other)
        return self


class _Anything:
    """A shape that stores every value unchanged."""

    is_collection = has_records = False
    exact: type | None = None
    to_encode: Callable[[Any], Any] | None = None

    def store(self, value: Any, _journal: Journal) -> Any:
        return value

    def apply_key(self, key: Any, _journal: Journal) -> Any:
        return key

    def converted(self, key: Any) -> Any:
        return key


ANYTHING = _Anything()


class TrackedSet(MutableSet[Any]):
    """A set whose elements are in the order in which they were added."""

    __slots__ = ("elements",)
    __hash__ = None  # type: ignore[assignment]

    def __init__(self, journal: Journal, element: ValueShape) -> None:
        self.elements = TrackedDict(journal, element, ANYTHING)

    @classmethod
    def from_iterable(cls, elements: Iterable[Any]) -> "TrackedSet":
        """Returns an ordered set outside of the state, for the results of ``&``, ``|``, ``-`` and ``^``."""
        result = cls(Journal(), ANYTHING)
        result.update(elements)
        return result

    _from_iterable = from_iterable  # the hook of collections.abc.Set

    def __contains__(self, element: object) -> bool:
        return element in self.elements

    def __iter__(self) -> Iterator[Any]:
        return iter(self.elements)

    def __len__(self) -> int:
        return len(self.elements)

    def __repr__(self) -> str:
        return f"{{{', '.join(map(repr, self))}}}" if self else "set()"

    def __reduce__(self) -> tuple[Any, ...]:
        return set, (list(self),)

    def add(self, element: Any) -> None:
        if element not in self.elements:
            self.elements[element] = None

    def discard(self, element: Any) -> None:
        self.elements.pop(element, None)

    def pop(self) -> Any:
        """Removes and returns the element that was added last."""
        return self.elements.popitem()[0]

    def clear(self) -> None:
        self.elements.clear()

    def copy(self) -> "TrackedSet":
        return self._from_iterable(self)

    # Each of these goes through the other set in an order that is the same on every server.

    def update(self, *others: Iterable[Any]) -> None:
        for other in others:
            for element in in_order(other):
                self.add(element)

    def difference_update(self, *others: Iterable[Any]) -> None:
        for other in others:
            for element in list(in_order(other)):
                self.discard(element)

    def intersection_update(self, *others: Iterable[Any]) -> None:
        self.difference_update(self.difference(self.intersection(*others)))

    def symmetric_difference_update(self, other: Iterable[Any]) -> None:
        changed = self.symmetric_difference(other)
        self.intersection_update(changed)
        self.update(changed)

    def union(self, *others: Iterable[Any]) -> "TrackedSet":
        result = self.copy()
        result.update(*others)
        return result

    def difference(self, *others: Iterable[Any]) -> "TrackedSet":
        result = self.copy()
        result.difference_update(*others)
        return result

    def intersection(self, *others: Iterable[Any]) -> "TrackedSet":
        wanted = [frozenset(other) for other in others]
        return self._from_iterable(each for each in self if all(each in other for other in wanted))

    def symmetric_difference(self, other: Iterable[Any]) -> "TrackedSet":
        theirs = self._from_iterable(other)
        return self.difference(theirs).union(theirs.difference(self))

    def issubset(self, other: Iterable[Any]) -> bool:
        return self <= frozenset(other)

    def issuperset(self, other: Iterable[Any]) -> bool:
        return self >= frozenset(other)

    def __ior__(self, other: Any) -> "TrackedSet":  # type: ignore[misc]
        self.update(other)
        return self

    def __ixor__(self, other: Any) -> "TrackedSet":  # type: ignore[misc]
        self.symmetric_difference_update(other)
        return self

    __or__ = union
    __and__ = __rand__ = intersection
    __sub__ = difference
    __xor__ = __rxor__ = symmetric_difference

    def __ror__(self, other: Any) -> "TrackedSet":
        return self._from_iterable(other).union(self)

    def __rsub__(self, other: Any) -> "TrackedSet":
        return self._from_iterable(other).difference(self)


class Items(ItemsView[Any, Any]):
    __slots__ = ()
    _mapping: TrackedDict

    def __iter__(self) -> Iterator[tuple[Any, Any]]:
        return self._mapping.pairs()

    def __reversed__(self) -> Iterator[tuple[Any, Any]]:
        return self._mapping.pairs(reversed)


class Values(ValuesView[Any]):
    __slots__ = ()
    _mapping: TrackedDict

    def __iter__(self) -> Iterator[Any]:
        return (value for _, value in self._mapping.pairs())

    def __reversed__(self) -> Iterator[Any]:
        return (value for _, value in self._mapping.pairs(reversed))


class Keys(KeysView[Any]):
    """The keys of a dict. Unlike with Python's, the results of ``&``, ``|``, ``-`` and ``^`` have an order."""

    __slots__ = ()
    _mapping: TrackedDict

    def __reversed__(self) -> Iterator[Any]:
        return reversed(self._mapping)

    @classmethod
    def _from_iterable(cls, elements: Iterable[Any]) -> Any:
        return TrackedSet.from_iterable(elements)

    def __and__(self, other: Iterable[Any]) -> Any:
        return self._from_iterable(self) & other

    def __or__(self, other: Iterable[Any]) -> Any:
        return self._from_iterable(self) | other

    def __sub__(self, other: Iterable[Any]) -> Any:
        return self._from_iterable(self) - other

    def __xor__(self, other: Iterable[Any]) -> Any:
        return self._from_iterable(self) ^ other

    __rand__ = __and__
    __rxor__ = __xor__

    def __ror__(self, other: Iterable[Any]) -> Any:
        return self._from_iterable(other) | self

    def __rsub__(self, other: Iterable[Any]) -> Any:
        return self._from_iterable(other) - self


def in_order(elements: Iterable[Any]) -> Iterable[Any]:
    """Sorts a built-in set, whose order depends on the process. Returns any other iterable unchanged."""
    if not issubclass(type(elements), set | frozenset):
        return elements
    try:
        return sorted(elements, key=as_bytes)
    except TypeError:  # msgspec lacks their class, such as that of a path
        return sorted(elements, key=repr)


class TrackedSequence(Tracked, MutableSequence[Any]):
    """The base of the lists and deques whose changes can be undone. ``_builtin`` is the class of ``content``."""

    __slots__ = ("value_shape",)
    _builtin: ClassVar[Any]

    def __init__(self, journal: Journal, item: ValueShape) -> None:
        super().__init__(journal, self._builtin())
        self.value_shape = item

    def __getitem__(self, index: Any) -> Any:
        return self.content[index]

    def __setitem__(self, index: Any, value: Any) -> None:
        """Stores validated copies. Assigning a collection to its own index, as ``+=`` does, changes nothing."""
        if isinstance(index, slice):
            items = self.content.copy()
            items[index] = [self.value_shape.store(each, self._journal) for each in in_order(value)]
            self._replace(items)
        elif not isinstance(value, Tracked | TrackedSet) or self.content[index] is not value:
            value = self.value_shape.store(value, self._journal)
            self._record(self.content.__setitem__, index, self.content[index])
            if self._journal.notes is not None:
                self._journal.note(self, Mutation.SET, index, value, self.content[index])
            self.content[index] = value

    def __delitem__(self, index: Any) -> None:
        """Deletes an element or a slice, and records the change for an undo and for the effect."""
        if isinstance(index, slice):
            items = self.content.copy()
            del items[index]
            self._replace(items)
        else:
            value = self.content[index]
            self._record(self.content.insert, range(len(self.content))[index], value)
            if self._journal.notes is not None:
                self._journal.note(self, Mutation.DELETE, index, old=value)
            del self.content[index]

    def insert(self, index: int, value: Any) -> None:
        """Inserts a validated copy of a value, and records the change for an undo and for the effect."""
        value = self.value_shape.store(value, self._journal)
        index = slice(index, None).indices(len(self.content))[0]  # clamped, as by list.insert
        self._record(self.content.__delitem__, index)
        if self._journal.notes is not None:
            self._journal.note(self, Mutation.INSERT, index, value)
        self.content.insert(index, value)

    def apply_step(self, mutation: Mutation, index: int, value: Any) -> None:
        """Applies one step of an effect. ``value`` is already validated and copied."""
        content = self.content
        if mutation is Mutation.DELETE:
            del self[index]
        elif mutation is Mutation.ROTATE:
            self._record(content.rotate, -index)
            content.rotate(index)
        elif mutation is Mutation.INSERT:
            self._record(content.__delitem__, min(index, len(content)))  # logs of 0.3.0 insert past the end
            content.insert(index, value)
        else:
            self._record(content.__setitem__, index, content[index])
            content[index] = value

    def extend(self, values: Iterable[Any]) -> None:
        super().extend(in_order(values))

    def append(self, value: Any) -> None:
        self.insert(len(self.content), value)

    def __iter__(self) -> Iterator[Any]:
        yield from self.content

    def clear(self) -> None:
        self._replace(self._builtin())

    def reverse(self) -> None:
        self._replace(self._builtin(reversed(self.content)))

    def __add__(self, other: Iterable[Any]) -> Any:
        return self.plain() + self._builtin(in_order(other))

    def __radd__(self, other: Iterable[Any]) -> Any:
        return self._builtin(in_order(other)) + self.plain()

    def __mul__(self, times: int) -> Any:
        return self.plain() * times

    __rmul__ = __mul__

    def __lt__(self, other: Iterable[Any]) -> bool:
        return bool(self.plain() < self._builtin(other))


class TrackedList(TrackedSequence):
    __slots__ = ()
    _builtin = list

    def sort(self, *, key: Callable[[Any], Any] | None = None, reverse: bool = False) -> None:
        self._replace(sorted(self.content, key=key, reverse=reverse))


class TrackedDeque(TrackedSequence):
    __slots__ = ()
    _builtin = deque

    def appendleft(self, value: Any) -> None:
        self.insert(0, value)

    def extendleft(self, values: Iterable[Any]) -> None:
        for value in in_order(values):
            self.appendleft(value)

    def popleft(self) -> Any:
        return self.pop(0)

    def rotate(self, steps: int = 1) -> None:
        items = self.plain()
        items.rotate(steps)
        self._replace(items)
