"""Converts the values of a view to JSON and back, by their type.

It uses only the standard library, so a view behaves the same with and without extras. A pydantic model converts itself;
this module never imports pydantic. Types are checked strictly, except that an integer is also a float. Unknown fields
are ignored and missing ones get their defaults, so that old and new versions of a program can share a prefix.
"""

import json
from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import fields, is_dataclass
from datetime import date, time
from decimal import Decimal
from enum import Enum, EnumType
from functools import partial
from pathlib import PurePath
from types import NoneType, UnionType
from typing import Any, Literal, TypeAlias, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from paxos_rsm.errors import InvalidArgument

Reader: TypeAlias = Callable[[Any], Any]
"""Makes a value from parsed JSON, or raises."""

_SCALARS = (NoneType, bool, int, float, str)
_TEXTUAL = (date, time, Decimal, UUID)


class JsonCodec:
    """Converts values of the type ``kind`` to JSON and back. It encodes only values that survive the round trip."""

    def __init__(self, kind: Any) -> None:
        """Raises InvalidArgument if JSON cannot express ``kind``."""
        self._kind = kind
        self._records: dict[type, Reader] = {}
        self._has_union = False
        """Whether the type has a union other than ``X | None``.

        A value must then be decoded as the type that it had.
        """
        self._read = self._reader(kind)

    def decode(self, data: bytes) -> Any:
        """Parses JSON into a value of the codec's type. Raises ValueError, or whatever a class's constructor raises."""
        try:
            return self._read(json.loads(data))
        except RecursionError:
            raise ValueError("the value is nested too deeply") from None

    def encode(self, value: object) -> bytes:
        """Returns ``value`` as JSON. Raises InvalidArgument if decoding that JSON would fail or give another value."""
        try:
            if _is_record(self._kind) and not isinstance(value, self._kind):
                raise TypeError(f"it is a {type(value).__name__}")
            data = json.dumps(value, default=_to_json, allow_nan=False, ensure_ascii=False).encode()
            self._check_round_trip(value, self.decode(data), "value")
        except (ArithmeticError, RecursionError, TypeError, ValueError) as error:
            raise InvalidArgument(f"the value does not fit {self._kind!r}: {error}") from error
        return data

    def _check_round_trip(self, value: Any, decoded: Any, path: str) -> None:
        """Raises ValueError if ``decoded`` differs from ``value``. The error shows no values, which may be secret."""
        old, new = _parts(value), _parts(decoded)
        if old is None or new is None:  # a scalar, possibly as the text or number that it is parsed from
            is_parsed = type(value) in (str, int) and isinstance(decoded, (*_TEXTUAL, Enum, PurePath))
            is_same = _is_equal(value, decoded) or (is_parsed and not self._has_union)
            old = new = {}  # no parts to compare below
        elif _is_record(type(value)):
            is_same = isinstance(value, type(decoded)) or value == decoded
        elif _is_record(type(decoded)):  # a dict that was given for a record
            is_same = not self._has_union
        else:
            is_same = len(new) <= len(old)
        if not is_same:
            hint = "; a secret needs a field_serializer" if hasattr(value, "get_secret_value") else ""
            raise ValueError(f"{path} would come back different, as a {type(decoded).__name__}{hint}")
        for name, part in old.items():
            if name not in new:
                raise ValueError(f"{path}.{name} would be missing when the value is read")
            self._check_round_trip(part, new[name], f"{path}.{name}")

    def _reader(self, kind: Any) -> Reader:
        """Returns a function that checks parsed JSON and converts it to the type ``kind``."""
        origin, parts = get_origin(kind) or kind, get_args(kind)
        if kind in (Any, object):
            return lambda raw: raw
        if kind is float:
            return lambda raw: float(_require_type(raw, float, int))
        if kind is None or kind in _SCALARS:
            return lambda raw: _require_type(raw, kind or NoneType)
        if getattr(origin, "__name__", "") in ("Annotated", "NotRequired", "ReadOnly", "Required") and parts:
            return self._reader(parts[0])  # by name, because typing_extensions has its own versions
        if inner := getattr(kind, "__supertype__", getattr(kind, "__value__", None)):  # NewType, alias
            return self._reader(inner)
        if origin is Literal:
            return partial(_read_literal, parts)
        if origin in (Union, UnionType) and sum(map(is_dataclass, parts)) <= 1:  # JSON could fit several
            self._has_union |= sum(each is not NoneType for each in parts) > 1
            return partial(_read_union, [self._reader(each) for each in parts])
        if origin is tuple and parts and parts[-1] is not ...:
            readers = [self._reader(each) for each in parts]
            return lambda raw: tuple(
                f(each) for f, each in zip(readers, _require_type(raw, list), strict=True)
            )
        if origin in (list, tuple, set, frozenset, Sequence):
            make, item = list if origin is Sequence else origin, self._reader(parts[0] if parts else Any)
            return lambda raw: make(map(item, _require_type(raw, list)))
        if origin in (dict, Mapping) and (not parts or parts[0] in (str, Any)):
            item = self._reader(parts[1] if parts else Any)
            return lambda raw: {key: item(each) for key, each in _require_type(raw, dict).items()}
        if _is_model(kind):
            return partial(_read_model, kind)
        if isinstance(origin, type) and issubclass(origin, _TEXTUAL):
            return lambda raw: getattr(kind, "fromisoformat", kind)(_require_type(raw, str))
        if isinstance(kind, EnumType):
            return kind
        if _is_record(kind) or hasattr(kind, "__required_keys__"):  # also a TypedDict of typing_extensions
            return self._records.get(kind) or self._record_reader(kind)
        raise InvalidArgument(
            f"a view cannot store {kind!r} as JSON; use JSON types, dataclasses, or a pydantic model for other types"
        )

    def _record_reader(self, kind: Any) -> Reader:
        """Returns the reader for a dataclass or a TypedDict."""
        try:
            hints = get_type_hints(kind, include_extras=True)
        except NameError as error:
            raise InvalidArgument(f"cannot resolve the annotations of {kind!r}: {error}") from None
        readers: dict[str, Reader] = {}
        required = {name for name in hints if _is_required(kind, name, hints[name])}

        def read(raw: Any) -> Any:
            if missing := required - _require_type(raw, dict).keys():
                raise ValueError(f"missing fields: {', '.join(sorted(missing))}")
            arguments = {}
            for name, reader in readers.items():
                try:
                    if name in raw:
                        arguments[name] = reader(raw[name])
                except (TypeError, ValueError) as error:
                    raise ValueError(f"{name}: {error}") from None
            return kind(**arguments)

        self._records[kind] = read  # before its fields, which may refer to it
        names = [each.name for each in fields(kind) if each.init] if is_dataclass(kind) else hints
        readers.update((name, self._reader(hints[name])) for name in names)
        return read


