"""The collections of the state, which pass for the built-in ones.

``isinstance`` accepts them, but they are not subclasses: C code such as ``heapq`` would change a subclass of ``list``
without the journal. Their base classes keep the behaviour that older logs need.
"""

import operator
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Set
from contextlib import suppress
from copy import copy, deepcopy
from types import FunctionType
from typing import Any, ClassVar

from paxos_rsm.objects.codec.in_place import IN_PLACE, as_in_place
from paxos_rsm.objects.state.containers import (
    GONE,
    MISSING,
    Items,
    Keys,
    TrackedDeque,
    TrackedDict,
    TrackedList,
    TrackedSequence,
    TrackedSet,
    Values,
    ValueShape,
    in_order,
)
from paxos_rsm.objects.state.journal import READ_ONLY, Journal, Mutation
from paxos_rsm.objects.state.safe_messages import safe_to_log


class Lookalike:
    """Makes a tracked collection claim to be the built-in class ``PLAIN``."""

    __slots__ = ()
    PLAIN: ClassVar[Any]
    """The class of Python."""

    def __new__(cls, *arguments: Any, **named: Any) -> Any:
        """Creates a tracked collection if the first argument is a Journal, and otherwise a built-in one."""
        if arguments and type(arguments[0]) is Journal:
            return object.__new__(cls)
        return cls.PLAIN(*arguments, **named)  # `type(items)(...)`, as in dataclasses.asdict

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return self.PLAIN

    def __repr__(self: Any) -> str:
        return repr(self.copy())

    def __eq__(self: Any, other: object) -> bool:
        return bool(self.copy() == (other.copy() if isinstance(other, Lookalike) else other))  # type: ignore[attr-defined]

    def __reduce__(self: Any) -> tuple[Any, ...]:
        """Makes ``pickle`` and ``copy`` produce a built-in collection that is detached from the state."""
        return copy, (self.copy(),)

    __hash__ = None  # type: ignore[assignment]


def _on_plain(compare: Callable[[Any, Any], Any]) -> Any:
    """Returns a comparison method that first converts tracked sequences to built-in ones."""
    return lambda *operands: compare(
        *(each.plain() if isinstance(each, TrackedSequence) else each for each in operands)
    )


def _refill(content: Any, items: Iterable[Any]) -> None:
    content.clear()
    content.extend(items)


def _refuses_left(other: Any, kinds: Any, journal: Journal) -> bool:
    """Whether a reflected operator must not compute a result, because ``other`` may expect to change in place.

    Python calls ``__radd__`` for both ``own + stored`` and ``own += stored``. After the second, a result would replace
    ``own``, and other references to it would miss the change. ``kinds`` are the built-in classes that this affects.
    """
    if not issubclass(type(other), kinds) or type(other) in IN_PLACE.values():
        return False
    if journal.has_exact_operators:
        return True
    if not journal.is_locked:
        journal.has_unclear_operator = True
    return False


class _LikeSequence(Lookalike, TrackedSequence):
    __slots__ = ()

    __lt__, __le__ = _on_plain(operator.lt), _on_plain(operator.le)
    __gt__, __ge__ = _on_plain(operator.gt), _on_plain(operator.ge)

    def __iter__(self) -> Any:
        return iter(self.content)

    def __reversed__(self) -> Any:
        return reversed(self.content)

    def _replace(self, content: Any) -> None:
        self._record(_refill, self.content, self.content.copy())
        self._journal.note(self, Mutation.REPLACE)
        _refill(self.content, content)  # in place, so that running loops see it

    def __contains__(self, value: object) -> bool:
        return value in self.content

    def index(self, *arguments: Any) -> Any:
        return self.content.index(*arguments)

    def __add__(self, other: Any) -> Any:
        return self._as_operand(super().__add__(other))

    def __radd__(self, other: Any) -> Any:
        """Declines a built-in list or deque. Python then extends it for ``+=``, and raises TypeError for ``list +``."""
        if _refuses_left(other, list | deque, self._journal):
            return NotImplemented
        return self._as_operand(self._after(other))

    def _after(self, other: Any) -> Any:
        """Returns ``other + self``."""
        return super().__radd__(other)

    def _as_operand(self, total: Any) -> Any:
        """Returns a sum to which another stored sequence can be added, as in ``self.a + self.b + self.c``."""
        return as_in_place(total) if self._journal.has_exact_operators else total

    def __imul__(self, times: int) -> Any:
        """Repeats the elements in place. It uses ``clear`` and ``extend``, so that the journal sees the change."""
        if operator.index(times) < 1:
            self.clear()
        self.extend(list(self) * (times - 1))
        return self


