"""The nodes that choose among several types: unions and ``Any``.

The content is ``{tag: content}``, unless it shows its member without a tag. A caller may declare fewer or more members
than the server. So every node accepts its own tag, and a union accepts content without one if only one member fits.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, MutableSequence, Set
from contextlib import suppress
from decimal import Decimal
from functools import cached_property
from types import NoneType
from typing import Any

import msgspec
from msgspec.structs import replace

from paxos_rsm.objects.codec.instances import is_record
from paxos_rsm.objects.codec.json_places import DumpNotes, JsonPlace, WrongJson
from paxos_rsm.objects.codec.node import (
    PACK,
    TEXT_LEVELS,
    TRUSTED,
    UNPACK,
    Narrowing,
    NodeForm,
    NotAgreed,
    OtherType,
    TypeNode,
    Writing,
    WrongValue,
    tag_of,
)
from paxos_rsm.objects.codec.records import CLASS_NAME, RecordNode
from paxos_rsm.objects.codec.scalars import NATIVE, LiteralNode


class UnionNode(TypeNode):
    """A union. An alias that contains itself is a union, too, which gets its only member after it was created."""

    kind = "union"

    def __init__(self, declared: Iterable[TypeNode] = ()) -> None:
        """``declared`` has the members as they are annotated, which may include other unions.

        The other attributes matter while a deployment widens a type. If the log has ``int`` and this class declares
        ``int | str``, narrowing puts ``str`` in ``withheld``. It also clears ``is_logged``, because the logged type is
        not a union.
        """
        super().__init__(object)
        self.declared = list(declared)
        self.withheld: list[TypeNode] = []
        """The members that some servers lack. They are not among :attr:`parts`."""
        self.is_logged = True
        """False if the log has only one of its members in its place."""

    def flattened(self) -> Iterator[TypeNode]:
        """Yields the declared members, replacing each nested union by its members. ``Any`` stays one member."""
        for each in self.declared:
            yield from each.flattened() if type(each) is UnionNode else [each]

    @cached_property
    def _members(self) -> list[TypeNode]:
        """The members without nested unions. All literals of one class are one member."""
        members: dict[Any, TypeNode] = {}
        for each in self.flattened():
            if isinstance(each, AnyNode):
                return [each]
            key = each.cls if each.scalars else each
            if isinstance(earlier := members.setdefault(key, each), LiteralNode) and earlier is not each:
                members[key] = each
                if isinstance(each, LiteralNode):
                    members[key] = LiteralNode(
                        each.parts[""], [*(earlier.values or ()), *(each.values or ())]
                    )
        return list(members.values())

    @cached_property
    def parts(self) -> Mapping[str, TypeNode]:  # type: ignore[override]
        """The members by their tags."""
        counts = Counter(each.name for each in self._members)
        return {each.name if counts[each.name] == 1 else each.text(): each for each in self._members}

    @cached_property
    def _sole(self) -> TypeNode | None:
        """The ``X`` of ``X | None``, whose content needs no tag. None if the union has several such members."""
        others = [each for each in self.parts.values() if each.cls is not NoneType]
        return others[0] if len(others) == 1 else None

    @cached_property
    def _untagged(self) -> dict[type, TypeNode]:
        """Maps a class of encoded scalars to the only member that produces it. These members need no tag."""
        members = [each for each in self.parts.values() if each.scalars]
        counts = Counter(cls for each in members for cls in each.scalars)
        unique = [each for each in members if all(counts[cls] == 1 for cls in each.scalars)]
        return {cls: each for each in unique for cls in each.scalars}

    @cached_property
    def _tags(self) -> dict[TypeNode, bytes]:
        return {each: tag.encode() for tag, each in self.parts.items()}

    @cached_property
    def _by_class(self) -> dict[type, list[TypeNode]]:
        """The members for each class, in an order that does not depend on the declaration."""
        members = [*(self.parts[tag] for tag in sorted(self.parts)), *self.withheld]
        classes = {cls for each in members for cls in each.classes}
        return {cls: [each for each in members if cls in each.classes] for cls in classes}

    def _candidates(self, value: Any) -> list[TypeNode]:
        """Returns the members that declare the value's class, or else its nearest base class. An int may be a float."""
        for cls in value.__class__.__mro__:
            if cls in self._by_class:
                return self._by_class[cls]
        return self._by_class.get(float, []) if isinstance(value, int) else []

    def _chosen(self, value: Any, writing: Writing) -> tuple[TypeNode, Any]:
        """Selects the member of the union that encodes ``value``. Returns that member and the dumped value.

        If the value's class does not decide, it tries each candidate and prefers the one that preserves the value best.
        Raises WrongValue if none fits.
        """
        candidates = self._by_class.get(value.__class__) or self._candidates(value)
        if only := candidates[0] if len(candidates) == 1 else None if self.withheld else self._sole:
            return only, only.dump(value, writing)
        fitting, trial = [], replace(writing, seen=None, keeps_meaning=False)
        for each in candidates or [*self.parts.values(), *self.withheld]:
            with suppress(WrongValue):
                fitting.append((each, each.dump(value, trial)))
        if len(fitting) > 1:
            ranks = [_likeness(each, content, value) for each, content in fitting]
            fitting = [fitting[ranks.index(max(ranks))]] if candidates or max(ranks)[0] else []
        if not fitting:
            raise self.unexpected(value)
        member, content = fitting[0]
        is_unrelated = not candidates and is_record(type(value)) and not issubclass(member.cls, type(value))
        if writing.keeps_meaning and is_unrelated and self._renames(member, type(value).__name__):
            raise self.unexpected(value)
        return member, content if writing == trial else member.dump(value, writing)

    def _renames(self, member: TypeNode, name: str) -> bool:
        """Whether using ``member`` for a record of the class ``name`` would be a guess among several record classes.

        For example, ``Cat | Dog`` must not turn a ``Fish`` into a ``Cat`` only because their fields match.
        """
        names = {each.name for each in self._members if isinstance(each, RecordNode)}
        return len(names) > 1 and member.name in names and member.name != name.partition("[")[0]

    def _member_for(self, value: Any) -> TypeNode:
        """Returns the member that encodes ``value``. It dumps the value only if its class does not decide."""
        candidates = self._candidates(value)
        return candidates[0] if len(candidates) == 1 else self._chosen(value, TRUSTED)[0]

    def check_agreed(self, value: Any) -> None:
        """Raises NotAgreed if a value needs a member that some servers lack."""
        with suppress(WrongValue):
            if (member := self._member_for(value)) in self.withheld:
                raise NotAgreed(f"not all servers allow {member.text()} besides {self.text()} yet")

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps a value with the member that fits it. Adds that member's tag unless the content identifies it."""
        if value is None and NoneType in self._untagged:
            return None
        if self.withheld:
            self.check_agreed(value)
        member, content = self._chosen(value, writing)
        # msgspec writes all other classes as strings, apart from a datetime, whose node has both classes.
        written = type(content) if isinstance(content, (*NATIVE, list, dict)) else str
        if member is self._sole or self._untagged.get(written) is member:
            return content
        return {self._tags[member]: content}

    def load(self, content: Any) -> Any:
        """Loads content with the member that its tag, or else its class, identifies.

        If the sender declares another type, neither may identify one. It then tries the plausible members.
        """
        if (tag := tag_of(content)) is None:
            member = self._untagged.get(type(content)) or self._sole
            return self._load_any(content, self.parts.values()) if member is None else member.load(content)
        name = tag.decode(errors="replace")
        if self._sole is not None:
            return self._sole.load(content)
        if name in self.parts:
            return self.parts[name].load(content[tag])
        if members := [each for each in self.parts.values() if name in (each.name, each.text())]:
            return self._load_any(content[tag], members)
        raise WrongValue(f"Expected `{self.text()}`, got `{name[:100]}`")

    def _load_any(self, content: Any, members: Iterable[TypeNode]) -> Any:
        """Loads content that does not identify its member, because the sender declares a different type.

        It tries the plausible ``members``. Raises WrongValue if none accepts the content, or if their results differ.
        """
        name = content.get(CLASS_NAME) if type(content) is dict else None
        values = []
        for each in [
            each for each in members if each.name == name or type(content) in each.scalars
        ] or members:
            with suppress(WrongValue):
                if not (type(name) is str and self._renames(each, name)):
                    values.append(each.load(content))
        if not values:
            raise self.unexpected(content)
        if any(each != values[0] for each in values[1:]):
            raise WrongValue(
                f"the value fits several types of `{self.text()}`; install the same class everywhere"
            )
        return values[0]

    def unexpected(self, value: Any) -> WrongValue:
        return WrongValue(f"Expected `{self.text()}`, got `{value.__class__.__name__}`")

    def text(self, levels: int = TEXT_LEVELS) -> str:
        texts = sorted(each.text(levels) for each in self._members if each not in self.withheld)
        return " | ".join(texts).replace("NoneType", "None")

    def problem(self) -> str:
        """Returns a message if two different classes in the union would get the same tag, or else an empty string."""
        classes = {each.text(): each.cls for each in self._members}
        is_complete = all(classes[each.text()] is each.cls for each in self._members)
        return "" if is_complete else "two types of a union have the same name; rename one"

    def parts_of(self, value: Any) -> list[tuple[str, TypeNode, Any]]:
        """Returns the value itself as the only child, with its member, so that the member's constraints are checked."""
        return [("", self._member_for(value), value)]

    def narrow(self, form: NodeForm, agreement: Narrowing) -> None:
        """Pairs each logged member with a declared one, or raises OtherType.

        The remaining members become ``withheld``.
        """
        unmatched, parts = dict(self.parts), {}
        for tag, position in form.parts.items():
            logged = agreement.forms[position]
            alike = [key for key, each in unmatched.items() if each.name == logged.name]
            error = OtherType()
            for key in [tag] if tag in alike else alike:
                try:
                    parts[tag] = agreement.narrowed(unmatched[key], position)
                except OtherType as caught:
                    error = caught
                else:
                    del unmatched[key]
                    break
            else:
                raise error
        self.parts, self.withheld = parts, list(unmatched.values())
        self.can_change |= any(each.is_mutable for each in self.withheld)

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        """Returns the member's JSON, or ``[name of the member, JSON]`` if reading it back would be ambiguous."""
        member = self._member_for(value)
        content = member.to_json(value, place)
        if content is None or (self._sole and not self._named_in(content)):
            return content
        trial = place._replace(dump=DumpNotes(place.dump.hidden if place.dump else {}))
        is_clear = not self._named_in(content) and list(self._readings(content, trial)[0]) == [member]
        return content if is_clear else [self._tags[member].decode(), content]

    def _named_in(self, content: Any) -> list[TypeNode]:
        """If the JSON is ``[name of a member, value]``, returns a list with that member.

        Otherwise the list is empty.
        """
        is_pair = type(content) is list and len(content) == 2
        return [each for tag, each in self.parts.items() if is_pair and content[0] == tag]

    def _readings(self, content: Any, place: JsonPlace) -> tuple[dict[TypeNode, Any], list[str]]:
        """Tries to read JSON as members of the union. Returns the value for each member that fits, and the errors.

        It stops after the first of these steps that succeeds:

        1. The member that ``[name, value]`` names.
        2. The member with the natural class of a scalar, such as ``int`` before ``float`` for 1.
        3. All members.
        """
        members = [each for each in self.parts.values() if each.cls is not NoneType or content is None]
        named = self._named_in(content)
        natural = {Decimal: [float, Decimal], int: [int, float]}.get(type(content), [type(content)])
        exact = [[each] for cls in natural for each in members if each.scalars and each.cls is cls]
        readings, errors, place = {}, [], place._replace(is_tracked=False)
        for group in (named, *exact, members):
            for each in group:
                try:
                    readings[each] = each.from_json(content[1] if group is named else content, place)
                except WrongJson as error:
                    errors.append(str(error))
            if readings:
                break
        return readings, errors

    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        """Reads JSON as the only member that fits. Raises ValueError if none fits, or if several do."""
        readings, errors = self._readings(content, place)
        if not readings:
            raise WrongJson("; or ".join(dict.fromkeys(errors)))
        if len(readings) > 1:
            names = [self._tags[each].decode() for each in readings]
            raise ValueError(f'the value fits {" and ".join(names)}; write ["{names[0]}", VALUE]')
        return readings.popitem()[1]