class TextCodec(JsonCodec):
    """For a view of ``str``. It also reads plain text, as ``put`` and ``import`` write it."""

    def decode(self, data: bytes) -> Any:
        try:
            return super().decode(data)
        except ValueError:
            return data.decode()


def is_immutable(value: Any) -> bool:
    """Whether a decoded value and all its parts cannot be changed, so that readers may share it."""
    kind = type(value)
    if kind in (tuple, frozenset):
        return all(map(is_immutable, value))
    if is_dataclass(kind):
        is_frozen = value.__dataclass_params__.frozen
        return is_frozen and all(is_immutable(getattr(value, each.name, None)) for each in fields(value))
    if _is_model(kind):
        return bool(value.model_config.get("frozen")) and all(is_immutable(each) for _, each in value)
    return kind in _SCALARS or isinstance(value, (*_TEXTUAL, bytes, Enum))


def _is_model(kind: Any) -> bool:
    """Whether ``kind`` is a pydantic model class."""
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def _is_record(kind: Any) -> bool:
    """Whether ``kind`` is a dataclass or a pydantic model class."""
    return isinstance(kind, type) and (is_dataclass(kind) or _is_model(kind))


def _is_required(kind: Any, name: str, hint: Any) -> bool:
    """Whether a TypedDict needs a key. ``__required_keys__`` overlooks qualifiers in annotations that are strings."""
    qualifier = getattr(get_origin(hint), "__name__", "")
    if qualifier in ("Annotated", "ReadOnly"):
        return _is_required(kind, name, get_args(hint)[0])
    is_listed = name in getattr(kind, "__required_keys__", ())
    return qualifier == "Required" or (is_listed and qualifier != "NotRequired")


