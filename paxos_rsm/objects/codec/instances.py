"""Hides how the kinds of records differ: their fields, defaults and hooks, and how to make one without any hook."""

import typing
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import MISSING, fields, is_dataclass
from decimal import Decimal
from functools import cache
from inspect import isdatadescriptor, unwrap
from operator import methodcaller
from types import FunctionType
from typing import Any

import msgspec

from paxos_rsm.objects.codec.annotations import parameters_of, plain_fields
from paxos_rsm.objects.codec.models import is_model, pydantic_fields

CACHED_HASH = "_attrs_cached_hash"
CONSTANT_FACTORIES = (
    list,
    tuple,
    set,
    frozenset,
    deque,
    dict,
    Counter,
    OrderedDict,
    str,
    int,
    float,
    Decimal,
)


def fields_of(cls: Any) -> tuple[str, ...]:
    """Returns the names of the fields of a dataclass, attrs class, struct or named tuple, or of an instance."""
    if is_dataclass(cls):
        return tuple(field.name for field in fields(cls))
    if hasattr(cls, "__attrs_attrs__"):
        return tuple(field.name for field in cls.__attrs_attrs__)
    return tuple(getattr(cls, "__struct_fields__", getattr(cls, "_fields", ())))


@cache
def attributes_in(cls: Any) -> Iterable[str]:
    """Returns the attributes that hold the data of an instance. Empty if the class is no record."""
    with suppress(Exception):  # the class may be any class of the user's program
        return (
            (*cls.model_fields, "__pydantic_fields_set__")
            if is_model(cls)
            else fields_of(cls) or plain_fields(cls)
        )
    return ()


def is_record(cls: Any) -> bool:
    """Whether a class is a *record*: a dataclass, attrs class, struct, named tuple or pydantic model."""
    return is_model(cls) or hasattr(cls, "__dataclass_fields__") or bool(fields_of(cls))


def is_frozen(cls: Any) -> bool:
    """Whether the fields of a record cannot be set."""
    cls = typing.get_origin(cls) or cls  # of a generic class
    if is_model(cls):
        return bool(cls.model_config.get("frozen"))
    if config := getattr(cls, "__dataclass_params__", None) or getattr(cls, "__struct_config__", None):
        return bool(config.frozen)
    return issubclass(cls, tuple) or cls.__setattr__.__name__ == "_frozen_setattrs"  # the latter: attrs


def field_setter(cls: type) -> Callable[[Any, str, Any], None]:
    """Returns a ``setattr`` for the records of a class that also works if they are frozen."""
    return msgspec.structs.force_setattr if issubclass(cls, msgspec.Struct) else object.__setattr__


@cache
def caches_hash(cls: Any) -> bool:
    """Whether an attrs class has ``cache_hash=True``."""
    return isinstance(cls.__hash__, FunctionType) and CACHED_HASH in cls.__hash__.__code__.co_names


def hook_of(cls: Any) -> Any:
    """Returns a function that runs the class's post-init hook, such as ``__post_init__``, on a record.

    Returns None if there is no hook, or if it needs an ``InitVar`` that has no default.
    """
    if is_model(cls):
        return methodcaller("model_post_init", None) if cls.__pydantic_post_init__ else None
    if not hasattr(cls, "__post_init__"):
        return getattr(cls, "__attrs_post_init__", None)
    others = {
        name: each
        for name, each in getattr(cls, "__dataclass_fields__", {}).items()
        if name not in fields_of(cls)
    }
    init_vars = [each.default for name, each in others.items() if name in parameters_of(cls)]
    return None if MISSING in init_vars else methodcaller("__post_init__", *init_vars)


def is_named_subclass(other: type, cls: type) -> bool:
    """Whether ``other`` is a subclass with another name. pydantic's ``Box[int]`` has the name of its base."""
    return issubclass(other, cls) and other.__name__.partition("[")[0] != cls.__name__.partition("[")[0]


