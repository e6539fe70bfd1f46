"""The form of a class in the editions that ran commands on every server. It also has hashes of the code."""

import typing
from dataclasses import MISSING, is_dataclass
from dataclasses import fields as fields_of
from enum import Enum
from functools import cache, cached_property
from types import FunctionType, UnionType
from typing import Annotated, Any

import msgspec

from paxos_rsm.objects.codec.annotations import hints_as_far_as_known, signature_of
from paxos_rsm.objects.codec.models import constraints_of, pydantic_fields
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.machine.forms import NEWER_RELEASE, SIZE, Form, TypeForm
from paxos_rsm.objects.machine.replay.dialects import EARLIER, STANDARD, Dialect
from paxos_rsm.objects.machine.replay.function_text import FunctionTexts, hashed
from paxos_rsm.objects.machine.replay.syntax import ANNOTATING
from paxos_rsm.objects.machine.replay.text_forms import TextForm
from paxos_rsm.objects.old_encoding.old_call_encoding import old_method
from paxos_rsm.objects.state.constants import with_constants
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.shapes import EventsShape

GENERATED = frozenset(
    [
        *(
            "__init__",
            "__repr__",
            "__eq__",
            "__lt__",
            "__le__",
            "__gt__",
            "__ge__",
            "__hash__",
            "__replace__",
        ),
        *("__setattr__", "__delattr__", "__getstate__", "__setstate__", "__new__", "__getnewargs__"),
        *("_make", "_replace", "_asdict"),
    ]
)
"""Methods that Python makes for dataclasses and named tuples, from their fields."""
OF_RECORDS = ("__dataclass_fields__", "__attrs_attrs__", "_field_defaults")
"""Attributes of the classes that get such methods, also if they have no fields."""


ALL = "the list of all fields and members"
"""What a command uses if it calls ``asdict`` or loops over an enum. Messages show this name."""


