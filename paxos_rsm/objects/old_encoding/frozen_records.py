"""Decodes frozen records so that their fields stay as they were stored, in logs with effects.

msgspec runs *hooks*: ``__post_init__``, validators and default factories. Its result is used only if it still has the
stored fields, because it also has the attributes that hooks derive from them. Otherwise the fields are set directly.
"""

import typing
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import MISSING, fields, is_dataclass
from enum import Enum
from functools import cached_property
from types import UnionType
from typing import Any

import msgspec
from msgspec import inspect

from paxos_rsm.objects.codec.instances import default_of, fields_of, instance_with, is_record
from paxos_rsm.objects.codec.models import check_constraints, is_model, pydantic_fields
from paxos_rsm.objects.old_encoding.encodings import (
    ELEMENTS,
    UNSET_FIELDS,
    decoded,
    encoded,
    encoding_of,
    field_types,
    kinds_in,
    resolved,
)
from paxos_rsm.objects.state.portable import as_bytes, portable
from paxos_rsm.objects.state.safe_messages import safe_to_log

CHANGED = object()


def records_in(annotation: Any) -> list[Any]:
    """Returns the record classes in a type, at any depth."""
    classes = [resolved(getattr(kind, "cls", None))[1] for kind in kinds_in(annotation)]
    return [*filter(is_record, [cls.cls if hasattr(cls, "is_changeable") else cls for cls in classes])]


def has_hooks(cls: Any) -> bool:
    """Whether decoding a record may run code of its class, apart from default factories."""
    names = "__post_init__", "__attrs_attrs__", "__pydantic_fields__"
    return any(hasattr(cls, name) for name in names) or encoding_of(cls) is not None


def exact_value(
    annotation: Any, decode: Callable[[bytes], Any], encode: Callable[[Any], bytes], data: bytes
) -> Any:
    """Returns the value that ``encode`` turned into ``data``. Bypasses the hooks if ``decode`` would change it."""
    if (value := _round_trip(decode, encode, data)) is not CHANGED:
        return value
    rebuilt = _rebuilt(msgspec.msgpack.decode(data), annotation)
    updated = encode(rebuilt)  # may differ, for example by a new field or by 1.0 for 1
    if updated != data and (value := _round_trip(decode, encode, updated)) is not CHANGED:
        return value
    return rebuilt


def _round_trip(decode: Callable[[bytes], Any], encode: Callable[[Any], bytes], data: bytes) -> Any:
    """Returns the decoded value if it encodes to ``data`` again. Otherwise returns CHANGED."""
    try:
        return value if encode(value := decode(data)) == data else CHANGED
    except (RecursionError, MemoryError):
        raise
    except Exception:  # from a hook; `_rebuilt` reports wrong data
        return CHANGED


def as_sent(annotation: Any, value: Any, content: Any) -> Any:
    """Returns an argument or result as its sender had it. ``value`` is ``content`` decoded with hooks.

    That value is used if the hooks are idempotent, because they may have converted a dict from an older client.
    """
    with suppress(TypeError, ValueError):  # for example, the sender has another class
        once = portable(encoded(value, annotation))
        with suppress(ValueError):
            twice = decoded(msgspec.msgpack.decode(as_bytes(once)), annotation)
            if as_bytes(portable(encoded(twice, annotation))) == as_bytes(once):
                return value
        return _rebuilt(content, annotation)
    return value


def _rebuilt(content: Any, annotation: Any, _edition: object = None) -> Any:
    """Builds a value of a type from plain MessagePack content, without running the hooks of its records."""
    bare, cls = resolved(annotation)
    encoding, parts = encoding_of(annotation), typing.get_args(bare)
    if not isinstance(content, list | dict):
        return decoded(content, annotation)
    if is_record(cls):
        types = dict(encoding.parts()) if encoding else field_types(bare, fields_of(cls))
        raw = content if encoding and isinstance(content, dict) else _by_name(cls, content)
        return instance_of(cls, types, raw, lambda name: _rebuilt(raw[name], types[name]))
    if encoding:
        return encoding.decode(content, _rebuilt)
    if cls in (typing.Union, UnionType):
        for member in parts:
            if _is_chosen(content, resolved(member)[1]):
                return _rebuilt(content, member)
    elif cls in ELEMENTS and parts and isinstance(content, list):
        types_at = parts if cls is tuple and ... not in parts else parts[:1] * len(content)
        return cls(_rebuilt(*each) for each in zip(content, types_at, strict=True))
    elif cls is dict and parts and isinstance(content, dict):
        return {_rebuilt(key, parts[0]): _rebuilt(each, parts[1]) for key, each in content.items()}
    return decoded(content, annotation)


def _is_chosen(content: Any, cls: Any) -> bool:
    """Whether msgspec would decode a list or dict as ``cls``, if that class is a member of a union."""
    config = getattr(cls, "__struct_config__", None)  # only a msgspec.Struct has one
    as_list = config.array_like if config else cls in ELEMENTS or hasattr(cls, "_fields")
    if isinstance(content, list) != as_list or not (as_list or cls is dict or is_record(cls)):
        return False
    return not config or config.tag is None or config.tag == content[0 if as_list else config.tag_field]