class LikeList(_LikeSequence, TrackedList):
    __slots__ = ()
    PLAIN = list


class LikeDeque(_LikeSequence, TrackedDeque):
    __slots__ = ()
    PLAIN = deque

    @property
    def maxlen(self) -> Any:
        return self.content.maxlen

    def append(self, value: Any) -> None:
        self._push(value, self.content.append, self.content.pop, 0)

    def appendleft(self, value: Any) -> None:
        self._push(value, self.content.appendleft, self.content.popleft, -1)

    def _push(self, value: Any, push: Callable[[Any], None], undo: Callable[[], Any], other_end: int) -> None:
        """Adds a value with ``push``, which ``undo`` reverses. A full deque drops the element at ``other_end``."""
        value = self.value_shape.store(value, self._journal)
        if self.maxlen == 0:
            return
        if len(self) == self.maxlen:
            del self[other_end]
        self._record(undo)
        if self._journal.notes is not None:
            self._journal.note(self, Mutation.INSERT, 0 if other_end else len(self), value)
        push(value)

    def insert(self, index: int, value: Any) -> None:
        if len(self) == self.maxlen:
            raise IndexError("deque already at its maximum size")
        super().insert(index, value)

    def extendleft(self, values: Iterable[Any]) -> None:
        super().extendleft(list(values) if values is self else values)

    def rotate(self, steps: int = 1) -> None:
        self._record(self.content.rotate, -operator.index(steps))
        self.content.rotate(steps)
        self._journal.note(self, Mutation.ROTATE, steps)

    def _after(self, other: Any) -> Any:
        return other + self.plain() if isinstance(other, deque) else super()._after(other)


class LikeSet(Lookalike, TrackedSet):
    __slots__ = ("origin",)
    PLAIN = set
    __repr__, __eq__, __reduce__ = TrackedSet.__repr__, TrackedSet.__eq__, TrackedSet.__reduce__

    def __init__(self, journal: Journal, element: ValueShape) -> None:
        super().__init__(journal, element)
        self.origin = journal
        """The journal of the object that has this set, or from whose state this set was computed."""

    def _from_iterable(self, elements: Iterable[Any]) -> Any:  # type: ignore[override]
        return _computed_set(elements, self.origin)

    def __contains__(self, element: object) -> bool:
        """Tests membership. Like the built-in set, it looks up a set as the equal frozenset."""
        return (frozenset(element) if isinstance(element, set) else element) in self.elements

    def discard(self, element: Any) -> None:
        super().discard(frozenset(element) if isinstance(element, set) else element)


def _computed_set(elements: Iterable[Any], origin: Journal) -> Any:
    """Returns the result of a set operation. Its operators follow the rules of the journal ``origin``."""
    result: Any = LikeSet.from_iterable(elements)
    result.origin = origin
    return result


class _LikeView:
    __slots__ = ()
    NAME: ClassVar[str]

    def __repr__(self: Any) -> str:
        return f"{self.NAME}({list(self)})"


class _LikeSetView(_LikeView):
    """A view with set operators. As with Python's views, ``own |= view`` creates a new set."""

    __slots__ = ()

    def _from_iterable(self: Any, elements: Iterable[Any]) -> Any:
        return _computed_set(elements, self._mapping.journal)


class _LikeKeys(_LikeSetView, Keys):
    __slots__ = ()
    NAME = "dict_keys"


class _LikeValues(_LikeView, Values):
    __slots__ = ()
    NAME = "dict_values"


