"""The *form* of a class is the types of its state and its constants. Servers must agree on those, but not on code.

The log says which form counts. A server whose class has more refuses the additions until all servers have them
(``rules.py``). A server whose class has less refuses to run, unless it declares the rest as Retired.
"""

import inspect
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import cache, cached_property
from hashlib import blake2b
from types import FunctionType
from typing import Any

import msgspec

from paxos_rsm.objects.codec.agreement import forms_of
from paxos_rsm.objects.codec.node import NodeForm
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.constants import static_attribute
from paxos_rsm.objects.state.containers import ENCODE, Tracked
from paxos_rsm.objects.state.editions import NEWEST, Edition
from paxos_rsm.objects.state.source_code import functions_in, with_inner
from paxos_rsm.objects.state.variants import Variant
from paxos_rsm.objects.tagged import tagged, untagged
from paxos_rsm.util.plain_code import plain_code

FIRST_VERSION = 1
"""The version of a class, and of each of its methods, unless ``since`` says otherwise."""
SIZE = re.compile(r"(Events\[.*\]) (\d+)", re.DOTALL)
"""The text of an attribute with a declared size: its type and the size."""
NEWER_RELEASE = "<a newer release of paxos_rsm>"
"""Listed as a command in forms of later editions. Releases without editions report it as missing, and stop."""
CONSTANT_BYTES_MAX = 64 * 1024
"""Largest value of a constant in a form. A larger one cannot be changed."""


class TypeForm(msgspec.Struct, frozen=True):
    """A class in the forms of earlier releases."""

    fields: list[tuple[str, str]]
    """Names of fields or members, with their types or values."""
    code: dict[str, str]
    """Marks a mutable class, or has the hashes of its methods and constants."""
    is_complete: bool = False
    """Whether its fields are final: servers refuse arguments with a new one."""


class Form(msgspec.Struct, frozen=True, omit_defaults=True):
    """What servers must have in common. Only ``replay/`` uses ``types``, ``required`` and the fields about code."""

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
    nodes: dict[str, list[NodeForm]] = {}
    """The type of each attribute, or of its events."""

    def sizes(self) -> dict[str, int]:
        """Returns how many events each ``Events`` attribute keeps."""
        matches = {name: SIZE.fullmatch(text) for name, text in self.attributes.items()}
        return {name: int(match[2]) for name, match in matches.items() if match}


class ClassForm:
    """The form of a class as this process has it, which it compares with the forms in the log."""

    def __init__(self, definition: Definition) -> None:
        """Builds ``content``, the form that this server proposes. It leaves out retired attributes.

        The fields that only earlier releases use stay empty, apart from a marker that makes those releases stop.
        """
        self._definition = definition
        self._attributes = {
            name: f"Events[{text}] {getattr(definition.cls, name).keep}"
            if name in definition.events
            else text
            for name, text in self._type_texts().items()
        }
        current = {name: text for name, text in self._attributes.items() if name not in definition.retired}
        self.content = Form(
            version=FIRST_VERSION,
            commands={NEWER_RELEASE: ""},
            retired=[],
            attributes=current,
            types={},
            parts={},
            uses={},
            computed=None if definition.packing.only_read else sorted(definition.packing.computed),
            edition=int(NEWEST),
            constants=dict(self._constants(_names_in(definition))),
            variants=self._variants(),
            nodes={name: forms_of(definition.nodes[name]) for name in current},
        )

    def _type_texts(self) -> dict[str, str]:
        return {name: node.text() for name, node in self._definition.nodes.items()}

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


@cache
def class_form(definition: Definition) -> ClassForm:
    return ClassForm(definition)


def _names_in(definition: Definition) -> set[str]:
    """Returns the names that commands and helpers use. Other constants stay out of the log: they may be secrets."""
    queries = {name for name, method in definition.methods.items() if not method.is_command}
    methods = [inspect.unwrap(each) for name, each in functions_in(definition.cls) if name not in queries]
    codes = [
        code for each in methods if isinstance(each, FunctionType) for code in with_inner(plain_code(each))
    ]
    return {name for code in codes for name in code.co_names}