def _by_name(cls: Any, content: Any) -> dict[str, Any]:
    """Returns the fields of an encoded record by their Python names. A surplus list element is named by its index."""
    names, config = fields_of(cls), getattr(cls, "__struct_config__", None)
    if isinstance(content, list):
        values = content[1:] if config and config.tag is not None else content
        return {names[at] if at < len(names) else str(at): each for at, each in enumerate(values)}
    renamed = {each.encode_name: each.name for each in msgspec.structs.fields(cls)} if config else {}
    return {
        renamed.get(key, key): each for key, each in content.items() if not config or key != config.tag_field
    }


def has_instance(value: Any) -> bool:
    """Whether a value contains a record, rather than dicts that stand for records."""
    parts = value.items() if isinstance(value, dict) else value if isinstance(value, ELEMENTS) else ()
    return is_record(type(value)) or any(map(has_instance, parts))


def parts_of(value: Any) -> Iterator[Any]:
    """Yields a frozen value and, at any depth, its elements and fields."""
    queue = [value]
    for part in queue:
        yield part
        if isinstance(part, ELEMENTS):
            queue += part
        else:
            names = type(part).model_fields if is_model(type(part)) else fields_of(part)
            queue += [getattr(part, name, None) for name in names]


def check_copy(value: Any, copy: Any) -> None:
    """Raises ValueError if a decoded copy exceeds a limit of pydantic, or lacks an attribute that is not stored."""
    kept = list(_unstored_in(copy))
    for name, attribute in _unstored_in(value):
        is_comparable = any("__eq__" in vars(cls) for cls in type(attribute).__mro__[:-1])
        if not ((name, attribute) in kept if is_comparable else name in dict(kept)):
            raise safe_to_log(ValueError(f"{name} would be lost; declare it as an ordinary field"))
    for part in parts_of(copy):
        if pydantic_fields(type(part)):
            check_constraints(part)


def _unstored_in(value: Any) -> Iterator[tuple[str, Any]]:
    """Yields ``Class.name`` and the value for each attribute that encoding would drop, in all nested records."""
    for part in parts_of(value):
        if is_record(cls := type(part)):
            values = {name: getattr(part, name, None) for name in fields_of(cls)}
            values |= getattr(part, "__dict__", {})
            if is_model(cls):
                values |= (part.__pydantic_private__ or {}) | (part.__pydantic_extra__ or {})
            for name in values.keys() - _stored_fields(cls) - {"__orig_class__"}:
                if not isinstance(getattr(cls, name, None), cached_property):
                    yield f"{cls.__name__}.{name}", values[name]


def _stored_fields(cls: Any) -> Iterable[str]:
    if encoding := encoding_of(cls):
        return dict(encoding.parts())
    is_attrs = hasattr(cls, "__attrs_attrs__")
    return [name for name in fields_of(cls) if not (is_attrs and name.startswith("_"))]  # as msgspec does


def validator_of(annotation: Any, kinds: Iterable[inspect.Type]) -> Callable[[Any], Any] | None:
    """Returns a function that validates the pydantic dataclasses in a value, or None if ``kinds`` contains none."""
    # msgspec decodes them like other dataclasses, without validation.
    if not any(isinstance(kind, inspect.DataclassType) and pydantic_fields(kind.cls) for kind in kinds):
        return None
    from pydantic import ConfigDict, TypeAdapter

    config = ConfigDict(arbitrary_types_allowed=True)
    validate = TypeAdapter(tuple[annotation], config=config).validate_python
    return lambda value: validate((value,))[0]


def checking(decode: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    """Wraps a decoder so that it also checks the constraints of pydantic dataclasses."""

    def checked(data: bytes) -> Any:
        check_dataclasses(value := decode(data))
        return value

    return checked


def check_dataclasses(value: Any) -> None:
    """Checks the constraints of the pydantic dataclasses in a decoded value."""
    parts: Iterable[Any] = ()
    if isinstance(value, dict):
        parts = value.items()
    elif isinstance(value, list | tuple | set | frozenset):
        parts = value
    elif is_dataclass(value):
        if pydantic_fields(type(value)):
            check_constraints(value)
        parts = [getattr(value, field.name) for field in fields(value)]
    for part in parts:
        check_dataclasses(part)


def instance_of(
    cls: Any, names: Collection[str], content: dict[str, Any], build: Callable[[str], Any]
) -> Any:
    """Creates a record with the fields ``names``. ``build(name)`` decodes a field that ``content`` has."""
    values = {name: build(name) if name in content else default_of(cls, name) for name in names}
    if is_model(cls):
        if cls.model_config.get("use_enum_values"):
            values |= {name: each.value for name, each in values.items() if isinstance(each, Enum)}
        record = instance_with(cls, values, (content.keys() & values.keys()) - {*content[UNSET_FIELDS]})
        if record.__pydantic_extra__ is not None:
            object.__setattr__(record, "__pydantic_extra__", None)
        return record
    # msgspec does not set a field that the record inherits from its class (field_filter.py).
    own = {
        name: each
        for name, each in values.items()
        if name in content or getattr(cls, name, MISSING) is not each
    }
    return instance_with(cls, own, set())
