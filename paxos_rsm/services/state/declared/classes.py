"""Follows the annotations of a state, and collects the classes that they reach.

The text of each type is part of the shape, so it is permanent. It must depend neither on how the user spells the type,
nor on the version of Python.
"""

import collections.abc
import inspect
import types
import typing
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from google.protobuf.message_factory import GetMessageClass

from paxos_rsm.services.messages.schema import Descriptor, is_map
from paxos_rsm.services.state.declared.annotations import FieldAnnotation, annotations_of
from paxos_rsm.services.state.declared.built_in import BUILT_IN, IMMUTABLE_CONTAINERS, MAPPINGS
from paxos_rsm.services.state.declared.problems import GUIDE
from paxos_rsm.services.state.declared.records import (
    EnumClass,
    MessageClass,
    RecordClass,
    TextClass,
    key_problem,
    record_class,
)
from paxos_rsm.services.state.declared.shape import KIND, SERVICE, Shape
from paxos_rsm.services.state.declared.text_values import concrete_classes
from paxos_rsm.util.structs import record

_QUALIFIERS = {"Annotated", "Final", "Required", "NotRequired", "ReadOnly"}
"""The forms of ``typing`` and ``typing_extensions`` whose first argument is the type."""


@record
class TypeHint:
    """An annotation in its normal form."""

    text: str
    cls: Any = object
    """``types.UnionType`` for a union."""
    arguments: tuple["TypeHint", ...] = ()
    keys: Mapping[str, "TypeHint"] | None = None
    """The keys of a TypedDict."""
    required_keys: frozenset[str] = frozenset()
    holds_calls: bool = False
    """Whether it is the type of a method's pending calls. They begin empty, and must always fit after a migration."""
    choices: tuple[Any, ...] = ()
    """The values of a ``Literal``. The shape lacks them."""

    def alternatives(self) -> tuple["TypeHint", ...]:
        return self.arguments if self.cls is types.UnionType else (self,)

    def classes(self) -> Iterator[Any]:
        """Yields its own class, and those of its arguments and keys at any depth."""
        yield self.cls
        for inner in (*self.arguments, *(self.keys or {}).values()):
            yield from inner.classes()


ANY = TypeHint("Any")
MORE = TypeHint("...")
"""The second argument of ``tuple[int, ...]``."""