class OwnForm(TextForm):
    """The form of a class of this process, in an earlier edition."""

    def __init__(
        self, definition: Definition, edition: Edition = Edition.PLAIN_PYTHON, dialect: Dialect = STANDARD
    ) -> None:
        cls = definition.cls
        self._definition = definition
        self._edition = edition
        self._dialect = dialect
        self._name = definition.name
        self._types: dict[str, TypeForm] = {}
        self._classes: dict[type, str] = {}
        self._when_loading: set[str] = set()
        """The names in code that runs when a snapshot is read. With another value, it would change stored values."""
        self._texts = texts = FunctionTexts(cls, definition.shapes, self._described_class, dialect, edition)
        self.is_own = texts.is_own
        retired = definition.retired
        commands, uses, only_timers, of_all = {}, {}, [], []
        for name, method in definition.methods.items():
            if not method.is_command:
                continue
            parameters, _ = signature_of(method.function, cls)
            declared = [f"{each.kind} {self._described(each.annotation)}" for each in parameters]
            executed = old_method(method, edition)
            raised = [self._described(each) for each in executed.raises]
            described = f"{dialect.text_of(declared)} {raised} {method.grants_lease} {executed.has_order}"
            commands[method.sent_as] = texts.hash_of(method.function, described, executed.decorated)
            uses[method.sent_as] = sorted(texts.named)
            if texts.uses_all:
                of_all.append(method.sent_as)
            if name in retired:
                only_timers.append(method.sent_as)
        self._attributes = {
            name: f"Events[{self._described(definition.annotations[name])}] {getattr(cls, name).keep}"
            if isinstance(shape, EventsShape)
            else self._described(definition.annotations[name])
            for name, shape in definition.shapes.items()
        }
        texts.parts[ALL] = hashed(
            dialect.text_of(sorted((name, each.fields) for name, each in self._types.items()))
        )
        for name in of_all:
            commands[name] += texts.parts[ALL]
            uses[name].append(ALL)
        if edition > Edition.FIRST:
            commands[NEWER_RELEASE] = ""
        self.content = Form(
            version=definition.version,
            commands=commands
            | dict.fromkeys((each.sent_as for each in definition.lease_commands.values()), ""),
            retired=sorted(only_timers),
            attributes={name: text for name, text in self._attributes.items() if name not in retired},
            types=self._types,
            parts=texts.parts,
            uses=uses,
            computed=None if definition.packing.only_read else sorted(definition.packing.computed),
            edition=int(edition),
            constants=dict(self._constants(texts.names - self._when_loading))
            if edition > Edition.FIRST
            else {},
            variants=self._variants() if edition else {},
        )

    def problems(self, form: Form) -> str:
        """Returns why this class cannot do what a form needs. Empty: it can."""
        if form.edition != self._edition:
            return own_form(self._definition, Edition(form.edition)).problems(form)
        if logged := self.other_constants(form):
            # The hashes contain the values of constants.
            then = with_constants(self._definition.cls, logged, OwnForm)(self._definition, self._edition)
            return then._differences(form)
        found = self._differences(form)
        return found and min(
            [found, *(each._differences(form) for each in self._in_earlier_dialects)], key=len
        )

    @cached_property
    def _in_earlier_dialects(self) -> "list[OwnForm]":
        """This form as an earlier release has stored it under other versions of Python."""
        if OwnForm(self._definition, self._edition).content != self.content:
            return []  # the source has changed since the import
        return [OwnForm(self._definition, self._edition, each) for each in EARLIER]

    def _differences(self, form: Form) -> str:
        own, found = self.content, []
        removed = [name for name in form.commands if name not in own.commands and name not in form.retired]
        found += [f"{self._name}.{name} is missing" for name in removed]
        changed = [
            name
            for name, code in form.commands.items()
            if name in own.commands and _differ(own.commands[name], code)
        ]
        if changed:
            known = {own.parts[part] for name in changed for part in own.uses.get(name, ())}
            used = {part for name in changed for part in form.uses.get(name, ())}
            parts = sorted(part for part in used if form.parts[part] not in known)
            own_parts = {part.rpartition(".")[2] for part in parts}
            users = [f"{self._name}.{name}" for name in changed if name not in own_parts]
            told = f"{', '.join(parts)} changed, which {', '.join(users)} {'use' if users[1:] else 'uses'}"
            found.append(told if parts and users else f"{', '.join(parts or users)} changed")
        for name, annotation in form.attributes.items():
            if name not in self._attributes:
                found.append(f"{self._name}.{name} is missing")
            elif SIZE.sub(r"\1", self._attributes[name]) != SIZE.sub(r"\1", annotation):
                found.append(f"{self._name}.{name} has another type")
        for name, then in form.types.items():
            if name in own.types:
                found += _type_problems(name, own.types[name], then)
        return "; ".join(found)

    # ---- types ---------------------------------------------------------------------------------------------

    def _described(self, annotation: Any) -> str:
        """Returns the text of a type."""
        origin, given = typing.get_origin(annotation), typing.get_args(annotation)
        text_of = self._dialect.text_of
        if origin is Annotated:
            limits = [
                text_of(each) if isinstance(each, msgspec.Meta) else self._texts.value(each)
                for each in given[1:]
            ]
            return f"{self._described(given[0])} {text_of(limits)}"
        if origin in (typing.Union, UnionType):
            return " | ".join(sorted(map(self._described, given)))
        if origin is typing.Literal:
            return f"Literal{text_of(sorted(map(text_of, given)))}"
        if origin is not None:
            return f"{self._described(origin)}[{', '.join(map(self._described, given))}]"
        if isinstance(annotation, list | tuple):
            return f"({', '.join(map(self._described, annotation))})"
        if isinstance(annotation, typing.ForwardRef):
            return f"ForwardRef({annotation.__forward_arg__!r})"
        if not isinstance(annotation, type):
            inner = getattr(annotation, "__supertype__", None) or getattr(annotation, "__value__", None)
            return text_of(annotation) if inner is None else self._described(inner)
        if not self._texts.is_own(annotation):
            return self._dialect.name_of(annotation)
        return self._described_class(annotation)

    def _described_class(self, cls: type) -> str:
        """Adds a class of the user to the form. Returns its name."""
        if cls in self._classes:
            return self._classes[cls]
        name = cls.__qualname__
        if name in self._types:
            name = f"{cls.__module__}.{name}"
        self._classes[cls] = name
        self._types[name] = TypeForm([], {})  # a class may contain itself
        fields = self._fields_of(cls)
        is_record = fields or any(hasattr(cls, each) for each in OF_RECORDS)
        code = {}
        for each, value in vars(cls).items():
            function = getattr(value, "__func__", getattr(value, "fget", value))
            if isinstance(function, FunctionType):
                if (
                    (is_record and each in GENERATED)
                    or each in ANNOTATING
                    or not self._texts.is_own(function)
                ):
                    continue
                texts = FunctionTexts(cls, (), self._described_class, self._dialect, self._edition)
                code[each] = texts.hash_of(function)
                if "post_init" in each:
                    self._when_loading |= texts.names
            elif not fields and not each.startswith("__") and (text := self._texts.value(value)):
                code[each] = hashed(text)
        config = getattr(cls, "__struct_config__", None)
        is_complete = issubclass(cls, tuple) or (config is not None and config.forbid_unknown_fields)
        self._types[name] = TypeForm(fields, code, is_complete)
        return name

    def _fields_of(self, cls: Any) -> list[tuple[str, str]]:
        if issubclass(cls, Enum):
            return [(name, self._dialect.text_of(each.value)) for name, each in cls.__members__.items()]
        if self._edition and (infos := pydantic_fields(cls)):
            return [(name, self._pydantic_field(info)) for name, info in infos.items()]
        if is_dataclass(cls):
            declared = [(each.name, each.default, each.default_factory) for each in fields_of(cls)]
        elif issubclass(cls, msgspec.Struct):
            declared = [
                (each.name, each.default, each.default_factory) for each in msgspec.structs.fields(cls)
            ]
        elif hasattr(cls, "__attrs_attrs__"):
            declared = [(each.name, _of_attrs(each.default), MISSING) for each in cls.__attrs_attrs__]
        elif hasattr(cls, "_field_defaults"):
            declared = [(name, cls._field_defaults.get(name, MISSING), MISSING) for name in cls._fields]
        else:
            return []
        types = hints_as_far_as_known(cls)
        return [
            (name, f"{self._described(types.get(name, Any))} = {self._first(default)}{self._first(factory)}")
            for name, default, factory in declared
        ]

    def _pydantic_field(self, info: Any) -> str:
        limits = sorted(
            f"{name}={self._texts.value(getattr(each, name))}"
            for each in constraints_of(info)
            for name in getattr(each, "__dataclass_fields__", None) or vars(each)
            if getattr(each, name) is not None
        )
        first = "" if info.is_required() else self._first(info.default_factory or info.default)
        return f"{self._described(info.annotation)} {limits} = {first}"

    def _first(self, value: Any) -> str:
        if value is MISSING or value is msgspec.NODEFAULT:
            return ""
        return self._texts.value(value) or getattr(value, "__qualname__", type(value).__qualname__)


