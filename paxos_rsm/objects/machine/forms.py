"""The *form* of a class is the types of its state and its constants. Servers must agree on those, but not on code.

The log says which form counts. A server whose class has more hides the additions until all servers have them
(``field_filter.py``). A server whose class has less refuses to run, unless it declares the rest as Retired.
An *edition* is a version of the rules by which commands run; old logs keep their edition.
"""

import inspect
import re
import typing
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from functools import cache, cached_property
from hashlib import blake2b
from types import FunctionType, UnionType
from typing import Annotated, Any

import msgspec

from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.annotations import field_types, unaliased
from paxos_rsm.objects.state.constants import static_attribute
from paxos_rsm.objects.state.containers import ENCODE, Tracked
from paxos_rsm.objects.state.editions import NEWEST, Edition
from paxos_rsm.objects.state.encodings import fields_of, is_frozen, is_record
from paxos_rsm.objects.state.field_filter import FieldFilter
from paxos_rsm.objects.state.instances import default_of
from paxos_rsm.objects.state.shapes import EventsShape
from paxos_rsm.objects.state.source_code import functions_in, with_inner
from paxos_rsm.objects.state.variants import Variant
from paxos_rsm.objects.tagged import tagged, untagged

FIRST_VERSION = 1
"""The version of a class, and of each of its methods, unless ``since`` says otherwise."""
MUTABLE = "mutable"
SIZE = re.compile(r"(Events\[.*\]) (\d+)", re.DOTALL)
"""The text of an attribute with a declared size: its type and the size."""
NEWER_RELEASE = "<a newer release of paxos_rsm>"
"""Listed as a command in forms of later editions. Releases without editions report it as missing, and stop."""
CONSTANT_BYTES_MAX = 64 * 1024
"""Largest value of a constant in a form. A larger one cannot be changed."""


class TypeForm(msgspec.Struct, frozen=True):
    """A class in the types of the state or of arguments."""

    fields: list[tuple[str, str]]
    """Names of fields or members, with their types or values."""
    code: dict[str, str]
    """Has the key MUTABLE unless the class is frozen. In earlier editions, hashes of its methods and constants."""
    is_complete: bool = False
    """Whether its fields are final: servers refuse arguments with a new one."""


class Form(msgspec.Struct, frozen=True, omit_defaults=True):
    """What servers must have in common. Only earlier editions use the fields about commands and code."""

    version: int
    commands: dict[str, str]
    """Hashes of their code, by names in calls."""
    retired: list[str]
    """Those of ``commands`` that only timers call."""
    attributes: dict[str, str]
    """Their types."""
    types: dict[str, TypeForm]
    parts: dict[str, str]
    """Hashes of functions and constants, to name the one that has changed."""
    uses: dict[str, list[str]]
    """Those that each command uses."""
    computed: list[str] | None
    """The attributes that snapshots leave out. None: snapshots are automatic."""
    edition: int = Edition.FIRST.value  # `omit_defaults` compares by identity
    constants: dict[str, bytes] = {}
    """The values of the class constants that commands use (``tagged.py``). They count until the next form begins."""
    variants: dict[str, Variant] = {}
    """The variants of initial values. If one changes, such as a ``maxlen``, the attribute gets the new one."""
    required: list[str] = []
    """The fields without a constant default, as ``Class.name``."""

    def sizes(self) -> dict[str, int]:
        """Returns how many events each ``Events`` attribute keeps."""
        matches = {name: SIZE.fullmatch(text) for name, text in self.attributes.items()}
        return {name: int(match[2]) for name, match in matches.items() if match}


