"""The nodes of values without parts: numbers, text, times, enums, literals, and classes that wrap one of those."""

import json
import math
from collections.abc import Callable, Collection
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from functools import partial
from types import NoneType, SimpleNamespace
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from paxos_rsm.objects.codec.json_places import JsonPlace, with_floats
from paxos_rsm.objects.codec.node import (
    PACK,
    TEXT_LEVELS,
    Narrowing,
    NodeForm,
    NotAgreed,
    OtherType,
    TypeNode,
    Writing,
    WrongValue,
    are_all,
)

NATIVE = (NoneType, bool, int, float, str, bytes)
REAL = SimpleNamespace(date=type(date.min), datetime=type(datetime.min))
"""Simulations replace these classes wherever a module has them as globals."""
PARSERS: dict[type, Callable[[str], Any]] = {
    Decimal: Decimal,
    REAL.date: REAL.date.fromisoformat,
    UUID: partial(msgspec.convert, type=UUID),
    timedelta: partial(msgspec.convert, type=timedelta),
}
"""The classes that msgspec writes as text without a loss."""
NOT_FINITE = ("NaN", "Infinity", "-Infinity")
"""JSON has no such numbers, so they are strings."""
FOLD = "[fold]"


class ScalarNode(TypeNode):
    """A type that MessagePack encodes natively, such as ``int`` or ``str``."""

    def __init__(self, cls: type) -> None:
        super().__init__(cls)
        self.dumps_as_is = self.loads_as_is = cls
        self.scalars = frozenset([cls])

    def dump(self, value: Any, _writing: Writing) -> Any:
        return value if type(value) is self.cls else self._convert(value)

    def load(self, content: Any) -> Any:
        """Returns the content as the declared class. A map can only be a value that a union has tagged."""
        if type(content) is self.cls:
            return content
        return self._load_tagged(content) if type(content) is dict else self._convert(content)

    def _convert(self, value: Any) -> Any:
        """Converts a value of another class as msgspec does, such as 1 to 1.0. A bool counts as a number."""
        if type(value) in (bool, int) and self.cls in (int, float):
            return self.cls(value)
        try:
            return msgspec.msgpack.decode(PACK(value), type=self.cls)
        except (TypeError, ValueError, OverflowError):
            raise self.unexpected(value) from None

    def to_json(self, value: Any, _place: JsonPlace) -> Any:
        if isinstance(value, float) and not math.isfinite(value):
            return json.dumps(value)
        return msgspec.to_builtins(value)

    def _from_json(self, content: Any, _place: JsonPlace) -> Any:
        """Converts JSON to the declared class. Fractions arrive as Decimals, and NaN and the infinities as strings."""
        if self.cls is float and content in NOT_FINITE:
            return float(content)
        value = msgspec.convert(content if self.cls is Decimal else with_floats(content), self.cls)
        PACK(value)  # refuses integers of more than 64 bits, and invalid Unicode
        return value


class TextNode(ScalarNode):
    """A type that is encoded as text: Decimal, date, UUID or timedelta."""

    def __init__(self, cls: type) -> None:
        super().__init__(cls)
        self.scalars, self._parse = frozenset([str]), PARSERS[cls]

    def load(self, content: Any) -> Any:
        try:
            return self._parse(content) if type(content) is str else super().load(content)
        except (ValueError, ArithmeticError):
            raise self.unexpected(content) from None

    def load_all(self, contents: list[Any]) -> list[Any]:
        with suppress(ValueError, ArithmeticError):
            if are_all(contents, str):
                return list(map(self._parse, contents))
        return super().load_all(contents)


class MissingZone(WrongValue):
    """This host lacks the rules of a time zone. The value itself may be right."""


