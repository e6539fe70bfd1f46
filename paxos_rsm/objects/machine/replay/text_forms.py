"""The form of a class in release 0.3, which describes its types as text."""

import typing
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from functools import cache
from types import UnionType
from typing import Annotated, Any

import msgspec

from paxos_rsm.objects.codec.annotations import unaliased
from paxos_rsm.objects.codec.instances import default_of, fields_of, is_frozen, is_record
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.machine.forms import SIZE, ClassForm, Form, TypeForm
from paxos_rsm.objects.machine.replay.field_filter import FieldFilter
from paxos_rsm.objects.machine.replay.old_shapes import attribute_shape
from paxos_rsm.objects.old_encoding.encodings import field_types
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.loans import store_loans
from paxos_rsm.objects.state.variants import Variant

MUTABLE = "mutable"


@cache
def text_form(definition: Definition) -> "TextForm":
    return TextForm(definition)


class TextForm(ClassForm):
    """The form of a class of this process in ``Edition.EFFECTS``."""

    def __init__(self, definition: Definition) -> None:
        self._types: dict[str, TypeForm] = {}
        self._classes: dict[type, str] = {}
        super().__init__(definition)
        required = [
            f"{name}.{field}"
            for cls, name in self._classes.items()
            for field, _ in self._types[name].fields
            if is_record(cls) and not _has_default(cls, field)
        ]
        self.content = msgspec.structs.replace(
            self.content, edition=int(Edition.EFFECTS), types=self._types, required=required, nodes={}
        )

    def _type_texts(self) -> dict[str, str]:
        return {name: self._text_of(each) for name, each in self._definition.annotations.items()}

    def _variants(self) -> dict[str, Variant]:
        definition = self._definition
        variants: dict[str, Variant] = {}
        for name in super()._variants():
            store_loans(state := vars(definition.cls()), definition.shapes)
            with suppress(TypeError):  # the attribute is new, and has a new type
                shape = attribute_shape(definition, name)
                initial = shape.adopt(state[name], definition.shapes[name], Journal())
                variants |= {name: initial.variant} if shape.is_collection else {}
        return variants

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


def _has_default(cls: type, field: str) -> bool:
    try:
        default_of(cls, field)
    except TypeError:
        return False
    return True
