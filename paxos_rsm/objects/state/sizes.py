"""Estimates the memory of a state from a sample, so that monitoring costs the same for any size."""

from collections import deque
from itertools import islice
from sys import getsizeof
from typing import Any

from paxos_rsm.objects.codec.instances import fields_of
from paxos_rsm.objects.state.containers import Tracked, TrackedSet
from paxos_rsm.objects.state.events import Events

SAMPLED = 16
"""Maximum number of elements that are measured in one collection."""
BUDGET = 2_000
"""Maximum number of values that are measured in one attribute, not counting the fields of the deepest ones."""


def estimated_bytes(value: Any, budget: int = BUDGET) -> int:
    """Returns the approximate memory of a value, with its parts. A part that is shared counts each time."""
    value = value.elements if isinstance(value, TrackedSet | Events) else value
    value = value.content if isinstance(value, Tracked) else value
    if budget < 1:
        return getsizeof(value)
    if isinstance(value, dict | list | tuple | deque | frozenset):
        parts = sample(value, min(SAMPLED, budget))
        scale = len(value) / max(len(parts), 1)
        parts += sample(value.values(), len(parts)) if isinstance(value, dict) else []
    else:
        names = fields_of(type(value)) or getattr(type(value), "model_fields", ())
        parts, scale = [getattr(value, name, None) for name in names], 1
    # At least halving the budget also limits the depth.
    sampled = sum(estimated_bytes(each, budget // max(len(parts), 2)) for each in parts)
    return getsizeof(value) + round(sampled * scale)


def sample(values: Any, count: int = SAMPLED) -> list[Any]:
    """Returns the oldest and the newest elements of a collection."""
    if len(values) <= count or isinstance(values, frozenset):
        return list(islice(values, count))
    return [*islice(values, count // 2), *islice(reversed(values), count - count // 2)]
