"""Decides what a saved instance gets for a field that it lacks."""

from collections.abc import Callable
from functools import partial
from typing import Any

from paxos_rsm.services.state.declared.classes import StateClasses
from paxos_rsm.services.state.declared.enum_values import stores_enum_values
from paxos_rsm.services.state.declared.fit import Misfits
from paxos_rsm.services.state.declared.placeholders import FieldDefault
from paxos_rsm.services.state.declared.problems import Unsavable
from paxos_rsm.services.state.declared.records import RecordClass
from paxos_rsm.services.state.declared.shape import Shape

NO_DEFAULT = "is new, and has no default in the body of its class"
PLACEHOLDER = (
    "is new, and its class may replace the default in a method such as __post_init__ or in a validator, which saved "
    "objects do not run"
)


class MissingFields:
    """The defaults for the instances of one dump."""

    def __init__(self, classes: StateClasses, old_shape: Shape) -> None:
        self._classes = classes
        self._old_shape = old_shape
        self._draws: dict[tuple[str, str], Callable[[], Any] | None] = {}

    def default_of(self, record: RecordClass, name: str) -> Callable[[], Any] | None:
        """Returns a function that draws the value, or None if the field stays unset. Both raise Unsavable."""
        key = (record.name, name)
        if key not in self._draws:
            self._draws[key] = self._find(record, name)
        return self._draws[key]

    def _find(self, record: RecordClass, name: str) -> Callable[[], Any] | None:
        if self._classes.hints[record.name][name].holds_calls:
            return dict
        is_new = name not in self._old_shape.get(record.name, {})
        default = record.default_of(name)
        if default is None:
            if is_new or record.is_immutable:
                raise Unsavable(NO_DEFAULT).inside(f".{name}")
            return None
        if is_new:
            field = FieldDefault(record.cls, name)
            if field.may_be_replaced:
                return partial(_drawn_unless_placeholder, self._classes, record, name, default, field)
        return partial(_drawn, name, default)


def _drawn(name: str, default: Callable[[], Any]) -> Any:
    try:
        return default()
    except Exception as error:
        reason = f"has a default that raised {type(error).__name__}: {error}"
        raise Unsavable(reason).inside(f".{name}") from None


def _drawn_unless_placeholder(
    classes: StateClasses, record: RecordClass, name: str, default: Callable[[], Any], field: FieldDefault
) -> Any:
    value = _drawn(name, default)
    hint = classes.hints[record.name][name]
    is_strict = not stores_enum_values(record.cls, hint)
    fits = not Misfits(classes).of(value, hint, is_strict)
    if field.is_placeholder(value, fits):
        raise Unsavable(PLACEHOLDER).inside(f".{name}")
    return value
