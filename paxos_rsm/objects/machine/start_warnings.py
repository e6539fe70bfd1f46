"""Warns of attributes that only seem to work. A server accepts them, because a program may never depend on them."""

import logging
from collections.abc import Collection, Iterator
from enum import Enum
from typing import Any

from paxos_rsm.objects.codec.instances import is_frozen
from paxos_rsm.objects.codec.records import RecordNode
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.state.moves import check_copies

SAMPLES = 16
"""Number of objects whose initial values are compared. A random choice may give the same value a few times."""
OF_LIBRARIES = ("_field_defaults", "model_config", "model_fields", "model_computed_fields")

log = logging.getLogger(__name__)


def warn_of_unstored_attributes(replicated: Any) -> None:
    """Warns of mutable attributes of a new object, or of its record classes, whose changes would not be replicated."""
    definition = definition_of(type(replicated))
    try:
        check_copies(vars(replicated), definition.shapes)
    except TypeError as error:
        log.warning("%s. That change of __init__ is lost", error)
    nodes = [node for root in definition.nodes.values() for node, _ in root.walk()]
    stored = {each.cls: each.parts for each in nodes if isinstance(each, RecordNode)}
    for cls, fields in (stored | {definition.cls: definition.nodes}).items():
        owners = [*reversed(cls.__mro__), *([replicated] if cls is definition.cls else [])]
        for name, value in {name: each for owner in owners for name, each in vars(owner).items()}.items():
            if name in (*fields, *OF_LIBRARIES) or name.startswith("__") or not _can_change(value):
                continue
            if not name.isupper() or (isinstance(value, Collection) and len(value) == 0):
                remedy = "Give it a type without ClassVar, or name it in upper case if it is a constant"
                log.warning("changes to %s.%s would not be stored. %s", cls.__name__, name, remedy)


def _can_change(value: Any) -> bool:
    """Whether a value looks like mutable data, rather than code or a constant."""
    cls: Any = type(value)
    is_code = callable(value) or hasattr(cls, "__get__") or isinstance(value, Enum | logging.Logger)
    if is_code or cls.__module__.startswith("paxos_rsm.") or is_frozen(cls):
        return False
    has_attributes = cls.__hash__ is object.__hash__ and hasattr(value, "__dict__")
    return cls.__hash__ is None or isinstance(value, Iterator) or has_attributes


def warn_of_shared_values(template: Any, folder: str) -> None:
    """Warns of attributes that ``__init__`` sets to a different value each time, such as a random ID.

    A folder copies its new objects from one ``template``, so they would all get the same value.
    """
    cls: Any = type(template)
    shapes = definition_of(cls).shapes
    constant = {name: shape.parts(vars(template)[name]) for name, shape in shapes.items()}
    for seed in range(SAMPLES):
        state = vars(other := cls.__new__(cls))
        state["_journal"].at = (seed,)  # for `self.random`
        other.__init__()
        constant = {
            name: parts for name, parts in constant.items() if shapes[name].parts(state[name]) == parts
        }
    for name in sorted(shapes.keys() - constant.keys()):
        problem = (
            f"all objects in {folder} start with the same {cls.__name__}.{name}, although __init__ varies it"
        )
        log.warning("%s. Set it in a command", problem)
