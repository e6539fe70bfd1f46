"""Turns annotations into trees of type nodes. It refuses nothing: an unsupported type gets a node that says why."""

import ipaddress
import sys
import typing
from collections import Counter, abc, deque
from collections.abc import Collection, Mapping
from datetime import time
from enum import Enum
from operator import methodcaller
from pathlib import Path, PurePath, PurePosixPath, PureWindowsPath
from types import NoneType, UnionType
from typing import Annotated, Any, ForwardRef, NamedTuple, TypeVar

import msgspec

from paxos_rsm.objects.codec.annotations import (
    AT_TOP,
    field_types,
    plain_fields,
    substituted,
    type_arguments,
    unaliased,
)
from paxos_rsm.objects.codec.elements import DICT_CLASSES, ELEMENT_CLASSES, DictNode, ElementsNode, TupleNode
from paxos_rsm.objects.codec.instances import fields_of, is_record
from paxos_rsm.objects.codec.json_places import Unread
from paxos_rsm.objects.codec.models import is_model
from paxos_rsm.objects.codec.node import TypeNode, UnsupportedNode
from paxos_rsm.objects.codec.records import ModelNode, NamedTupleNode, RecordNode, TypedDictNode
from paxos_rsm.objects.codec.scalars import (
    NATIVE,
    PARSERS,
    REAL,
    EnumNode,
    LiteralNode,
    MomentNode,
    ScalarNode,
    TextNode,
    WrapperNode,
)
from paxos_rsm.objects.codec.unions import AnyNode, UnionNode

ADDRESSES = {
    "IPvAnyAddress": ipaddress.IPv4Address | ipaddress.IPv6Address,
    "IPvAnyNetwork": ipaddress.IPv4Network | ipaddress.IPv6Network,
    "IPvAnyInterface": ipaddress.IPv4Interface | ipaddress.IPv6Interface,
}
IP_CLASSES = [cls for each in ADDRESSES.values() for cls in typing.get_args(each)]
PYDANTIC_MARKERS: Mapping[str, Any] = {
    **ADDRESSES,
    **dict.fromkeys(["AwareDatetime", "NaiveDatetime", "PastDatetime", "FutureDatetime"], REAL.datetime),
    **dict.fromkeys(["PastDate", "FutureDate"], REAL.date),
    **dict.fromkeys(["Json", "JsonValue"], Any),
    "EmailStr": str,
}
"""The types of pydantic that only validate, with the types of their values."""
ANY_SCALARS = (
    *NATIVE,
    *PARSERS,
    REAL.datetime,
    time,
    *IP_CLASSES,
    Path,
    PurePosixPath,
    PureWindowsPath,
    bytearray,
)
QUALIFIERS = ("Final", "Required", "NotRequired", "ReadOnly")
REMEDY = "use a dataclass, a class with annotated attributes, or a built-in type such as str or list[int]"


class _TypeScope(NamedTuple):
    """The class in which an annotation stands, and the types of its type variables."""

    owner: Any
    bound: Mapping[Any, Any]