def own_form(definition: Definition, edition: Edition = Edition.PLAIN_PYTHON) -> OwnForm:
    """Returns the form of a class. Reads the source, so only servers need it."""
    return _own_forms(definition)[edition]


@cache
def _own_forms(definition: Definition) -> dict[Edition, OwnForm]:
    # All at once, because a deployment may replace the source while this server runs.
    return {edition: OwnForm(definition, edition) for edition in (Edition.FIRST, Edition.PLAIN_PYTHON)}


def _of_attrs(default: Any) -> Any:
    """Returns the default of a field of an attrs class as dataclasses have it."""
    return MISSING if type(default).__name__ == "_Nothing" else getattr(default, "factory", default)


def _differ(one: str, other: str) -> bool:
    """Whether two hashes show that code differs. Those of bytecode of different versions of Python do not."""
    return one != other and one.partition(":")[0] == other.partition(":")[0]


def _type_problems(name: str, now: TypeForm, then: TypeForm) -> list[str]:
    before, after = dict(then.fields), dict(now.fields)
    found = [f"{name}.{field} is missing" for field in before if field not in after]
    found += [f"{name}.{field} changed" for field, text in before.items() if after.get(field, text) != text]
    new = [field for field in after if field not in before]
    if new and then.is_complete:
        found.append(f"{name}.{new[0]} is new, and only dataclasses can get more fields")
    elif not found and [field for field, _ in now.fields[: len(before)]] != list(before):
        found.append(f"{name}.{new[0] if new else next(iter(after))} must come after the earlier fields")
    found += [
        f"{name}.{each} changed"
        for each, code in then.code.items()
        if _differ(now.code.get(each, "removed:"), code)
    ]
    return found