def can_replace(cls: Any, other: Any) -> bool:
    """Whether an instance of ``other`` can be encoded as a ``cls`` without losing data or behaviour.

    Both classes must have the same field names. A subclass must also override no member of ``cls``, and add no property
    or handwritten special method.
    """
    names = {*fields_of(cls), *pydantic_fields(cls)}
    if {*fields_of(other), *pydantic_fields(other)} != names:
        return False
    if not issubclass(other, cls):
        return bool(names or other.__qualname__ == cls.__qualname__)
    for name, member in [
        pair for base in other.__mro__ if base not in cls.__mro__ for pair in vars(base).items()
    ]:
        if name == "__annotate_func__" or getattr(member, "__module__", "") == "dataclasses":
            continue  # Python adds these, such as `__replace__` from 3.13 on
        if name.startswith("__"):  # generated methods have no source file
            if isinstance(member, FunctionType) and not unwrap(member).__code__.co_filename.startswith("<"):
                return False
        elif name not in (*names, "_abc_impl", "model_config") and (
            hasattr(cls, name) or isdatadescriptor(member)
        ):
            return False
    return True


def instance_with(cls: Any, values: dict[str, Any], given: set[str]) -> Any:
    """Creates a record without its constructor, hook and validators. ``given``: the fields of a model that are set."""
    if issubclass(cls, tuple):
        return tuple.__new__(cls, values.values())
    if issubclass(cls, msgspec.Struct):
        record: Any = _without_hook(cls)(**values)
        vars(object)["__class__"].__set__(record, cls)  # a frozen Struct refuses the assignment
        return record
    base: Any = Exception if issubclass(cls, Exception) else dict if issubclass(cls, dict) else object
    record = base.__new__(cls)
    if is_model(cls):  # as `pickle` does, because `model_construct` would call `model_post_init`
        extra: Any = {} if cls.model_config.get("extra") == "allow" else None
        others = {"__pydantic_fields_set__": given, "__pydantic_extra__": extra, "__pydantic_private__": None}
        record.__setstate__({"__dict__": values.copy(), **others})
        return record
    for name, value in values.items():
        object.__setattr__(record, name, value)
    if caches_hash(cls):
        object.__setattr__(record, CACHED_HASH, None)
    return record


@cache
def _without_hook(cls: Any) -> Any:
    """Returns a subclass of a Struct whose ``__post_init__`` does nothing, or ``cls`` if it has no such hook.

    A Struct can only be created by its constructor, so this is the only way to skip the hook.
    """
    hooks = {"__post_init__": lambda _: None}
    return type(cls)(cls.__name__, (cls,), hooks) if hasattr(cls, "__post_init__") else cls


def default_of(cls: Any, name: str) -> Any:
    """Returns the value of a field that was added to a class after a record was stored.

    Raises TypeError if the field has no default, or if servers might compute different ones.
    """
    default, factory = declared_default(cls, name)
    if factory in CONSTANT_FACTORIES:
        return factory()
    if default is MISSING:
        remedy = "Give it a constant default, such as None, or a built-in class such as `list` as its factory"
        raise TypeError(f"{cls.__name__}.{name} is new, so stored values lack it. {remedy}")
    return default


def declared_default(cls: Any, name: str) -> tuple[Any, Any]:
    """Returns the default of a field (MISSING if it has none) and its default factory, for any kind of record."""
    if info := pydantic_fields(cls).get(name):
        lacks_default = info.default_factory or info.is_required()
        return MISSING if lacks_default else info.get_default(), info.default_factory
    if hasattr(cls, "__attrs_attrs__"):
        default = getattr(cls.__attrs_attrs__, name).default
        lacks_default = hasattr(default, "factory") or type(default).__name__ == "_Nothing"
        return MISSING if lacks_default else default, getattr(default, "factory", None)
    if issubclass(cls, tuple):
        return cls._field_defaults.get(name, MISSING), None
    if issubclass(cls, msgspec.Struct):
        field: Any = msgspec.structs.fields(cls)[cls.__struct_fields__.index(name)]
    elif is_dataclass(cls):
        field = cls.__dataclass_fields__[name]
    else:
        default = getattr(cls, name, MISSING)
        return MISSING if isdatadescriptor(default) else default, None
    return MISSING if field.default is msgspec.NODEFAULT else field.default, field.default_factory