class ClassForm:
    """The form of a class as this process has it, which it compares with the forms in the log."""

    def __init__(self, definition: Definition, edition: Edition = NEWEST) -> None:
        self._definition = definition
        self._types: dict[str, TypeForm] = {}
        self._classes: dict[type, str] = {}
        self._attributes = {
            name: f"Events[{self._text_of(shape.event)}] {getattr(definition.cls, name).keep}"
            if isinstance(shape, EventsShape)
            else self._text_of(definition.annotations[name])
            for name, shape in definition.shapes.items()
        }
        current = {name: text for name, text in self._attributes.items() if name not in definition.retired}
        self.content = Form(
            version=FIRST_VERSION,
            commands={NEWER_RELEASE: ""},
            retired=[],
            attributes=current,
            types=self._types,
            parts={},
            uses={},
            computed=None if definition.packing.only_read else sorted(definition.packing.computed),
            edition=int(edition),
            constants=dict(self._constants(_names_in(definition))),
            variants=self._variants(),
            required=[
                f"{name}.{field}"
                for cls, name in self._classes.items()
                for field, _ in self._types[name].fields
                if is_record(cls) and not _has_default(cls, field)
            ],
        )

    @cached_property
    def number(self) -> int:
        """A hash of the form. It is never 0."""
        return int(blake2b(ENCODE(self.content), digest_size=8).hexdigest(), 16) or 1

    def _variants(self) -> dict[str, Variant]:
        """Returns the variant, such as a ``maxlen``, of each collection whose initial value has one."""
        shapes = self._definition.shapes
        initial = vars(self._definition.cls()) if any(shape.inner for shape in shapes.values()) else {}
        tracked = {name: each for name, each in initial.items() if isinstance(each, Tracked)}
        return {name: each.variant for name, each in tracked.items() if name in shapes and each.variant}

    def _constants(self, names: set[str]) -> Iterator[tuple[str, bytes]]:
        """Yields the name and encoding of each class constant among ``names`` that decodes to an equal value."""
        cls = self._definition.cls
        for name in sorted(names.intersection(dir(cls)) - self._definition.shapes.keys()):
            if name.startswith("__") or name in vars(Replicated):
                continue
            value = static_attribute(cls, name)
            with suppress(TypeError, ValueError, OverflowError):
                data = ENCODE(tagged(value))
                read = untagged(msgspec.msgpack.decode(data), cls.__mro__)
                if len(data) <= CONSTANT_BYTES_MAX and type(read) is type(value) and read == value:
                    yield name, data

    def other_constants(self, form: Form) -> dict[str, Any]:
        """Returns the values of a form's constants that differ in this class."""
        own, near = self.content.constants, self._definition.cls.__mro__
        other = {name: data for name, data in form.constants.items() if own.get(name, data) != data}
        return {name: untagged(msgspec.msgpack.decode(data), near) for name, data in other.items()}

    def lacking(self, form: Form) -> list[str]:
        """Returns what a form has and this class lacks: attributes, and fields or enum members as ``Class.name``."""
        return [name for name in form.attributes if name not in self._attributes] + [
            f"{name}.{field}"
            for name, logged in form.types.items()
            for field, _ in logged.fields
            if name in self._types and field not in dict(self._types[name].fields)
        ]

    def changed_types(self, form: Form) -> Iterator[str]:
        """Yields a message for each type of a form whose values this class cannot read or write."""
        for name, text in form.attributes.items():
            # A change of only the declared size of an Events attribute is allowed.
            if SIZE.sub(r"\1", self._attributes.get(name, text)) != SIZE.sub(r"\1", text):
                yield f"{self._definition.name}.{name} has another type"
        for name in sorted(form.types.keys() & self._types.keys()):
            logged, local = form.types[name], self._types[name]
            before, after = dict(logged.fields), dict(local.fields)
            yield from (f"{name}.{key} changed" for key, old in before.items() if after.get(key, old) != old)
            if logged.is_complete and list(before) != list(after):
                yield f"{name} has other fields, and only dataclasses and models can get or lose fields"
            if logged.code != local.code:  # `code` only marks whether the class is mutable
                yield f"{name} is {'no longer' if local.code else 'now'} frozen"
        for cls, name in self._classes.items():
            for field in self._new_fields(name, form) if is_record(cls) else ():
                try:
                    default_of(cls, field)
                except TypeError as error:
                    yield str(error)

    def _new_fields(self, name: str, form: Form) -> list[str]:
        """Returns the fields or members of a class that a form lacks."""
        before = dict(form.types.get(name, self._types[name]).fields)
        return [field for field, _ in self._types[name].fields if field not in before]

    def field_filter(self, form: Form) -> FieldFilter | None:
        """Returns a filter that converts values for servers with an earlier form, or None if they need none."""
        new_fields: dict[type, list[str]] = {}
        members: dict[type, set[str]] = {}
        for cls, name in self._classes.items():
            if not (new := self._new_fields(name, form)):
                continue
            if issubclass(cls, Enum):
                members[cls] = {member for member, _ in form.types[name].fields}
            else:
                new_fields[cls] = new
        required = [
            (cls, field)
            for field in sorted(set(form.required).intersection(self.lacking(form)))
            for cls, name in self._classes.items()
            if name == field.rpartition(".")[0]
        ]
        return FieldFilter(new_fields, members, required) if new_fields or members or required else None

    def lacking_members(self, form: Form) -> list[str]:
        """Returns the members of enums among :meth:`lacking`."""
        enums = {name for cls, name in self._classes.items() if issubclass(cls, Enum)}
        return [each for each in self.lacking(form) if each.rpartition(".")[0] in enums]

    def _text_of(self, annotation: Any) -> str:
        """Returns the text of a type, which is the same in all versions of Python. Adds its classes to the form."""
        annotation = getattr(annotation, "__supertype__", annotation)
        origin, parts = typing.get_origin(annotation), typing.get_args(annotation)
        if origin is Annotated:  # decoding checks only the limits of msgspec
            limits = [repr(each) for each in parts if type(each) is msgspec.Meta]
            return " ".join([self._text_of(parts[0]), *limits])
        if origin in (typing.Union, UnionType):
            return " | ".join(sorted(map(self._text_of, parts)))
        if origin is typing.Literal:
            return f"Literal{sorted(map(ascii, parts))}"
        if origin is not None:
            return f"{self._text_of(origin)}[{', '.join(map(self._text_of, parts))}]"
        if not isinstance(annotation, type):
            plain = unaliased(annotation)
            return str(getattr(plain, "__name__", plain)) if plain is annotation else self._text_of(plain)
        is_enum = issubclass(annotation, Enum)
        if annotation not in self._classes and (is_enum or is_record(annotation)):
            self._add_class(annotation)
        return self._classes.get(annotation, annotation.__qualname__)

    def _add_class(self, cls: Any) -> None:
        """Adds an enum or record to the form. If another class has its name, the name includes the module."""
        name = f"{cls.__module__}.{cls.__qualname__}" if cls.__qualname__ in self._types else cls.__qualname__
        self._classes[cls] = name
        self._types[name] = TypeForm([], {})  # a class may contain itself
        if issubclass(cls, Enum):
            members = [(key, ascii(each.value)) for key, each in cls.__members__.items()]
            self._types[name] = TypeForm(members, {})
            return
        fields = [(key, self._text_of(each)) for key, each in field_types(cls, fields_of(cls)).items()]
        config = getattr(cls, "__struct_config__", None)
        is_closed_struct = bool(config and (config.forbid_unknown_fields or config.array_like))
        is_complete = issubclass(cls, tuple) or is_closed_struct
        self._types[name] = TypeForm(fields, {} if is_frozen(cls) else {MUTABLE: ""}, is_complete)


@cache
def class_form(definition: Definition, edition: Edition = NEWEST) -> ClassForm:
    return ClassForm(definition, edition)


def _has_default(cls: type, field: str) -> bool:
    try:
        default_of(cls, field)
    except TypeError:
        return False
    return True


def _names_in(definition: Definition) -> set[str]:
    """Returns the names that commands and helpers use. Other constants stay out of the log: they may be secrets."""
    queries = {name for name, method in definition.methods.items() if not method.is_command}
    methods = [inspect.unwrap(each) for name, each in functions_in(definition.cls) if name not in queries]
    codes = [code for each in methods if isinstance(each, FunctionType) for code in with_inner(each.__code__)]
    return {name for code in codes for name in code.co_names}