class MomentNode(ScalarNode):
    """A ``datetime`` or ``time``. Its text ends with ``[Europe/Berlin]`` or ``[=CET]`` if the zone has a name."""

    def __init__(self, cls: type) -> None:
        super().__init__(cls)
        self.dumps_as_is, self.scalars = None, frozenset([str, cls])

    def dump(self, value: Any, writing: Writing) -> Any:
        """Returns ISO 8601 text with a suffix for the zone's name and the fold.

        A naive or UTC value without a fold is returned unchanged, because msgspec encodes it without a loss.
        """
        value = value if type(value) is self.cls else self._convert(value)
        value = _with_known_zone(value)
        if value.tzinfo in (None, UTC) and not value.fold:
            return value
        # The state lacks the offset of a named zone, because servers may have different versions of its rules.
        shown = (
            value.replace(tzinfo=None)
            if isinstance(value.tzinfo, ZoneInfo) and not writing.is_call
            else value
        )
        return shown.isoformat() + _suffix_of(value)

    def load(self, content: Any) -> Any:
        """Parses ISO 8601 text with its optional zone and fold. Raises MissingZone if this host lacks the zone."""
        if type(content) is not str:
            return super().load(content)
        text, _, zone = content.removesuffix(FOLD).removesuffix("]").partition("[")
        try:
            if ":" not in text:  # Python would take a date for midnight
                raise ValueError
            value = self.cls.fromisoformat(text)
            if zone:
                named = timezone(value.utcoffset(), zone[1:]) if zone[0] == "=" else ZoneInfo(zone)
                value = value.replace(tzinfo=named)
        except (TypeError, ValueError):
            raise WrongValue(f"Invalid RFC3339 encoded {self.name}") from None
        except (LookupError, OSError):
            raise MissingZone(f"this host lacks the time zone {zone[:100]!r}; install tzdata") from None
        return value.replace(fold=1) if content.endswith(FOLD) else value

    def to_json(self, value: Any, _place: JsonPlace) -> Any:
        text, suffix = value.isoformat(), _suffix_of(value)
        return text.replace("+00:00", "Z") if value.tzinfo == UTC and not suffix else text + suffix

    def _from_json(self, content: Any, _place: JsonPlace) -> Any:
        return self.load(msgspec.convert(content, str))


def _with_known_zone(moment: Any) -> Any:
    """Replaces another package's time zone by the ZoneInfo with its name, or else by its offset."""
    zone = moment.tzinfo
    if zone is None or type(zone) is timezone or (isinstance(zone, ZoneInfo) and zone.key):
        return moment
    offset = moment.utcoffset()
    for fold in (0, 1):
        with suppress(AttributeError, TypeError, LookupError, ValueError, OSError):  # only pytz has `zone`
            if (named := moment.replace(tzinfo=ZoneInfo(zone.zone), fold=fold)).utcoffset() == offset:
                return named
    return moment.replace(tzinfo=None if offset is None else timezone(offset))


def _suffix_of(moment: datetime | time) -> str:
    """Returns the suffix for what ISO 8601 cannot express: the zone's name and the fold, as in ``[Europe/Berlin]``."""
    zone, fold = moment.tzinfo, FOLD * moment.fold
    if isinstance(zone, ZoneInfo) and zone.key:
        return f"[{zone.key}]{fold}"
    offset = moment.utcoffset()
    has_name = offset and isinstance(zone, timezone) and str(zone) != str(timezone(offset))
    return f"[={zone}]{fold}" if has_name else fold


