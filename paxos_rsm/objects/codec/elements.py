"""The nodes of collections. A collection keeps its class, its ``maxlen`` and the result of its default factory."""

import json
from collections import Counter, OrderedDict, abc, defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import is_dataclass
from functools import partial
from types import FunctionType
from typing import Any

import msgspec
from msgspec.structs import replace

from paxos_rsm.objects.codec.in_place import IN_PLACE, new_collection, with_in_place
from paxos_rsm.objects.codec.instances import fields_of
from paxos_rsm.objects.codec.json_places import Hidden, JsonPlace, WrongJson, json_in
from paxos_rsm.objects.codec.node import PACK, UNPACK, TypeNode, Writing, WrongValue, are_all, tag_of
from paxos_rsm.objects.codec.records import RecordNode
from paxos_rsm.objects.codec.unions import AnyNode, UnionNode

ELEMENT_CLASSES: Mapping[Any, tuple[type, ...]] = {
    **{cls: (cls,) for cls in (list, tuple, set, frozenset, deque)},
    **dict.fromkeys([abc.Sequence, abc.MutableSequence], (list, tuple, deque)),
    **dict.fromkeys([abc.Set, abc.MutableSet], (set, frozenset)),
    **dict.fromkeys([abc.Collection, abc.Iterable], (list, tuple, set, frozenset, deque)),
}
"""For each declared class, the classes that survive encoding. Any other collection is converted to the first one."""
DICT_CLASSES: Mapping[str, Any] = {cls.__name__: cls for cls in (defaultdict, Counter, OrderedDict, dict)}
FACTORIES_MAX = 8
"""Maximum levels of defaultdicts in the default of a defaultdict."""
ANY_ELEMENT = "[...]"
"""Stands for an element in the path of an error. The real key is not shown, because it may be user data."""


def _dump_all(node: TypeNode, values: Iterable[Any], writing: Writing) -> list[Any]:
    try:
        return node.dump_all(list(values), writing)
    except WrongValue as error:
        raise error.inside(ANY_ELEMENT) from None


def _load_all(node: TypeNode, contents: Iterable[Any]) -> list[Any]:
    try:
        return node.load_all(list(contents))
    except WrongValue as error:
        raise error.inside(ANY_ELEMENT) from None


def _check_distinct(node: TypeNode, keys: Iterable[Any], contents: list[Any], writing: Writing) -> None:
    """Raises WrongValue if two different ``keys`` would be equal once they are converted to the declared type.

    For example, a UUID and its text would silently become one entry. ``contents`` holds the dumped keys. The check
    applies only to values that a command stores.
    """
    may_merge = writing.keeps_meaning and not writing.is_call and contents != list(keys)
    if may_merge and len(set(node.load_all(UNPACK(PACK(contents))))) < len(contents):
        raise WrongValue(f"two keys would become one; convert each key to `{node.text()}` before you use it")


def _has_elements(value: Any) -> bool:
    return isinstance(value, Collection) and not isinstance(value, str | bytes | bytearray | Mapping)