class StateClasses:
    """The user's classes that a state may contain. The writer and the reader know no others.

    No two have the same name, because a dump names a class without its module, so that the user can move it.
    """

    def __init__(self) -> None:
        namespace = RecordClass(types.SimpleNamespace)  # like a dict, it needs no declaration
        self.by_class: dict[type, RecordClass] = {namespace.cls: namespace}
        self.by_name: dict[str, RecordClass] = {namespace.name: namespace}
        self.hints: dict[str, dict[str, TypeHint]] = {namespace.name: {}}
        """By the name of a class, its declared fields. Enums, texts and messages have none."""
        self.shape: Shape = {}
        self.proto_enums: set[Descriptor] = set()
        """The enums of protobuf whose numbers the state stores."""

    def hint(self, annotation: FieldAnnotation, path: str) -> TypeHint:
        """Reads an annotation, and adds its classes. Raises TypeError if no such value could be saved."""
        return _HintReader(self, path).read(annotation.written, annotation.owner)

    def add(self, cls: type, path: str) -> RecordClass:
        """Adds a class, and those that it reaches. Raises TypeError."""
        if cls in self.by_class:
            return self.by_class[cls]
        added = record_class(cls)
        if added is None:
            raise TypeError(f"{path} is declared as {cls.__name__}, which cannot be saved {GUIDE}")
        if added.name in self.by_name or added.name in BUILT_IN or added.name == SERVICE:
            raise TypeError(
                f"{path} has a second class with the name {added.name}. Rename your class {GUIDE}"
            )
        self.by_class[cls] = added  # first, because its fields may lead back to it
        self.by_name[added.name] = added
        self.hints[added.name] = {}
        self.shape[added.name] = {KIND: added.kind} | self._add_fields(added, path)
        for each in concrete_classes(cls):
            self.add(each, path)
        return added

    def _add_fields(self, added: RecordClass, path: str) -> dict[str, str]:
        if isinstance(added, EnumClass):
            return added.members()
        if isinstance(added, TextClass):
            return {}
        if isinstance(added, MessageClass):
            fields = sorted(added.cls.DESCRIPTOR.fields_by_name.items())
            return {name: self._field_text(field, f"{path}.{name}") for name, field in fields}
        hints = self.hints[added.name]
        for name, annotation in added.annotations(path).items():
            hints[name] = self.hint(annotation, f"{path}.{name}")
        added.field_names = frozenset(hints)
        return {name: hint.text for name, hint in hints.items()}

    def _field_text(self, field: Descriptor, path: str) -> str:
        """Describes a message's field by all that decides which values it keeps."""
        if is_map(field):
            entry = field.message_type.fields_by_name
            return f"map<{self._proto_type(entry['key'], path)}, {self._proto_type(entry['value'], path)}>"
        text = self._proto_type(field, path)
        oneof = field.containing_oneof
        if field.is_repeated:
            return f"repeated {text}"
        if oneof is not None and len(oneof.fields) > 1:
            return f"{text} in oneof {oneof.name}"
        if field.has_presence and field.message_type is None:
            return f"optional {text}"
        return text

    def _proto_type(self, field: Descriptor, path: str) -> str:
        if field.message_type is not None:
            return self.add(GetMessageClass(field.message_type), path).name
        if field.enum_type is not None:
            self.proto_enums.add(field.enum_type)
        return FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()

    def refuse_immutable_chains(self) -> None:
        """Immutable values are written in place. A chain of them would pass all tests, and then outgrow the dump."""
        for each in self.by_class.values():
            if each.is_immutable and each in self._immutable_parts(each):
                raise TypeError(
                    f"{each.name} is immutable and can contain itself, so a long chain could not be saved. Make it a "
                    f"dataclass that is not frozen {GUIDE}"
                )

    def _immutable_parts(self, whole: RecordClass) -> set[RecordClass]:
        """Returns the immutable classes that an instance can contain without a mutable object in between."""
        parts: set[RecordClass] = set()
        waiting = list(self.hints[whole.name].values())
        while waiting:
            hint = waiting.pop()
            part = self.by_class.get(hint.cls)
            if hint.cls is types.UnionType or hint.cls in IMMUTABLE_CONTAINERS:
                waiting.extend(hint.arguments)
            elif part is not None and part.is_immutable and part not in parts:
                parts.add(part)
                waiting.extend(self.hints[part.name].values())
        return parts