class _LikeItems(_LikeSetView, Items):
    __slots__ = ()
    NAME = "dict_items"

    def __contains__(self, item: Any) -> bool:  # without adding the key to a defaultdict
        is_pair = isinstance(item, tuple) and len(item) == 2
        return is_pair and item[0] in self._mapping and super().__contains__(item)


class LikeDict(Lookalike, TrackedDict):
    __slots__ = ()
    PLAIN: ClassVar[Any] = dict

    def copy(self) -> Any:
        return self.PLAIN(self.settled_content())

    @classmethod
    def fromkeys(cls, keys: Iterable[Any], value: Any = None) -> Any:
        return cls.PLAIN.fromkeys(keys, value)

    def keys(self) -> Any:
        return _LikeKeys(self)

    def values(self) -> Any:
        return _LikeValues(self)

    def items(self) -> Any:
        return _LikeItems(self)

    def __or__(self, other: Any) -> Any:
        return self.copy() | (other.copy() if isinstance(other, LikeDict) else dict(other))

    def __ror__(self, other: Any) -> Any:
        return (other if isinstance(other, dict) else dict(other)) | self.copy()


class LikeOrderedDict(LikeDict):
    __slots__ = ()
    PLAIN = OrderedDict

    def popitem(self, last: bool = True) -> tuple[Any, Any]:
        if last or not self:
            return super().popitem()
        key = next(iter(self))
        return key, self.pop(key)

    def move_to_end(self, key: Any, last: bool = True) -> None:
        """Moves a key to either end without copying its value. Moving it to the front rebuilds the whole dict."""
        value = TrackedDict.__getitem__(self, key := self.stored_key(key))
        if last:
            del self[key]
            self._add(key, value, GONE)
        else:
            stored_key = next(each for each in self if each == key)  # may be 1 where `key` is 1.0
            content = {stored_key: value} | self.settled_content()
            self.clear()
            self.content = content


class _WithMissing(LikeDict):
    """A dict that calls ``__missing__`` for an absent key, as defaultdict and Counter do."""

    __slots__ = ()

    def __getitem__(self: Any, key: Any) -> Any:
        value = self.get(key, GONE)
        return self.__missing__(key) if value is GONE else value

    def pop(self, key: Any, *default: Any) -> Any:
        """Removes a key and returns its value. An absent key gives ``default`` or KeyError, not ``__missing__``."""
        return super().pop(key) if key in self else {}.pop(key, *default)


class LikeDefaultDict(_WithMissing):
    """A defaultdict in the state. Snapshots cannot contain its factory, so ``DictShape`` supplies ``default``."""

    __slots__ = ("default", "record_class")
    PLAIN = defaultdict
    default: Callable[[Journal], Any] | None
    """Returns a new default value as the state keeps it."""
    record_class: type | None
    """The factory, if it is the class of the values. Their fields may then differ each time."""

    @property
    def default_factory(self) -> Callable[[], Any] | None:
        """A factory that returns defaults detached from the state, or None if this dict has no default."""
        if (default := self.default) is None:
            return None
        return self.record_class or (lambda: deepcopy(default(Journal())))

    def copy(self) -> Any:
        return defaultdict(self.default_factory, self.settled_content())

    def __missing__(self, key: Any) -> Any:
        """Returns a new default for an absent key. A command also stores it, but a query cannot change the state.

        Raises KeyError if this dict has no default, for example because its factory was not constant.
        """
        if self.default is None:
            remedy = "a defaultdict in the state needs a constant default; use setdefault"
            raise safe_to_log(KeyError(key), remedy)
        value = self.default(self._journal)
        if self._journal.changes is not READ_ONLY:  # a query only reads the default
            self._add(key, value, self.content.get(key, MISSING))
        return value


class LikeCounter(_WithMissing):
    __slots__ = ()
    PLAIN = Counter

    def update(self, counts: Any = None, /, **named: int) -> None:
        for key, count in Counter(in_order(counts), **named).items():
            self[key] += count

    def subtract(self, counts: Any = None, /, **named: int) -> None:
        for key, count in Counter(in_order(counts), **named).items():
            self[key] -= count

    def __delitem__(self, key: Any) -> None:
        with suppress(KeyError):
            super().__delitem__(key)

    def __ror__(self, other: Any) -> Any:
        return other | self.copy()