class WrapperNode(TypeNode):
    """A class whose values are made from one scalar, such as a path, an IP address or a subclass of ``str``."""

    def __init__(
        self, cls: type, inner: type, unwrap: Callable[[Any], Any], wrap: Callable[[Any], Any] | None = None
    ) -> None:
        """``unwrap`` converts a value to a scalar of the class ``inner``, and ``wrap`` converts it back.

        ``wrap`` defaults to ``cls``. A bare scalar that a user passes in place of a value always goes through ``cls``.
        """
        super().__init__(cls)
        self._inner, self._unwrap, self._wrap = ScalarNode(inner), unwrap, wrap or cls
        self.scalars, self.can_change = self._inner.scalars, cls.__hash__ is None

    def dump(self, value: Any, writing: Writing) -> Any:
        """Returns the scalar inside a value. A bare scalar is first validated by the class's constructor.

        Raises WrongValue if loading would not restore the value's class or its attributes.
        """
        if type(value) is self._inner.cls:
            value = self._made(self.cls, value)
        if not isinstance(value, self.cls):
            raise self.unexpected(value)
        if self.can_change:
            writing.claim(value)
        content = self._unwrap(value)
        if type(value) is not self.cls and type(self.load(content)) is not type(value):
            raise self.unexpected(value)
        if isinstance(value, NATIVE) and getattr(value, "__dict__", None):
            raise WrongValue(f"the attributes of a {self.name} would be lost; use a dataclass")
        return content

    def load(self, content: Any) -> Any:
        """Wraps a decoded scalar in the declared class. Any other content must have the tag of a union."""
        return (
            self._made(self._wrap, content)
            if type(content) is self._inner.cls
            else self._load_tagged(content)
        )

    def _made(self, make: Callable[[Any], Any], scalar: Any) -> Any:
        """Returns ``make(scalar)``. If that refuses the scalar, raises a WrongValue that contains no user data."""
        try:
            return make(scalar)
        except (TypeError, ValueError):
            raise WrongValue(f"Invalid `{self.name}`") from None

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        return self._inner.to_json(self._unwrap(value), place)

    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        """Builds a value from the JSON of its scalar.

        A user's input goes through the constructor. A value from a dump was constructed before, so it is only wrapped.
        """
        return (self._wrap if place.dump else self.cls)(self._inner.from_json(content, place))


class EnumNode(TypeNode):
    """An enum. A member's content is its value if that is a string or an integer, and else a map with its name."""

    def __init__(self, cls: type[Enum], *, keeps_values: bool = False) -> None:
        """With ``keeps_values``, a raw value is not converted to its member, as with pydantic's ``use_enum_values``."""
        super().__init__(cls)
        self.kind = "enum or value" if keeps_values else "enum"
        self._keeps_values = keeps_values
        self._agreed: Collection[str] | None = None
        """The contents of the members that all servers have, whatever their names. None: all."""
        classes = {type(each.value) for each in cls.__members__.values()}
        self.classes += tuple(classes) if keeps_values else ()
        self._is_named_in_json = classes not in ({str}, {int})
        self.scalars = frozenset([str, int])  # whatever members a later version adds

    def _member(self, value: Any) -> Any:
        """Returns the member for a raw value, or for the value of another enum's member. Raises WrongValue."""
        try:
            return self.cls(value.value if isinstance(value, Enum) else value)
        except (TypeError, ValueError):
            raise WrongValue(
                f"Invalid enum value {value!r:.100}", f"Invalid value of `{self.name}`"
            ) from None

    def own_name(self, name: str) -> str:
        """Returns the canonical name of the member ``name``, which may be an alias. An unknown name is unchanged."""
        return str(getattr(self.cls.__members__.get(name), "name", name))

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps a member or its raw value. A raw value that must stay raw is marked by a one-element list.

        With ``writing.keeps_meaning``, a member of another enum must match in name as well as in value. Raises
        NotAgreed if some servers lack the member.
        """
        member = value if type(value) is self.cls else self._member(value)
        is_foreign = member is not value and writing.keeps_meaning and isinstance(value, Enum)
        if is_foreign and value.name != member.name != self.own_name(value.name):
            raise self.unexpected(value)
        # A stored flag may have bits that only this class has named.
        if self._agreed is not None and not (writing.is_trusted and isinstance(member, Flag)):
            for each in member if isinstance(member, Flag) else [member]:
                if ascii(_content_of(each)) not in self._agreed:
                    raise NotAgreed(f"not all servers have {self.cls.__qualname__}.{each.name}")
        return [_content_of(member)] if self._keeps_values and member is not value else _content_of(member)

    def load(self, content: Any) -> Any:
        """Returns the member for a value or a name. A one-element list marks a raw value, for ``keeps_values``."""
        match content:
            case str() | int():
                return self._member(content)
            case {"name": str(name)} if name in self.cls.__members__:
                return self.cls[name]
            case [str() | int() | dict() as inner]:
                return self.load(inner).value if self._keeps_values else self.load(inner)
        return self._load_tagged(content)

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        """Returns the member's value if the enum has only strings or only integers, and otherwise its name.

        Where raw values are kept too, a dump records that this one is a member.
        """
        if self._keeps_values and type(value) is self.cls:
            place.hide(kind=self.name)
        return self.cls(value).name if self._is_named_in_json else self.cls(value).value

    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        """Reads a member's name or value. With ``keeps_values``, returns the raw value unless a dump marks a member."""
        if self._is_named_in_json and content not in self.cls.__members__:
            raise ValueError(f"Invalid name of a `{self.name}`")
        member = self.cls[content] if self._is_named_in_json else msgspec.convert(content, self.cls)
        return member.value if self._keeps_values and not place.hidden() else member

    def text(self, _levels: int = TEXT_LEVELS) -> str:
        return str(self.cls.__qualname__)

    def details(self) -> dict[str, str]:
        """Returns each member's content as text, by name. The log records them, so that changes are detected."""
        return {name: ascii(_content_of(each)) for name, each in self.cls.__members__.items()}

    def narrow(self, form: NodeForm, agreement: Narrowing) -> None:
        """Restricts this node to the members of the logged enum, and reports removed ones to ``agreement``.

        Raises OtherType if the content of a member has changed.
        """
        own = self.details()
        for name, content in form.details.items():
            if name not in own:
                agreement.lacking[f"{self.text()}.{name}"] = True
            elif own[name] != content:
                raise OtherType(f"{self.text()}.{name} changed")
        self._agreed = set(form.details.values())


