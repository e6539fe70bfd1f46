"""Finds attributes that only seem to work. A server refuses a class that has them, unless the cluster uses it."""

import dis
import inspect
import logging
from collections.abc import Collection, Iterator
from enum import Enum
from itertools import pairwise
from types import CodeType, FunctionType, MappingProxyType
from typing import Any

from paxos_rsm.machines.user_code.named_values import named_values
from paxos_rsm.objects.codec.instances import attributes_in, is_frozen
from paxos_rsm.objects.codec.records import RecordNode
from paxos_rsm.objects.definition import Definition, definition_of
from paxos_rsm.objects.state.locations import Locator
from paxos_rsm.objects.state.moves import check_copies
from paxos_rsm.objects.state.source_code import functions_in, with_inner
from paxos_rsm.util.plain_code import plain_code

SAMPLES = 16
"""Number of objects whose initial values are compared. A random choice may give the same value a few times."""
OF_LIBRARIES = ("_field_defaults", "model_config", "model_fields", "model_computed_fields")
ONLY_READ = ("__repr__", "__str__", "__eq__")
"""Methods that often use ``__dict__``, and do not change it."""


def object_to_lost_changes(replicated: Any) -> None:
    """Records an objection for each way in which a change of a new object would be lost."""
    definition = definition_of(type(replicated))
    definition.object_to(*_lost_in_constructor(replicated))
    definition.object_to(*_lost_in_initial_records(replicated))
    definition.object_to(*_users_of_dict(definition.cls))
    definition.object_to(*_unstored_attributes(replicated))
    definition.object_to(*_global_counters(definition))


def _global_counters(definition: Definition) -> Iterator[str]:
    """Only the leader runs a command, so the other values of its process are harmless."""
    cls = definition.cls
    commands = [each.function for each in definition.methods.values() if each.is_command]
    nodes = [node for root in definition.nodes.values() for node, _ in root.walk()]
    records = [each.cls for each in nodes if isinstance(each, RecordNode)]
    for each in named_values(cls, commands, records, state=definition.nodes):
        if each.is_counter:
            yield f"{each.use}, which starts again in each process. Make it an attribute of {cls.__name__}"


def _unstored_attributes(replicated: Any) -> Iterator[str]:
    """Yields a message for each mutable attribute of an object, or of its record classes, that is not stored."""
    definition = definition_of(type(replicated))
    nodes = [node for root in definition.nodes.values() for node, _ in root.walk()]
    stored = {each.cls: each.parts for each in nodes if isinstance(each, RecordNode)}
    for cls, fields in (stored | {definition.cls: definition.nodes}).items():
        owners = [*reversed(cls.__mro__), *([replicated] if cls is definition.cls else [])]
        for name, value in {name: each for owner in owners for name, each in vars(owner).items()}.items():
            if name in (*fields, *OF_LIBRARIES) or name.startswith("__") or not _can_change(value):
                continue
            problem = f"changes to {cls.__name__}.{name} would not be stored. Give it a type without ClassVar"
            if isinstance(value, Collection) and len(value) == 0:
                yield f"{problem}, or use an immutable value such as () if it is a constant"
            elif not name.rpartition("__")[2].isupper():  # Python puts the class before a private name
                yield f"{problem}, or name it in upper case if it is a constant"


def _lost_in_constructor(replicated: Any) -> Iterator[str]:
    try:
        if shared := check_copies(vars(replicated), definition_of(type(replicated)).shapes):
            yield shared
    except TypeError as error:
        yield f"{error}. That change of __init__ would be lost"
    if vars(replicated)["_journal"].has_unclear_operator:
        problem = f"{type(replicated).__name__}.__init__ has a stored collection on the right of an operator such as +="
        yield f"{problem}, which would not change the left one in place. Write list(self.items) or set(self.tags)"


def _lost_in_initial_records(replicated: Any) -> Iterator[str]:
    """Yields a message for each record in the initial state that would lose data or behaviour when it is stored."""
    state = vars(replicated)
    locator = Locator(state, definition_of(type(replicated)).shapes)
    for cell in list(filter(locator.path, state["_journal"].loans)):  # the constructor may have replaced some
        try:
            cell.encoded({}, keeps_meaning=True)
        except TypeError as error:
            yield str(error)


def _users_of_dict(cls: type) -> Iterator[str]:
    """Yields a message for each method that uses the object's ``__dict__``.

    A command fails if it changes the state in that way (``direct_writes.py``). But a write to an undeclared name looks
    like filling a cache, which the classes of existing clusters may do.
    """
    for name, member in functions_in(cls):
        function = inspect.unwrap(member)
        if name in ONLY_READ or not isinstance(function, FunctionType):
            continue
        is_ours = str(function.__module__).startswith("paxos_rsm.")
        if not is_ours and any(map(_uses_own_dict, with_inner(plain_code(function)))):
            problem = f"{cls.__name__}.{name} uses self.__dict__ or vars(self), whose changes are not stored"
            yield f"{problem}. Use getattr and setattr, or cached_property for a cache"


def _uses_own_dict(code: CodeType) -> bool:
    """Whether code contains ``self.__dict__`` or ``vars(self)``."""
    names: list[Any] = []
    for instruction in dis.get_instructions(code):
        if "LOAD" in instruction.opname and instruction.opname != "LOAD_CONST":
            operand = instruction.argval
            names += operand if isinstance(operand, tuple) else [operand]  # Python 3.13 loads two at once
        elif instruction.opname != "EXTENDED_ARG":
            names.append(None)
    in_attribute = ("self", "__dict__") in pairwise(names)
    return in_attribute or ("vars", "self", None) in zip(names, names[1:], names[2:], strict=False)


def _can_change(value: Any) -> bool:
    """Whether a value looks like mutable data, rather than code or a constant."""
    cls: Any = type(value)
    is_code = callable(value) or hasattr(cls, "__get__") or isinstance(value, Enum | logging.Logger)
    if is_code or cls.__module__.startswith("paxos_rsm.") or cls is MappingProxyType:
        return False
    if isinstance(value, tuple):
        return any(map(_can_change, value))
    if is_frozen(cls):
        fields = [name for name in attributes_in(cls) if not name.startswith("__")]
        return any(_can_change(getattr(value, name, None)) for name in fields)
    has_attributes = hasattr(value, "__dict__") or bool(getattr(cls, "__slots__", ()))
    if cls.__hash__ is object.__hash__ and has_attributes:
        return True
    return cls.__hash__ is None or isinstance(value, Iterator)


def shared_values(template: Any, folder: str) -> Iterator[str]:
    """Yields a message for each attribute that ``__init__`` sets to a different value each time, such as a random ID.

    A folder copies its new objects from one ``template``, so they would all get the same value.
    """
    cls: Any = type(template)
    shapes = definition_of(cls).shapes
    constant = {name: shape.parts(vars(template)[name]) for name, shape in shapes.items()}
    for seed in range(SAMPLES):
        other = cls.__new__(cls)
        state = vars(other)
        state["_journal"].at = (seed,)  # for `self.random`
        other.__init__()
        constant = {
            name: parts for name, parts in constant.items() if shapes[name].parts(state[name]) == parts
        }
    for name in sorted(shapes.keys() - constant.keys()):
        problem = f"all objects in {folder} would start with the same {cls.__name__}.{name}"
        yield f"{problem}, although __init__ varies it. Set it in a command"