# The other methods of Counter, such as `most_common` and the operators, work on any mapping.
_OWN = {*vars(LikeCounter), *vars(Lookalike), "__init__", "__ne__", "copy"}
for _name, _method in vars(Counter).items():
    if isinstance(_method, FunctionType) and _name not in _OWN:
        setattr(LikeCounter, _name, _method)


def _with_stored_keys(other: Any, stored_key: Callable[[Any], Any]) -> Any:
    """Returns the operand ``other`` of a set or Counter operation, with each key mapped through ``stored_key``.

    For example, the text of a UUID then matches the stored UUID, as it does in a lookup.
    """
    if not isinstance(other, Collection):
        return map(stored_key, other) if isinstance(other, Iterator) else other
    if all(stored_key(each) is each for each in other):
        return other
    if not isinstance(other, Counter):
        keys = map(stored_key, in_order(other))
        return LikeSet.from_iterable(keys) if isinstance(other, Set) else keys
    counts: Counter[Any] = Counter()
    for key, count in other.items():
        counts[stored_key(key)] += count
    return counts


def _convert_operands(cls: type, stored_key_of: Callable[[Any], Any], *names: str) -> None:
    """Wraps the operators of ``cls``, and its methods ``names``, so that they convert their operands' keys.

    Then ``a & b`` agrees with ``key in a``. ``stored_key_of(instance)`` returns the function that converts a key.
    """

    def converting(method: Any) -> Any:
        return lambda self, *others: method(
            self, *[_with_stored_keys(each, stored_key_of(self)) for each in others]
        )

    for name in (*names, "__or__", "__and__", "__sub__", "__le__", "__eq__"):
        setattr(cls, name, converting(getattr(cls, name)))


_OF_SETS = "__ror__", "__rand__", "__rsub__", "__xor__", "__rxor__"
_NAMED = "union", "difference", "intersection", "symmetric_difference"
_convert_operands(LikeSet, operator.attrgetter("elements.stored_key"), *_OF_SETS, *_NAMED)
_convert_operands(_LikeKeys, operator.attrgetter("_mapping.stored_key"), *_OF_SETS)
_convert_operands(LikeCounter, operator.attrgetter("stored_key"), "__add__", "__iand__")


def _refuse_plain_sets(name: str, sign: str, new: str, in_place: str) -> None:
    """Makes the reflected operator ``name`` of LikeSet raise TypeError for a built-in set, and name its methods.

    Declining would not help, because the in-place operators of a built-in set only accept other built-in sets.
    """
    reflected = getattr(LikeSet, name)

    def operate(self: LikeSet, other: Any) -> Any:
        if _refuses_left(other, set, self.origin):
            problem = f"`own {sign} stored` and `own {sign}= stored` do not work with a set of the state on the right"
            remedy = f"write own.{new}(stored), own.{in_place}(stored), or set(stored)"
            raise safe_to_log(TypeError(f"{problem}; {remedy}"))
        return reflected(self, other)

    setattr(LikeSet, name, operate)


_refuse_plain_sets("__ror__", "|", "union", "update")
_refuse_plain_sets("__rand__", "&", "intersection", "intersection_update")
_refuse_plain_sets("__rsub__", "-", "difference", "difference_update")
_refuse_plain_sets("__rxor__", "^", "symmetric_difference", "symmetric_difference_update")


def hint_about_lookalikes(error: BaseException) -> str:
    """Returns a remedy if C code has refused a collection of the state. Only the error's text shows that."""
    classes = [Lookalike] if isinstance(error, TypeError) else []
    for cls in classes:
        classes += cls.__subclasses__()
        if hasattr(cls, "PLAIN") and cls.__name__ in str(error):
            name = cls.PLAIN.__name__
            if str(error).startswith("can only concatenate"):
                return f"a {name} of the state cannot follow `own +`; write [*own, *stored], or own + list(stored)"
            return f"a {name} of the state is not a real {name}; call its own method, or pass a copy.deepcopy of it"
    return ""