class TypeReader:
    """Reads the annotations of one replicated class. Each record class gets one node."""

    def __init__(self, owner: type = object, retired: Collection[str] = ()) -> None:
        """``retired`` has the names in the class's ``Retired`` declarations."""
        self._retired = retired
        self._scope = _TypeScope(owner, type_arguments(owner))
        self._records: list[tuple[Any, TypeNode]] = []
        """By annotation, which may not be hashable."""
        self._aliases: list[tuple[Any, UnionNode]] = []
        """The aliases and forward references that are being read."""

    def read(self, annotation: Any) -> TypeNode:
        return self._read(annotation, self._scope)

    def _any(self, node: AnyNode) -> TypeNode:
        """Fills an ``Any`` node with its members, the supported scalars and collections of ``Any``.

        Returns the node.
        """
        node.declared += [*map(self.read, ANY_SCALARS), DictNode(dict, node, node)]
        node.declared += [ElementsNode(cls, node) for cls in (list, tuple, set, frozenset, deque)]
        return node

    def _read(self, annotation: Any, scope: _TypeScope) -> TypeNode:
        """Returns the node for an annotation. Resolves unions, aliases and other ``typing`` constructs to classes."""
        origin, parts = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        package, name = (
            str(getattr(origin, "__module__", "")).partition(".")[0],
            getattr(origin, "__name__", ""),
        )
        if annotation is Any or origin is object or origin is abc.Hashable or annotation == Unread:
            return self._any(AnyNode(is_unread=annotation == Unread))
        if package == "pydantic" and name in PYDANTIC_MARKERS:
            return self._read(PYDANTIC_MARKERS[name], scope)
        if origin is Annotated:
            return _limited(
                self._wrapped(parts[0], scope), [each for each in parts if type(each) is msgspec.Meta]
            )
        if package.startswith("typing") and name in QUALIFIERS:
            return self._wrapped(parts[0] if parts else Any, scope)
        if isinstance(annotation, typing.NewType):
            return self._wrapped(annotation.__supertype__, scope)
        if isinstance(annotation, TypeVar):
            choices = [annotation.__bound__] if annotation.__bound__ else annotation.__constraints__
            return _one_of(
                [self._read(each, scope) for each in choices] or [self._any(AnyNode(is_implied=True))]
            )
        if isinstance(annotation, str | ForwardRef) or unaliased(annotation) is not annotation:
            return self._alias(getattr(annotation, "__forward_arg__", annotation), scope)
        if origin in (typing.Union, UnionType):
            return _one_of([self._read(each, scope) for each in parts if each is not msgspec.UnsetType])
        if origin is typing.Literal:
            bases = [self._read(cls, scope) for cls in dict.fromkeys(map(type, parts))]
            values = {base: [each for each in parts if type(each) is base.cls] for base in bases}
            return _one_of(
                [each if each.cls is NoneType else LiteralNode(each, values[each]) for each in bases]
            )
        for special, cls in ((None, NoneType), (typing.Self, scope.owner), (typing.LiteralString, str)):
            if annotation is special:
                return self._read(cls, scope)
        if not isinstance(origin, type):
            return UnsupportedNode(f"{annotation} is not supported; {REMEDY}")
        return self._class(
            getattr(origin, "stands_for", origin), annotation, scope
        )  # simulations replace `datetime`

    def _wrapped(self, annotation: Any, scope: _TypeScope) -> TypeNode:
        """Reads the type inside ``Annotated``, ``Final`` or a ``NewType``. Such a collection is stored as one value."""
        node = self._read(annotation, scope)
        node.is_whole = isinstance(node, DictNode | ElementsNode)
        return node

    def _alias(self, alias: Any, scope: _TypeScope) -> TypeNode:
        """Reads a ``type`` statement or a forward reference, which may contain itself."""
        try:
            if isinstance(alias, str):
                names: dict[str, Any] = {}
                for cls in reversed(scope.owner.__mro__):
                    names |= getattr(sys.modules.get(cls.__module__), "__dict__", {}) | {cls.__name__: cls}
                target = substituted(eval(alias, names), scope.bound)
            else:
                target = unaliased(alias)
        except (NameError, AttributeError, SyntaxError) as error:
            return UnsupportedNode(f"{error}. {AT_TOP}")
        for each, reference in self._aliases:
            if each == target:
                return reference
        self._aliases.append((target, reference := UnionNode()))
        reference.declared.append(node := self._read(target, scope))
        self._aliases.pop()
        return node

    def _class(self, cls: Any, annotation: Any, scope: _TypeScope) -> TypeNode:
        """Returns the node for a scalar, enum, collection or record.

        ``annotation`` is ``cls`` with its type arguments.
        """
        if scalar := _scalar(cls):
            return scalar
        if issubclass(cls, Enum):
            keeps_values = is_model(scope.owner) and scope.owner.model_config.get("use_enum_values", False)
            return EnumNode(cls, keeps_values=keeps_values)
        is_dict = cls in (*DICT_CLASSES.values(), abc.Mapping, abc.MutableMapping)
        if not is_dict and cls not in ELEMENT_CLASSES:
            # `typing` does not see the type variables of a generic model in another type.
            return self._record(substituted(cls, scope.bound) if is_model(cls) else annotation, scope)
        arguments = typing.get_args(annotation)
        parts = [self._read(each, scope) for each in arguments if each is not ...]
        if cls is tuple and hasattr(annotation, "__args__") and ... not in arguments:
            return TupleNode(parts)
        count = 2 if is_dict and cls is not Counter else 1
        if len(parts := parts or [self._any(AnyNode()) for _ in range(count)]) != count:
            return UnsupportedNode(f"{cls.__name__} takes {count} type arguments")
        if isinstance(parts[0], AnyNode):
            parts[0].is_key = is_dict or issubclass(cls, abc.Set)
        if is_dict:
            return DictNode(cls, parts[0], ScalarNode(int) if cls is Counter else parts[1])
        return ElementsNode(cls, parts[0])

    def _record(self, annotation: Any, outer: _TypeScope) -> TypeNode:
        """Returns the node for a class with fields, creating it on first use.

        Any other class gets an UnsupportedNode.
        """
        for each, known in self._records:
            if each == annotation:
                return known
        cls, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        kind = NamedTupleNode if issubclass(cls, tuple) else RecordNode
        try:
            if is_model(cls):
                cls.model_rebuild()  # resolves the names of classes that are defined later
                kind, types = ModelNode, {name: field.annotation for name, field in cls.model_fields.items()}
                arguments = cls.__pydantic_generic_metadata__["args"]
            elif hasattr(cls, "__required_keys__"):  # `typing.is_typeddict` rejects those that pydantic needs
                kind, types = TypedDictNode, field_types(annotation, cls.__annotations__)
            elif is_record(cls) or issubclass(cls, msgspec.Struct) or hasattr(cls, "__attrs_attrs__"):
                types = field_types(annotation, fields_of(cls))
            elif not (types := plain_fields(annotation)):
                return UnsupportedNode(f"{cls.__name__} is not supported; {REMEDY}")
        except (TypeError, NameError) as error:
            return UnsupportedNode(str(error).partition("\n")[0])
        node = kind(cls)
        node.retired = self._retired
        self._records.append((annotation, node))  # first, because it may contain itself
        aliases, self._aliases = (
            self._aliases,
            [],
        )  # so that the node does not depend on where it was first met
        node.arguments = [self._read(each, outer) for each in arguments]
        scope = _TypeScope(cls, dict(zip(getattr(cls, "__parameters__", ()), arguments, strict=False)))
        for name, each in types.items():
            part = self._read(each, outer if isinstance(each, ForwardRef) and each in arguments else scope)
            is_computed = not getattr(getattr(cls, "__dataclass_fields__", {}).get(name), "init", True)
            if not (isinstance(part, UnsupportedNode) and is_computed and not node.can_change):
                node.parts[name] = part  # otherwise the hook derives it
            if isinstance(node, TypedDictNode) and typing.get_origin(each) is typing.NotRequired:
                node.required_keys.discard(name)  # Python overlooks that in a postponed annotation
        self._aliases = aliases
        return node


