"""The checks of an edit that only its dry run makes.

The shape lacks the values of a ``Literal``, pydantic's constraints and the defaults, so members may differ in them.
"""

import copy
import sys
from collections import deque
from collections.abc import Iterator
from datetime import datetime
from typing import Any

from paxos_rsm.services.state.declared.built_in import MAPPINGS, MUTABLE_CONTAINERS
from paxos_rsm.services.state.declared.classes import TypeHint
from paxos_rsm.services.state.declared.document import json_text
from paxos_rsm.services.state.declared.edits import Change, StateEditor, delete_item
from paxos_rsm.services.state.declared.fit import Misfits
from paxos_rsm.services.state.declared.places import ABSENT, Places
from paxos_rsm.services.state.declared.problems import quoted


class _ExactMisfits(Misfits):
    def of(self, value: Any, hint: TypeHint, is_strict: bool) -> list[str]:
        by_class = {each.cls: each for each in hint.alternatives()}
        if object in by_class:
            return []
        if type(value) is bool and int in by_class and bool not in by_class:
            return ["a bool"]
        choices = by_class[type(value)].choices if type(value) in by_class else ()
        if choices and value not in choices:
            return [f"{quoted(value)} instead of one of {', '.join(map(repr, choices))}"]
        return super().of(value, hint, is_strict)


def check_limits(places: Places, change: Change) -> None:
    """Raises Unsavable."""
    for each in change.fields:
        check_limits(places, each)
    if not change.fields:
        _check_new_value(places, change)
    _check_constraints(places, change)


def _check_new_value(places: Places, change: Change) -> None:
    place, new = change.place, change.new
    StateEditor(places).check_fit(change, _ExactMisfits(places.declaration.classes))
    _check_containers(places, change)
    are_times = isinstance(place.value, datetime) and isinstance(new, datetime)
    if are_times and (place.value.tzinfo is None) != (
        new.tzinfo is None
    ):  # Python cannot compare the two kinds
        raise place.refusal("needs no time zone" if new.tzinfo else "needs a time zone, such as Z or +02:00")


def _check_constraints(places: Places, change: Change) -> None:
    place = change.place
    for owner, name, value in _changed_fields(places, change):
        field = getattr(type(owner), "__pydantic_fields__", {}).get(name)
        if field is None:
            continue
        pydantic = sys.modules["pydantic"]
        # Inside a tuple, the configuration is also accepted for a model.
        adapter = pydantic.TypeAdapter(
            tuple[field.rebuild_annotation()],  # type: ignore[misc]
            config={"arbitrary_types_allowed": True},
        )
        try:
            adapter.validate_python((value,))
        except pydantic.ValidationError as error:
            problem = error.errors()[0]["msg"]
            raise place.refusal(f"would not suit {type(owner).__name__}.{name}: {problem}") from None


def _check_containers(places: Places, change: Change) -> None:
    """Refuses a new record whose dict or deque would behave unlike that of the field's default."""
    for part in places.parts(change.new):
        record = places.record_of(part)
        if record is None:
            continue
        for name, value in places.items(part):
            is_plain = type(value) is dict or (type(value) is deque and value.maxlen is None)
            if not is_plain or name not in places.declaration.classes.hints[record.name]:
                continue
            draw = record.default_of(name)
            default = None if draw is None else draw()
            is_bounded = type(default) is deque and default.maxlen is not None
            if is_bounded or type(default) in MAPPINGS - {dict}:
                form = json_text(places.shown(default))
                raise change.place.refusal(f"needs {record.name}.{name} in the form of its default, {form}")


def _changed_fields(places: Places, change: Change) -> Iterator[tuple[Any, Any, Any]]:
    """Yields the fields of new records, and the nearest field around the change, unless that is large."""
    place, new = change.place, change.new
    for part in () if change.fields else places.parts(new):
        if places.record_of(part) is not None:
            yield from ((part, name, value) for name, value in places.items(part))
    while type(place.owner) in MUTABLE_CONTAINERS:
        if not places.is_small(place.owner):
            return
        container = copy.copy(place.owner)
        if new is ABSENT:
            delete_item(container, place.key)
        else:
            container[place.key] = new
        place, new = place.parent, container
    yield place.owner, place.key, new
