"""Draws calls of a replicated object from the types of its methods, for ``simulate(Inventory)``."""

import datetime
import decimal
import math
import operator
import uuid
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any

from paxos_rsm.objects import Replicated
from paxos_rsm.objects.codec.elements import DictNode, ElementsNode, TupleNode
from paxos_rsm.objects.codec.models import constraints_of, pydantic_fields
from paxos_rsm.objects.codec.node import TypeNode
from paxos_rsm.objects.codec.records import RecordNode
from paxos_rsm.objects.codec.scalars import EnumNode, LiteralNode
from paxos_rsm.objects.codec.unions import AnyNode, UnionNode
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.methods import Method, Outcome
from paxos_rsm.objects.replicated import NotInFolder

NOT_IN_FOLDER = NotInFolder.__name__.encode()
"""A correct class may raise this error too, because a simulation has only one object."""
BOUND_NAMES = ("gt", "ge", "lt", "le")
"""The attributes of a constraint that bound a number. Each is also a function in ``operator``."""
ITEMS_MAX = 3
"""Maximum number of items in a collection."""
DEPTH_MAX = 4
"""Depth from which optional parts are left out, because a type may contain itself."""
INTEGER_LOW = -5
"""The lowest integer that is drawn if there is no lower bound, and the upper bound allows it."""
INTEGER_SPAN = 10
"""The distance from the lowest integer to the highest if a bound is missing."""
FLOATS = (0.0, 1.0, -2.5, 60.0, 1e300)
TEXTS = ("a", "b", "c", "", "ä", "a longer text")
"""There are few texts, so that calls often have equal arguments."""

SCALAR_DRAWS: Mapping[str, Callable[[Random], Any]] = {
    "NoneType": lambda rnd: None,
    "bool": lambda rnd: rnd.random() < 0.5,
    **dict.fromkeys(["str", "PurePath", "SecretStr"], lambda rnd: rnd.choice(TEXTS)),
    **dict.fromkeys(["bytes", "bytearray", "SecretBytes"], lambda rnd: rnd.choice(TEXTS).encode()),
    **dict.fromkeys(["IPv4Address", "IPv4Network"], lambda rnd: f"127.0.0.{rnd.randint(1, 3)}"),
    **dict.fromkeys(["IPv6Address", "IPv6Network"], lambda rnd: f"::{rnd.randint(1, 3)}"),
    "AnyUrl": lambda rnd: f"http://localhost/{rnd.randint(1, 3)}",
    "UUID": lambda rnd: uuid.UUID(int=rnd.randint(0, 3)),
    "Decimal": lambda rnd: decimal.Decimal(rnd.randint(-500, 500)) / 100,
    "datetime": lambda rnd: datetime.datetime(2026, 1, rnd.randint(1, 3), tzinfo=datetime.UTC),
    "date": lambda rnd: datetime.date(2026, 1, rnd.randint(1, 3)),
    "time": lambda rnd: datetime.time(rnd.randint(0, 23)),
    "timedelta": lambda rnd: datetime.timedelta(seconds=rnd.randint(0, 60)),
}
"""How to draw each remaining type, by the name of its class or of a base class."""


class DrawnCalls:
    """A CommandWorkload that calls all commands and queries of a replicated class with random arguments."""

    def __init__(self, cls: type[Replicated]) -> None:
        self._definition = definition_of(cls)
        methods = [each for each in self._definition.methods.values() if not each.name.startswith("_")]
        methods += self._definition.lease_commands.values()
        self._commands = [each for each in methods if each.is_command]
        self._queries = [each for each in methods if not each.is_command]
        self._queries += self._definition.events.values()
        if not self._commands:
            raise TypeError(f"{cls.__name__} has no command; declare a method with @command")

    def command(self, rnd: Random, _client: int, _number: int) -> bytes:
        return _draw_call(rnd, rnd.choice(self._commands))

    def query(self, rnd: Random) -> bytes:
        if not self._queries:
            return b""
        return _draw_call(rnd, rnd.choice(self._queries))

    def answered(self, command: bytes, answer: bytes) -> None:
        """Raises if the method has raised an exception that it does not declare, or has returned the wrong type."""
        outcome = answer[0]
        if outcome == Outcome.FAILED and NOT_IN_FOLDER not in answer:
            raise AssertionError(answer[1:].decode())
        if outcome == Outcome.RETURNED:
            method_name = command.partition(b"\0")[0]
            self._definition.calls[method_name].result(answer)  # decoding the result checks its type

    def queried(self, request: bytes, answer: bytes) -> None:
        if request:
            self.answered(request, answer)


def _draw_call(rnd: Random, method: Method) -> bytes:
    """Returns an encoded call of a method with random arguments."""
    values = {name: _draw(rnd, node, 0) for name, node in method.binding.nodes.items()}
    return method.call(*method.binding.spread(values))