def _likeness(node: TypeNode, content: Any, value: Any) -> tuple[bool, bool, bool]:
    """Ranks how well a union member preserves ``value``, which it has dumped as ``content``. Higher is better.

    The tuple says whether the reloaded value is equal, meets the member's constraints, and has the same ``repr``.
    """
    loaded, is_valid = node.load(UNPACK(PACK(content))), False
    with suppress(WrongValue):
        node.check_all(loaded)
        is_valid = True
    return loaded == value, is_valid, repr(loaded) == repr(value)


def _built_in(value: Any) -> Any:
    """Encoder hook that converts a collection that msgspec does not know to a dict or a list."""
    if not isinstance(value, Mapping | MutableSequence | Set):
        raise TypeError
    return dict(value) if isinstance(value, Mapping) else list(value)


UNTYPED, UNTYPED_KEY = b"untyped", b"untyped key"
PACK_UNTYPED = msgspec.msgpack.Encoder(enc_hook=_built_in).encode


class AnyNode(UnionNode):
    """``Any``: a union of the supported types of the standard library. What JSON has needs no tag.

    Bytes from a client never name a class. So a call sends a value that contains a record or an enum as plain data, in
    which a dataclass is a dict.
    """

    kind = "Any"
    is_key = False
    """Whether its values must stay hashable."""

    def __init__(self, *, is_implied: bool = False, is_unread: bool = False) -> None:
        """``is_implied`` marks an unbound type variable. With ``is_unread``, JSON is passed through unconverted."""
        super().__init__()
        self.name, self.is_implied, self._is_unread = "Any", is_implied, is_unread

    @cached_property
    def keys(self) -> UnionNode:
        """The node for dict keys in a JSON dump: a union of the immutable members, so that 1 and "1" stay distinct."""
        return UnionNode(each for each in self.declared if not each.can_change)

    @cached_property
    def _untagged(self) -> dict[type, TypeNode]:
        """The members that need no tag, by class: MessagePack's native scalars, lists and dicts."""
        return {cls: self._by_class[cls][0] for cls in (*NATIVE, list, dict)}

    def _candidates(self, value: Any) -> list[TypeNode]:
        """Returns the members for the value's class. Any mapping counts as a dict. Raises WrongValue if none fits."""
        if candidates := super()._candidates(value):
            return candidates
        if isinstance(value, Mapping):
            return self._by_class[dict]
        raise WrongValue(
            f"Expected a built-in type, got `{type(value).__name__}`; declare it in the annotation"
        )

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps a value of a supported type exactly. In a call, other values become plain data tagged as UNTYPED.

        Such a value that must stay hashable is sent as the key of a map, where msgspec decodes arrays as tuples.
        """
        if not writing.is_call or type(value) in NATIVE:
            return super().dump(value, writing)
        try:
            return super().dump(value, replace(writing, is_call=False))
        except WrongValue:
            with suppress(TypeError, ValueError):
                if self.is_key:
                    return {UNTYPED_KEY: UNPACK(PACK_UNTYPED({value: None}))}
                content = UNPACK(PACK_UNTYPED(value))
                return {UNTYPED: sorted(content, key=PACK) if isinstance(value, Set) else content}
            raise

    def load(self, content: Any) -> Any:
        """Loads a member's content. Untyped data is returned as it is, and an untyped key is taken out of its map."""
        if (tag := tag_of(content)) in (UNTYPED, UNTYPED_KEY):
            return content[tag] if tag == UNTYPED else next(iter(content[tag]), None)
        return super().load(content)

    def text(self, _levels: int = TEXT_LEVELS) -> str:
        return self.name

    def problem(self) -> str:
        """Returns an empty string, because the members of ``Any`` are fixed and their names never clash."""
        return ""

    def narrow(self, _form: NodeForm, _agreement: Narrowing) -> None:
        """Does nothing, because ``Any`` has the same members on all servers."""

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        """Returns a value as JSON. A dump separately records its type if JSON lacks it, as for a set or NaN."""
        member = self._member_for(value)
        if member.cls not in (NoneType, bool, int, str, list, dict) and not (
            member.cls is float and math.isfinite(value)
        ):
            place.hide(kind=member.name)
        return member.to_json(value, place)

    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        """Converts parsed JSON to a value of type ``Any``. By default, numbers parsed as Decimal become floats.

        A dump of the state notes the classes that JSON cannot show (``place.hidden()``), and such a note selects the
        member. ``Unread`` JSON is returned unchanged, to be converted when its type is known.
        """
        if self._is_unread:
            return content
        member = self._untagged[float if type(content) is Decimal else type(content)]
        if member.cls is not dict and (hidden := place.hidden()) and hidden.kind:
            member = self.parts[hidden.kind]
        return member.from_json(content, place._replace(is_tracked=False))