def _parts(value: Any) -> dict[Any, Any] | None:
    """Returns the fields, entries or items of a record or a container, by name or index. None for other values."""
    if _is_model(kind := type(value)):
        return {name: vars(value).get(name) for name in kind.model_fields} | (value.model_extra or {})
    if is_dataclass(kind):
        return {f.name: getattr(value, f.name, None) for f in fields(value) if f.init or f.compare}
    if isinstance(value, list | tuple):
        return dict(enumerate(value))
    return value if isinstance(value, dict) else None


def _is_equal(value: Any, decoded: Any) -> bool:
    """Whether a scalar or a set is unchanged after encoding and decoding."""
    if isinstance(value, Set | list | tuple) and isinstance(decoded, Set | list | tuple):
        return set(value) == set(decoded)  # one of them is a set
    if isinstance(value, time) and value.tzinfo and not getattr(decoded, "tzinfo", None):
        return False  # a named zone has no offset without a date, so this time equals one without a zone
    # A time in the hour that daylight saving time repeats equals no time of another zone.
    is_textual = isinstance(value, _TEXTUAL) and isinstance(decoded, _TEXTUAL)
    return bool(value == decoded) or (is_textual and str(value) == str(decoded))


def _to_json(value: Any) -> Any:
    """The ``default`` hook of ``json.dumps``: converts a value of another type to one of JSON."""
    if _is_model(type(value)):
        return value.model_dump(mode="json", by_alias=True, round_trip=True)
    if is_dataclass(type(value)):
        return {each.name: getattr(value, each.name) for each in fields(value) if each.init}
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, set | frozenset):
        return sorted(value, key=repr)
    if isinstance(value, _TEXTUAL):
        return value.isoformat() if isinstance(value, date | time) else str(value)
    raise TypeError(f"JSON cannot express a {type(value).__name__}")


def _require_type(raw: Any, *kinds: type) -> Any:
    if type(raw) not in kinds:
        raise ValueError(f"expected {kinds[0].__name__}, found {type(raw).__name__}")
    return raw


def _read_model(kind: Any, raw: Any) -> Any:
    """Converts parsed JSON to the pydantic model ``kind``. Raises a ValueError that names the invalid fields."""
    try:
        return kind.model_validate_json(json.dumps(raw))
    except ValueError as error:  # its text quotes the input, which may be secret
        problems = (": ".join(map(str, (*each["loc"], each["msg"]))) for each in error.errors())  # type: ignore[attr-defined]
        raise ValueError("; ".join(problems)) from None


def _read_literal(options: tuple[Any, ...], raw: Any) -> Any:
    """Returns ``raw`` if it is among a Literal's ``options``. Types must match too, because ``True == 1``."""
    if not any(type(raw) is type(each) and raw == each for each in options):
        raise ValueError(f"expected one of {options}")
    return raw


def _read_union(readers: list[Reader], raw: Any) -> Any:
    """Returns the result of the first reader that accepts ``raw``."""
    errors = []
    for reader in readers:
        try:
            return reader(raw)
        except (ArithmeticError, TypeError, ValueError) as error:
            errors.append(str(error))
    raise ValueError("; ".join(errors))