class _HintReader:
    """Reads the annotation of one field. Where a recursive alias meets itself again, the type is ``Any``."""

    def __init__(self, classes: StateClasses, path: str) -> None:
        self._classes = classes
        self._path = path
        self._enclosing: list[Any] = []

    def read(self, written: Any, owner: Any) -> TypeHint:
        annotation = FieldAnnotation(written, owner).evaluated(self._path)
        if annotation in self._enclosing:
            return ANY
        self._enclosing.append(annotation)
        hint = self._read_evaluated(annotation, owner)
        self._enclosing.pop()
        return hint

    def _read_evaluated(self, annotation: Any, owner: Any) -> TypeHint:
        origin = typing.get_origin(annotation) or annotation
        arguments = typing.get_args(annotation)
        if annotation is None or annotation is type(None):
            return TypeHint("None", type(None))
        if annotation is ...:
            return MORE
        if annotation is typing.Self:
            return self.read(owner, owner)
        if annotation in (Any, object, typing.Final) or isinstance(annotation, typing.TypeVar):
            return ANY
        if isinstance(annotation, EnumTypeWrapper):
            self._classes.proto_enums.add(annotation.DESCRIPTOR)
            return TypeHint("int", int)
        if isinstance(annotation, typing.NewType):
            return self.read(annotation.__supertype__, annotation)
        if _qualifier_of(annotation) is not None:
            return self.read(arguments[0], owner)
        if origin is typing.Literal:
            return _union([replace(self.read(type(each), owner), choices=(each,)) for each in arguments])
        if origin is typing.Union or origin is types.UnionType:
            return _union([self.read(each, owner) for each in arguments])
        if type(origin).__name__ == "TypeAliasType":  # Python 3.11 has it only in typing_extensions
            return self._with_arguments(self.read(origin.__value__, origin), arguments, owner)
        if origin is collections.abc.Callable or not isinstance(origin, type):
            raise TypeError(f"{self._path} is declared as {annotation}, which cannot be saved {GUIDE}")
        if hasattr(origin, "__required_keys__"):
            return self._with_arguments(self._read_typed_dict(origin), arguments, owner)
        return self._read_class(origin, arguments, owner)

    def _read_class(self, cls: type, written_arguments: tuple[Any, ...], owner: Any) -> TypeHint:
        name = cls.__name__
        is_built_in = BUILT_IN.get(name) == cls  # `simulate` replaces datetime and date by equal classes
        if not is_built_in and not is_interface(cls):
            name = self._classes.add(cls, self._path).name
        if not written_arguments:
            return TypeHint(name, cls)
        arguments = tuple(self.read(each, owner) for each in written_arguments)
        if cls in MAPPINGS or cls in (set, frozenset):
            self._check_key(arguments[0], is_in_set=cls not in MAPPINGS)
        return TypeHint(f"{name}[{', '.join(each.text for each in arguments)}]", cls, arguments)

    def _check_key(self, hint: TypeHint, is_in_set: bool) -> None:
        if hint.cls is types.UnionType or hint.cls in IMMUTABLE_CONTAINERS:
            for each in hint.arguments:
                self._check_key(each, is_in_set)
        elif hint.cls in self._classes.by_class:
            problem = key_problem(self._classes.by_class[hint.cls], is_in_set)
            if problem is not None:
                raise TypeError(f"{self._path} {problem}")

    def _read_typed_dict(self, cls: Any) -> TypeHint:
        """Its values are plain dicts, so the shape has its keys instead of its name."""
        keys = {}
        required = set()
        texts = []
        for key, annotation in sorted(annotations_of(cls).items()):
            keys[key] = self.read(annotation.written, annotation.owner)
            # __required_keys__ overlooks a qualifier in an annotation that is text.
            qualifier = _qualifier_of(annotation.evaluated(self._path))
            if qualifier == "Required" or (qualifier != "NotRequired" and key in cls.__required_keys__):
                required.add(key)
                texts.append(f"{key}: {keys[key].text}")
            else:
                texts.append(f"{key}?: {keys[key].text}")
        return TypeHint(f"{{{', '.join(texts)}}}", dict, (), keys, frozenset(required))

    def _with_arguments(self, generic: TypeHint, arguments: tuple[Any, ...], owner: Any) -> TypeHint:
        """The type variables of an alias or a TypedDict stay ``Any``, but their classes count."""
        if not arguments:
            return generic
        texts = ", ".join(self.read(each, owner).text for each in arguments)
        text = f"({generic.text})[{texts}]"
        return TypeHint(text, generic.cls, generic.arguments, generic.keys, generic.required_keys)


def is_interface(cls: type) -> bool:
    """Whether only other classes have instances, as for ``Sequence``."""
    return inspect.isabstract(cls) or is_protocol(cls)


def is_protocol(cls: type) -> bool:
    return any(base.__name__ == "Protocol" for base in cls.__bases__)


def _qualifier_of(annotation: Any) -> str | None:
    origin = typing.get_origin(annotation)
    name: str | None = getattr(origin, "__name__", None)
    if name in _QUALIFIERS and origin.__module__ in ("typing", "typing_extensions"):
        return name
    return None


def _union(hints: list[TypeHint]) -> TypeHint:
    """Flattens and sorts the alternatives, with None last."""
    by_text: dict[str, TypeHint] = {}
    for hint in hints:
        for each in hint.alternatives():
            earlier = by_text.get(each.text)
            if earlier is None:
                by_text[each.text] = each
            else:
                choices = earlier.choices + each.choices if earlier.choices and each.choices else ()
                by_text[each.text] = replace(each, choices=choices)
    texts = sorted(by_text, key=lambda text: (text == "None", text))
    if len(texts) == 1:
        return by_text[texts[0]]
    return TypeHint(" | ".join(texts), types.UnionType, tuple(by_text[text] for text in texts))
