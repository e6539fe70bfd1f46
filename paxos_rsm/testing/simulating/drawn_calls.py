"""Draws calls of a replicated object from the types of its methods, for ``simulate(Inventory)``."""

import datetime
import decimal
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

EXPECTED = NotInFolder.__name__.encode()
"""An error of correct classes, because a simulation has only one object."""
LIMITS = ("gt", "ge", "lt", "le")
ITEMS_MAX = 3
DEPTH_MAX = 4
"""Depth at which optional parts are left out, because a type may contain itself."""
NAMES = ("a", "b", "c", "", "ä", "a longer text")
"""Few texts, so that calls often have equal arguments."""


class DrawnCalls:
    """A workload that calls all commands and queries of a class with random arguments."""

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
        return _call(rnd, rnd.choice(self._commands))

    def query(self, rnd: Random) -> bytes:
        return _call(rnd, rnd.choice(self._queries)) if self._queries else b""

    def answered(self, command: bytes, answer: bytes) -> None:
        """Raises AssertionError if a method has raised an exception that it does not declare, or has a wrong result."""
        if answer[0] == Outcome.FAILED and EXPECTED not in answer:
            raise AssertionError(answer[1:].decode())
        if answer[0] == Outcome.RETURNED:
            self._definition.calls[command.partition(b"\0")[0]].result(answer)

    def queried(self, request: bytes, answer: bytes) -> None:
        if request:
            self.answered(request, answer)


def _call(rnd: Random, method: Method) -> bytes:
    """Returns an encoded call of a method with random arguments."""
    values = {name: _draw(rnd, node, 0) for name, node in method.binding.nodes.items()}
    return method.call(*method.binding.spread(values))


def _draw(rnd: Random, node: TypeNode, depth: int, constraints: Sequence[Any] = ()) -> Any:
    """Draws a value of a type. ``depth`` limits recursive types, and ``constraints`` are those of a model's field."""
    parts = list(node.parts.values())

    def some(item: TypeNode) -> list[Any]:
        count = rnd.randint(0, ITEMS_MAX) if depth < DEPTH_MAX else 0
        return [_draw(rnd, item, depth + 1) for _ in range(count)]

    match node:
        case AnyNode():
            return rnd.choice(NAMES)
        case LiteralNode():
            return rnd.choice(list(node.values or ()))
        case EnumNode():
            return rnd.choice(list(node.cls))
        case UnionNode():
            if depth >= DEPTH_MAX and "NoneType" in node.parts:
                return None
            return _draw(rnd, rnd.choice(parts), depth + 1, constraints)
        case ElementsNode():
            return node.classes[0](some(parts[0]))
        case TupleNode():
            return tuple(_draw(rnd, item, depth + 1) for item in parts)
        case DictNode():
            return {each: _draw(rnd, parts[1], depth + 1) for each in some(parts[0])}
        case RecordNode():
            limits = {name: constraints_of(field) for name, field in pydantic_fields(node.cls).items()}
            fields = node.parts.items()
            return node.constructed(
                {name: _draw(rnd, each, depth + 1, limits.get(name, ())) for name, each in fields}
            )
    if issubclass(node.cls, int | float) and node.cls is not bool:
        return _number(rnd, node.cls, [*node.limits, *constraints])
    for cls in node.cls.__mro__:
        if cls.__name__ in SIMPLE:
            return node.converted(SIMPLE[cls.__name__](rnd))
    raise TypeError(f"no values can be drawn for {node.name}; give simulate a workload")


def _number(rnd: Random, cls: Any, constraints: Sequence[Any]) -> Any:
    """Draws a number within its bounds. An integer without any is from -5 to 5."""
    pairs = [(name, getattr(each, name, None)) for each in constraints for name in LIMITS]
    bounds: dict[str, Any] = {name: bound for name, bound in pairs if bound is not None}
    if issubclass(cls, int):
        low = bounds.get("ge", bounds.get("gt", -6) + 1)
        return cls(rnd.randint(low, max(low, bounds.get("le", bounds.get("lt", low + 11) - 1))))
    candidates = [0.0, 1.0, -2.5, 60.0, 1e300, *bounds.values()]
    for name, bound in bounds.items():
        candidates = [each for each in candidates if getattr(operator, name)(each, bound)]
    return cls(rnd.choice(candidates))


SIMPLE: Mapping[str, Callable[[Random], Any]] = {
    "NoneType": lambda rnd: None,
    "bool": lambda rnd: rnd.random() < 0.5,
    **dict.fromkeys(["str", "PurePath", "SecretStr"], lambda rnd: rnd.choice(NAMES)),
    **dict.fromkeys(["bytes", "bytearray", "SecretBytes"], lambda rnd: rnd.choice(NAMES).encode()),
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
"""By the name of a class or of one of its bases."""