def _content_of(member: Enum) -> Any:
    return member.value if type(member.value) in (str, int) else {"name": member.name}


class LiteralNode(TypeNode):
    """A Literal whose values all have one class. A Literal with several classes is a union of these nodes."""

    kind = "Literal"

    def __init__(self, base: TypeNode, values: Collection[Any] | None) -> None:
        """``values`` is None if the class has widened a logged Literal to all values of ``base``."""
        super().__init__(base.cls)
        self.parts, self.values = {"": base}, values
        self.classes, self.scalars = base.classes, base.scalars
        self._agreed: Collection[str] | None = None

    def _allowed(self, value: Any) -> Any:
        """Returns ``value`` if the Literal lists it. Raises WrongValue otherwise."""
        if self.values is not None and self.cls(value) not in self.values:
            raise WrongValue(f"Invalid enum value {value!r:.100}", f"Expected `{self.text()}`")
        return value

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps a value with its class's node. Raises WrongValue if it is not listed, or NotAgreed if it is new."""
        content = self.parts[""].dump(value, writing)
        value = self.load(content)
        if self._agreed is not None and _label_of(self.cls(value)) not in self._agreed:
            raise NotAgreed(f"not all servers allow more than Literal[{', '.join(self._agreed)}] yet")
        return content

    def load(self, content: Any) -> Any:
        return self._allowed(self.parts[""].load(content))

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        return self.parts[""].to_json(value, place)

    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        return self._allowed(self.parts[""].from_json(content, place))

    def text(self, _levels: int = TEXT_LEVELS) -> str:
        return f"Literal[{', '.join(self.details())}]"

    def details(self) -> dict[str, str]:
        """Returns the allowed values for the log, as the sorted text keys of a dict."""
        return dict.fromkeys(sorted(map(_label_of, self.values or ())), "")

    def narrow(self, form: NodeForm, agreement: Narrowing) -> None:
        """Lets :meth:`dump` write only the values of the logged Literal, which all servers can read.

        Enum members are compared by canonical name, because a logged name may now be an alias. Raises OtherType if
        this server's Literal lacks a logged value.
        """
        base = self.parts[""]
        self._agreed = [*map(base.own_name, form.details)] if isinstance(base, EnumNode) else form.details
        if self.values is not None and self._agreed - self.details().keys():
            raise OtherType
        super().narrow(form, agreement)


def _label_of(value: Any) -> str:
    return value.name if isinstance(value, Enum) else ascii(value)