def _scalar(cls: Any) -> TypeNode | None:
    """Returns the node of a class without parts, other than an enum."""
    if cls in NATIVE:
        return ScalarNode(cls)
    if cls in PARSERS:
        return TextNode(cls)
    if cls in (REAL.datetime, time):
        return MomentNode(cls)
    if cls in IP_CLASSES or issubclass(cls, PurePath):
        return WrapperNode(cls, str, str)
    if cls in (bytearray, memoryview, msgspec.Raw):
        return WrapperNode(cls, bytes, bytes)
    of_pydantic = {each.__name__ for each in cls.__mro__ if each.__module__.startswith("pydantic")}
    if any(name.endswith(("Url", "Dsn")) for name in of_pydantic):
        return WrapperNode(cls, str, str)
    if of_pydantic & {"SecretStr", "SecretBytes"}:
        return WrapperNode(
            cls, str if "SecretStr" in of_pydantic else bytes, methodcaller("get_secret_value")
        )
    base: Any = next((each for each in NATIVE if issubclass(cls, each)), None)
    if base is None or issubclass(cls, Enum):
        return None
    return WrapperNode(
        cls, base, getattr(base, f"__{base.__name__}__"), lambda value: base.__new__(cls, value)
    )


def _one_of(members: list[TypeNode]) -> TypeNode:
    return members[0] if len(members) == 1 else UnionNode(members)


def _limited(node: TypeNode, limits: list[msgspec.Meta]) -> TypeNode:
    """Adds the constraints of msgspec to a new node, or to the members of a union."""
    if type(node) is UnionNode:
        for each in node.declared:
            _limited(each, limits)
    elif isinstance(node, ScalarNode | ElementsNode | DictNode) and node.cls is not NoneType:
        node.limits += tuple(limits)
    return node