class ElementsNode(TypeNode):
    """Any number of elements of one type. The content is an array, in a map if it needs a class or a ``maxlen``."""

    kind = "elements"

    def __init__(self, cls: type, item: TypeNode) -> None:
        super().__init__(cls)
        self.parts, self.classes = {"item": item}, ELEMENT_CLASSES[cls]
        self.can_change = cls not in (tuple, frozenset)

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps the elements as a list, inside a map if the declared type does not imply the class or ``maxlen``.

        A set is sorted, so that equal sets have equal bytes.
        """
        if (cls := value.__class__) not in self.classes:
            if not _has_elements(value):
                raise self.unexpected(value)
            writing.check_behaviour(value)
            cls = next((each for each in self.classes if isinstance(value, each)), self.classes[0])
        if writing.seen is not None and not isinstance(value, tuple | frozenset):
            writing.claim(value)
        items = _dump_all(self.parts["item"], value, writing)
        if cls is set or cls is frozenset:
            if isinstance(value, abc.Set):
                _check_distinct(self.parts["item"], value, items, writing)
            items.sort(key=PACK)
        maxlen = getattr(value, "maxlen", None) if cls is deque else None
        is_implied = cls is self.classes[0] and maxlen is None
        return items if is_implied else {"class": cls.__name__, "maxlen": maxlen, "items": items}

    def load(self, content: Any) -> Any:
        """Builds a collection from a list, from a map that adds its class and ``maxlen``, or from tagged content."""
        if type(content) is list:
            return new_collection(self.classes[0], _load_all(self.parts["item"], content))
        match content:
            case {"class": name, "maxlen": int() | None as maxlen, "items": list(items)}:
                return self._made(name, maxlen, _load_all(self.parts["item"], items))
        return self._load_tagged(content)

    def _made(self, name: str | None, maxlen: int | None, items: list[Any]) -> Any:
        """Builds a collection of the class called ``name``, or of the default class if the type does not allow that."""
        cls = next((each for each in self.classes if each.__name__ == name), self.classes[0])
        if cls is deque and maxlen is not None and maxlen < len(items):
            raise WrongValue(f"there are more elements than the maxlen of {maxlen}")
        return new_collection(deque, items, maxlen) if cls is deque else new_collection(cls, items)

    def parts_of(self, value: Any) -> Iterator[tuple[str, TypeNode, Any]]:
        return ((f"[{at}]", self.parts["item"], each) for at, each in enumerate(value))

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        """Returns a JSON array. A dump records the class and ``maxlen`` separately, unless they are implied."""
        item, maxlen = self.parts["item"], getattr(value, "maxlen", None)
        if value.__class__ in self.classes[1:]:
            place.hide(kind=value.__class__.__name__)
        if (maxlen, getattr(place.like, "maxlen", None)) != (None, None):
            place.hide(maxlen=maxlen)
        if type(value) in (set, frozenset):  # the sets of the state have an order
            value = sorted(value, key=lambda each: json.dumps(item.to_json(each, JsonPlace())))
            with suppress(TypeError, ArithmeticError):  # prefer the natural order if there is one
                value = sorted(value)
        return [item.to_json(each, place.at(f"[{at}]")) for at, each in enumerate(value)]

    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        """Builds a collection from a JSON array, with the class and ``maxlen`` that a dump records or implies.

        A set for the state is returned as the keys of a dict, because a built-in set would lose the order.
        """
        is_tracked = place.is_tracked and not self.is_whole and self.cls in (list, deque, set)
        items = [
            self.parts["item"].from_json(each, place.at(f"[{at}]", is_tracked=is_tracked))
            for at, each in enumerate(msgspec.convert(content, list))
        ]
        hidden = place.hidden() or Hidden(maxlen=getattr(place.like, "maxlen", None))
        if is_tracked and self.cls is set:
            return dict.fromkeys(items).keys()
        return self._made(hidden.kind, hidden.maxlen, items)


class TupleNode(TypeNode):
    """A tuple with a type for each position."""

    kind = "tuple"

    def __init__(self, items: Sequence[TypeNode]) -> None:
        super().__init__(tuple)
        self.parts = {f"[{at}]": each for at, each in enumerate(items)}

    def parts_of(self, value: Any) -> Iterator[tuple[str, TypeNode, Any]]:
        """Returns ``(path step, node, element)`` for each position. Raises WrongValue if the length is wrong."""
        if len(value) != len(self.parts):
            raise WrongValue(f"expected {len(self.parts)} elements, got {len(value)}")
        return zip(self.parts, self.parts.values(), value)  # noqa: B905  # the keyword is slow

    def dump(self, value: Any, writing: Writing) -> Any:
        if type(value) is not tuple and not _has_elements(value):
            raise self.unexpected(value)
        return [node.dump(each, writing) for _, node, each in self.parts_of(value)]

    def load(self, content: Any) -> Any:
        if type(content) is not list:
            return self._load_tagged(content)
        return tuple([node.load(each) for _, node, each in self.parts_of(content)])

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        return [node.to_json(each, place.at(step)) for step, node, each in self.parts_of(value)]

    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        parts = self.parts_of(msgspec.convert(content, list))
        return tuple(node.from_json(each, place.at(step)) for step, node, each in parts)


class DictNode(TypeNode):
    """A dict. Its *entries* are a map if all keys are dumped as strings or integers, and else an array of pairs.

    The content of a subclass is ``[class, defaults, entries]``, with one default if it has a factory.
    """

    kind, can_change = "dict", True

    def __init__(self, cls: type, key: TypeNode, value: TypeNode) -> None:
        super().__init__(cls)
        self.parts = {"key": key, "value": value}
        self.classes = (DICT_CLASSES.get(self.name, dict),)

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps a mapping as its entries, with its class and default unless a plain dict is implied.

        A call may pass a dataclass in place of a dict. A plain dict whose entries need no conversion is only copied.
        """
        if value.__class__ is not dict and not isinstance(value, Mapping):
            if not (writing.is_call and is_dataclass(value)):
                raise self.unexpected(value)
            value = {name: getattr(value, name) for name in fields_of(value)}
        writing.claim(value)
        key, item = self.parts.values()
        kind = "dict"
        if value.__class__ is not dict:
            writing.check_behaviour(value)
            kind = _kind_of(value)
        defaults = (
            self._defaults(getattr(value, "default_factory", None), writing) if kind == "defaultdict" else []
        )
        entries: Any = value.copy() if isinstance(value, dict) else value  # a dict of the state is slower
        is_map = key.dumps_as_is in (str, int) and are_all(entries, key.dumps_as_is)
        if (
            kind != "dict"
            or type(entries) is not dict
            or not is_map
            or not are_all(entries.values(), item.dumps_as_is)
        ):
            keys = _dump_all(key, entries, writing)
            _check_distinct(key, entries, keys, writing)
            pairs: Any = zip(keys, _dump_all(item, entries.values(), writing), strict=True)
            if writing.skips_defaults:
                entries = [pair for pair in pairs if pair[1] not in defaults]
            else:
                entries = dict(pairs) if is_map or {str, int}.issuperset(map(type, keys)) else list(pairs)
        is_implied = kind == "dict" and (writing.is_call or self.classes[0] is dict)
        return entries if is_implied else [kind, defaults, entries]

    def _defaults(self, factory: Any, writing: Writing) -> list[Any]:
        """Returns the dumped default of a defaultdict as a one-element list, or an empty list if there is none.

        A factory cannot be encoded, so its result stands for it. That works only if two calls give the same result. Any
        other factory is dropped from arguments and results, and raises WrongValue in the state.
        """
        if factory is None or (writing.is_call and not isinstance(factory, type | partial | FunctionType)):
            return []
        inner = replace(writing, seen=None, factories=writing.factories + 1)
        if inner.factories <= FACTORIES_MAX:
            try:
                default = factory()
                first = self.parts["value"].dump(default, inner)
                second = self.parts["value"].dump(factory(), inner)
                is_constant = PACK(first) == PACK(second)
            except TypeError:
                is_constant = False
            if is_constant:
                writing.check_behaviour(default)
                return [first]
        if writing.is_call and not writing.factories:
            return []
        raise WrongValue("a defaultdict in the state needs a constant default of the declared type")

    def load(self, content: Any) -> Any:
        """Builds a dict of the class that the content names, or else of the declared class.

        A defaultdict gets a factory that recreates its dumped default: a class such as ``list`` if that default is
        empty, and otherwise a function that returns a new copy.
        """
        match content:
            case ["defaultdict", [default], entries]:
                first = self.parts["value"].load(default)
                is_class = type(first) in (list, set, dict, int, str) and not first
                factory = type(first) if is_class else partial(deepcopy, first)
                if type(first) in IN_PLACE.values():
                    factory = partial(with_in_place, self.parts["value"].load, default)
                return defaultdict(factory, self._load_entries(entries))
            case [str(kind), [], entries] if kind in DICT_CLASSES:
                return _as_class(DICT_CLASSES[kind], self._load_entries(entries))
        if tag_of(content) is not None:
            return self._load_tagged(content)
        return _as_class(self.classes[0], self._load_entries(content))

    def _load_entries(self, entries: Any) -> dict[Any, Any]:
        """Builds a plain dict from a map or an array of pairs. Raises WrongValue for other content."""
        key, item = self.parts.values()
        if type(entries) is dict:
            if are_all(entries, key.loads_as_is) and are_all(entries.values(), item.loads_as_is):
                return entries.copy()
            return dict(zip(_load_all(key, entries), _load_all(item, entries.values()), strict=True))
        if type(entries) is not list or not all(type(each) is list and len(each) == 2 for each in entries):
            raise self.unexpected(entries)
        return {key.load(at): item.load(each) for at, each in entries}

    def parts_of(self, value: Any) -> Iterator[tuple[str, TypeNode, Any]]:
        """Yields ``(path step, node, child)`` for each key and each value. The step never shows the key."""
        for pair in value.items():
            yield from zip([ANY_ELEMENT] * 2, self.parts.values(), pair, strict=True)

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        """Returns a JSON object, with each key as text.

        A dump separately records what JSON cannot show: the dict's class unless it is implied, its default, and whether
        keys of type ``Any`` include other values than strings.
        """
        key, item = self.parts.values()
        kind, default = _kind_of(value), None
        is_implied = kind == self.classes[0].__name__ != "defaultdict" and _kind_of(place.like) in (
            "dict",
            kind,
        )
        if place.dump and not is_implied:
            place.hide(kind=kind)
            if (factory := getattr(value, "default_factory", None)) is item.cls and isinstance(
                item, RecordNode
            ):
                place.hide(is_class_factory=True)
            elif factory:
                place.hide(default=item.to_json(default := factory(), place.at("()")))
        if place.dump and isinstance(key, AnyNode) and not are_all(value, str):
            key = key.keys
            place.hide(has_any_keys=True)
        result = {}
        for at, each in value.items():
            step = _entry_step(text := _key_text(key, at))
            if place.dump and key.parts:
                key.to_json(at, place.at(f"{step} (key)"))  # for its hidden properties
            result[text] = item.to_json(each, place.at(step, default))
        return result

    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        """Builds a dict from a JSON object.

        JSON shows neither the dict's class nor its default factory. They come from the dump's hidden properties, or
        else from the attribute's initial value, or else from the declared type.
        """
        key, item = self.parts.values()
        if type(content) is list and place.dump is None:  # pairs
            return dict(ElementsNode(list, TupleNode([key, item])).from_json(content, place))
        hidden, like, default = place.hidden() or Hidden(), None if place.hidden() else place.like, None
        key = key.keys if hidden.has_any_keys and isinstance(key, AnyNode) else key
        result = DICT_CLASSES.get(
            hidden.kind or (self.name if _kind_of(like) == "dict" else _kind_of(like)), dict
        )()
        if hidden.is_class_factory:
            result.default_factory = item.cls
        elif hidden.default is not msgspec.UNSET:
            result.default_factory = partial(
                deepcopy, default := item.from_json(hidden.default, place.at("()"))
            )
        elif factory := getattr(like, "default_factory", None):
            result.default_factory = partial(deepcopy, default := factory())
        elif self.cls is defaultdict and not hidden.kind and not isinstance(item, UnionNode):
            result.default_factory = item.classes[0]
        is_tracked = place.is_tracked and not self.is_whole and self.name in DICT_CLASSES
        for text, each in msgspec.convert(content, dict).items():
            entry = place.at(_entry_step(text), default, is_tracked=is_tracked)
            if (at := _key_in(key, text, entry.at(" (key)" if place.dump else ""))) in result:
                raise WrongJson(f"{entry.path}: the key occurs twice")
            result[at] = item.from_json(each, entry)
        return result