def _draw(rnd: Random, node: TypeNode, depth: int, constraints: Sequence[Any] = ()) -> Any:
    """Draws a value of a type. ``depth`` limits recursive types, and ``constraints`` are those of a model's field."""
    parts = list(node.parts.values())
    match node:
        case AnyNode():
            return rnd.choice(TEXTS)
        case LiteralNode():
            return rnd.choice(list(node.values or ()))
        case EnumNode():
            return rnd.choice(list(node.cls))
        case UnionNode() if depth >= DEPTH_MAX and "NoneType" in node.parts:
            return None
        case UnionNode():
            return _draw(rnd, rnd.choice(parts), depth + 1, constraints)
        case ElementsNode():
            collection = node.classes[0]
            return collection(_draw_items(rnd, parts[0], depth))
        case TupleNode():
            return tuple(_draw(rnd, item, depth + 1) for item in parts)
        case DictNode():
            keys = _draw_items(rnd, parts[0], depth)
            return {key: _draw(rnd, parts[1], depth + 1) for key in keys}
        case RecordNode():
            return _draw_record(rnd, node, depth)
        case _:
            return _draw_scalar(rnd, node, constraints)


def _draw_items(rnd: Random, item: TypeNode, depth: int) -> list[Any]:
    if depth >= DEPTH_MAX:
        return []
    count = rnd.randint(0, ITEMS_MAX)
    return [_draw(rnd, item, depth + 1) for _ in range(count)]


def _draw_record(rnd: Random, node: RecordNode, depth: int) -> Any:
    constraints = {name: constraints_of(field) for name, field in pydantic_fields(node.cls).items()}
    values = {}
    for name, part in node.parts.items():
        values[name] = _draw(rnd, part, depth + 1, constraints.get(name, ()))
    return node.constructed(values)


def _draw_scalar(rnd: Random, node: TypeNode, constraints: Sequence[Any]) -> Any:
    if issubclass(node.cls, int | float) and node.cls is not bool:
        bounds = _bounds_of([*node.limits, *constraints])
        draw_number = _draw_integer if issubclass(node.cls, int) else _draw_float
        return node.cls(draw_number(rnd, bounds))
    for cls in node.cls.__mro__:
        if cls.__name__ in SCALAR_DRAWS:
            return node.converted(SCALAR_DRAWS[cls.__name__](rnd))
    raise TypeError(f"no values can be drawn for {node.name}; give simulate a workload")


def _bounds_of(constraints: Sequence[Any]) -> dict[str, Any]:
    """Returns the bounds by name, as in ``{"ge": 0}``. Of two bounds with one name, the later one counts."""
    bounds = {}
    for constraint in constraints:
        for name in BOUND_NAMES:
            bound = getattr(constraint, name, None)
            if bound is not None:
                bounds[name] = bound
    return bounds


def _draw_integer(rnd: Random, bounds: Mapping[str, Any]) -> int:
    lows = []
    if "ge" in bounds:
        lows.append(math.ceil(bounds["ge"]))
    if "gt" in bounds:
        lows.append(math.floor(bounds["gt"]) + 1)
    highs = []
    if "le" in bounds:
        highs.append(math.floor(bounds["le"]))
    if "lt" in bounds:
        highs.append(math.ceil(bounds["lt"]) - 1)
    low = max(lows, default=INTEGER_LOW)
    high = min(highs, default=low + INTEGER_SPAN)
    if high < low and not lows:
        low = high - INTEGER_SPAN
    if high < low:
        raise _no_number_within(bounds)
    return rnd.randint(low, high)


def _draw_float(rnd: Random, bounds: Mapping[str, Any]) -> float:
    """Draws one of the usual floats or one of the bounds. If the bounds exclude them all, draws one near the bounds."""
    candidates = _within(bounds, [*FLOATS, *bounds.values()])
    if not candidates:
        candidates = _within(bounds, _floats_near(bounds))
    if not candidates:
        raise _no_number_within(bounds)
    return rnd.choice(candidates)


def _floats_near(bounds: Mapping[str, Any]) -> list[float]:
    """Returns the mean of the bounds, and the neighbours of each."""
    edges = [float(bound) for bound in bounds.values()]
    floats = [sum(edges) / len(edges)]
    for edge in edges:
        floats += [edge - 1, math.nextafter(edge, -math.inf), math.nextafter(edge, math.inf), edge + 1]
    return floats


def _within(bounds: Mapping[str, Any], candidates: list[float]) -> list[float]:
    for name, bound in bounds.items():
        satisfies = getattr(operator, name)
        candidates = [each for each in candidates if satisfies(each, bound)]
    return candidates


def _no_number_within(bounds: Mapping[str, Any]) -> TypeError:
    return TypeError(f"no number can be drawn within the bounds {dict(bounds)}; give simulate a workload")
