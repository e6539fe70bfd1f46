"""Fails a step that has stored a value which looks like a list or a dict, but cannot be saved.

Those are the repeated fields and maps of messages, and a defaultdict whose factory is no class. The hook collects the
ones that a step passes around. If one is still in use when the step ends, the state is searched for it.
"""

import sys
import threading
from collections import defaultdict
from typing import Any

from paxos_rsm.machines.upgrade import FORMAT
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.problems import GUIDE
from paxos_rsm.services.write_checks.search import attribute_with, is_field
from paxos_rsm.util.running import RUNNING

FIELD = "a field of a message. Store a copy, made with list() or dict()"
FACTORY = "a defaultdict whose factory is not a class. Use one such as int or list, or dict.setdefault"


class _Loose(threading.local):
    values: dict[int, object] | None = None
    """By ``id``. The end of a step or of an undo resets it."""


LOOSE = _Loose()


def loose(value: Any) -> Any:
    if type(value) is defaultdict:
        is_loose = not isinstance(value.default_factory, type | None)
    else:
        is_loose = type(value) is not list and is_field(value)
    if is_loose and RUNNING.step_ms is not None and RUNNING.format >= FORMAT:
        if LOOSE.values is None:
            LOOSE.values = {}
        LOOSE.values[id(value)] = value
    return value


def stored_loose_value(declaration: StateDeclaration, service: object) -> TypeError | None:
    """Returns the error for the step that has just ended, if any."""
    # The first object is a baseline. A value with no more references than that is not stored, and needs no search.
    values = [object()]
    if LOOSE.values is not None:
        values += LOOSE.values.values()
    LOOSE.values = None
    counts = list(map(sys.getrefcount, values))
    in_use = [value for value, count in zip(values, counts, strict=True) if count > counts[0]]
    fields = list(filter(is_field, in_use))
    factories = [each for each in in_use if not is_field(each)]
    for suspects, description in (fields, FIELD), (factories, FACTORY):
        attribute = attribute_with(declaration, service, suspects, as_values=True) if suspects else None
        if attribute is not None:
            return TypeError(f"self.{attribute} cannot be saved, because it has {description} {GUIDE}")
    return None