def _kind_of(value: Any) -> str:
    """Returns the name of the value's class among DICT_CLASSES, or "dict" for any other value."""
    return next((name for name, each in DICT_CLASSES.items() if isinstance(value, each)), "dict")


def _as_class(cls: Any, items: dict[Any, Any]) -> Any:
    return items if cls is dict else defaultdict(None, items) if cls is defaultdict else cls(items)


def _key_text(node: TypeNode, key: Any) -> str:
    """Returns a dict key as a JSON key: a string as it is, unless that is ambiguous, and other values as JSON text."""
    content = node.to_json(key, JsonPlace())
    if isinstance(content, str):
        if type(node) is not UnionNode:
            return content
        try:
            json_in(content)  # then it needs quotes, or "1" would be read as 1
        except ValueError:
            return content
    return json.dumps(content, ensure_ascii=False)


def _key_in(node: TypeNode, text: str, place: JsonPlace) -> Any:
    """Reverses :func:`_key_text`."""
    if type(node) is not UnionNode:
        with suppress(WrongJson):
            return node.from_json(text, place)
    return node.from_text(text, place)


def _entry_step(key: str) -> str:
    """Returns the part of a JSON path that selects ``key``: ``.name`` or ``["other text"]``."""
    return f".{key}" if key.isidentifier() else f"[{json.dumps(key, ensure_ascii=False)}]"
