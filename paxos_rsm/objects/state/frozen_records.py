"""Decodes frozen records so that their fields stay as they were stored, from ``Edition.EFFECTS`` on.

msgspec runs hooks such as ``__post_init__``, validators and default factories. Its result counts only if it has the
stored fields. It then also has the attributes that a hook derives from them. Otherwise the fields are set directly.
"""

import typing
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from types import UnionType
from typing import Any

import msgspec

from paxos_rsm.objects.state.advice import advice
from paxos_rsm.objects.state.annotations import field_types, resolved
from paxos_rsm.objects.state.encodings import (
    ELEMENTS,
    decoded,
    encoded,
    encoding_of,
    fields_of,
    is_record,
    kinds_in,
)
from paxos_rsm.objects.state.instances import instance_of
from paxos_rsm.objects.state.models import check_constraints, is_model, pydantic_fields
from paxos_rsm.objects.state.portable import as_bytes, portable


def records_in(annotation: Any) -> list[Any]:
    """Returns the classes with fields in a type, at any depth."""
    classes = [resolved(getattr(kind, "cls", None))[1] for kind in kinds_in(annotation)]
    return [*filter(is_record, [cls.cls if hasattr(cls, "is_changeable") else cls for cls in classes])]


def has_hooks(cls: Any) -> bool:
    """Whether decoding a record may run code of its class, apart from default factories."""
    names = "__post_init__", "__attrs_attrs__", "__pydantic_fields__"
    return any(hasattr(cls, name) for name in names) or encoding_of(cls) is not None


def exactly(
    annotation: Any, decode: Callable[[bytes], Any], encode: Callable[[Any], bytes], data: bytes
) -> Any:
    """Returns the value that ``encode`` has turned into ``data``. ``decode`` is the decoder of msgspec."""
    if found := _if_unchanged(decode, encode, data):
        return found[0]
    made = _rebuilt(msgspec.msgpack.decode(data), annotation)
    again = encode(made)  # may differ, for example by a new field or by 1.0 for 1
    return ((again != data and _if_unchanged(decode, encode, again)) or [made])[0]


def _if_unchanged(decode: Callable[[bytes], Any], encode: Callable[[Any], bytes], data: bytes) -> list[Any]:
    try:
        return [found] if encode(found := decode(data)) == data else []
    except (RecursionError, MemoryError):
        raise
    except Exception:  # of a hook; `_rebuilt` reports wrong data
        return []


def as_sent(annotation: Any, found: Any, content: Any) -> Any:
    """Returns an argument or result that was decoded from ``content``, without a second change by its hooks.

    If hooks are idempotent, their result counts, because they may have converted a dict of an older client.
    """
    with suppress(TypeError, ValueError):  # for example, the sender has another class
        once = portable(encoded(found, annotation))
        with suppress(ValueError):
            again = decoded(msgspec.msgpack.decode(as_bytes(once)), annotation)
            if as_bytes(portable(encoded(again, annotation))) == as_bytes(once):
                return found
        return _rebuilt(content, annotation)
    return found


def _rebuilt(content: Any, annotation: Any, _edition: object = None) -> Any:
    bare, cls = resolved(annotation)
    encoding, parts = encoding_of(annotation), typing.get_args(bare)
    if not isinstance(content, list | dict):
        return decoded(content, annotation)
    if is_record(cls):
        types = dict(encoding.parts()) if encoding else field_types(bare, fields_of(cls))
        given = content if encoding and isinstance(content, dict) else _by_name(cls, content)
        return instance_of(cls, types, given, lambda name: _rebuilt(given[name], types[name]))
    if encoding:
        return encoding.decode(content, _rebuilt)
    if cls in (typing.Union, UnionType):
        for member in parts:
            if _fits(content, resolved(member)[1]):
                return _rebuilt(content, member)
    elif cls in ELEMENTS and parts and isinstance(content, list):
        types_at = parts if cls is tuple and ... not in parts else parts[:1] * len(content)
        return cls(_rebuilt(*each) for each in zip(content, types_at, strict=True))
    elif cls is dict and parts and isinstance(content, dict):
        return {_rebuilt(key, parts[0]): _rebuilt(each, parts[1]) for key, each in content.items()}
    return decoded(content, annotation)


def _fits(content: Any, cls: Any) -> bool:
    """Whether msgspec would choose this member of a union."""
    config = getattr(cls, "__struct_config__", None)
    is_list = config.array_like if config else cls in ELEMENTS or hasattr(cls, "_fields")
    if isinstance(content, list) != is_list or not (is_list or cls is dict or is_record(cls)):
        return False
    return not config or config.tag is None or config.tag == content[0 if is_list else config.tag_field]


def _by_name(cls: Any, content: Any) -> dict[str, Any]:
    """Returns the fields of a record that msgspec has encoded. An unknown position gets its number as a name."""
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
    waiting = [value]
    for part in waiting:
        yield part
        if isinstance(part, ELEMENTS):
            waiting += part
        else:
            names = type(part).model_fields if is_model(type(part)) else fields_of(part)
            waiting += [getattr(part, name, None) for name in names]


def check_copy(value: Any, copy: Any) -> None:
    """Raises ValueError if a decoded copy exceeds a limit of pydantic, or lacks an attribute that is not stored."""
    kept = list(_unstored_in(copy))
    for name, attribute in _unstored_in(value):
        is_comparable = any("__eq__" in vars(cls) for cls in type(attribute).__mro__[:-1])
        if not ((name, attribute) in kept if is_comparable else name in dict(kept)):
            raise advice(ValueError(f"{name} would be lost; declare it as an ordinary field"))
    for part in parts_of(copy):
        if pydantic_fields(type(part)):
            check_constraints(part)


def _unstored_in(value: Any) -> Iterator[tuple[str, Any]]:
    for part in parts_of(value):
        if is_record(cls := type(part)):
            found = {name: getattr(part, name, None) for name in fields_of(cls)} | getattr(
                part, "__dict__", {}
            )
            if is_model(cls):
                found |= (part.__pydantic_private__ or {}) | (part.__pydantic_extra__ or {})
            for name in found.keys() - _stored_fields(cls) - {"__orig_class__"}:
                if not isinstance(getattr(cls, name, None), cached_property):
                    yield f"{cls.__name__}.{name}", found[name]


def _stored_fields(cls: Any) -> Iterable[str]:
    if encoding := encoding_of(cls):
        return dict(encoding.parts())
    is_attrs = hasattr(cls, "__attrs_attrs__")
    return [name for name in fields_of(cls) if not (is_attrs and name.startswith("_"))]  # as msgspec does
