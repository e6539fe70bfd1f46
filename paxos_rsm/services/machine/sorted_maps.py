"""Gives protobuf's maps an order in the steps and queries of a service (terms of format 4).

The order in which a map is iterated and serialized differs by process. Protobuf has no setting for that, so this module
replaces methods of its classes. All other code, and steps under earlier terms, get the original behaviour.
"""

from collections.abc import Iterator
from functools import cache, wraps
from typing import Any
from weakref import WeakSet

from google.protobuf.message import Message
from google.protobuf.struct_pb2 import Struct

from paxos_rsm.machines.upgrade import THIRD_FORMAT
from paxos_rsm.services.messages.schema import can_have_map
from paxos_rsm.util.running import RUNNING
from paxos_rsm.v1.paxos_pb2 import Hello

_visited: WeakSet[type] = WeakSet()


@cache
def sort_maps_for(_service: type) -> None:
    """Covers all messages that are loaded when a class is first used, because a command may build any of them."""
    _sort_containers()
    for cls in _subclasses_of(Message):
        if cls not in _visited:
            _visited.add(cls)
            descriptor = getattr(cls, "DESCRIPTOR", None)
            if descriptor is not None and can_have_map(descriptor):
                _sort_output(cls, "SerializeToString")
                _sort_output(cls, "SerializePartialToString")


@cache
def _sort_containers() -> None:
    """One class holds all maps of scalars, and another all maps of messages."""
    _sort_keys(type(Hello().machine_versions))
    _sort_keys(type(Struct().fields))


def _sort_keys(container: Any) -> None:
    """``items``, ``values``, ``popitem`` and the conversion to JSON all follow ``__iter__``."""
    keys = container.__iter__
    text = container.__repr__

    def sorted_keys(self: Any) -> Any:
        return iter(sorted(keys(self))) if RUNNING.format > THIRD_FORMAT else keys(self)

    def sorted_text(self: Any) -> Any:
        return repr(dict(self)) if RUNNING.format > THIRD_FORMAT else text(self)

    container.__iter__ = sorted_keys
    container.__repr__ = sorted_text


def _sort_output(cls: type, name: str) -> None:
    """A wrapper in the base class would slow down every message of the server."""
    serialize = getattr(cls, name)

    @wraps(serialize)
    def sorted_serialize(self: Message, **options: Any) -> Any:
        if RUNNING.format > THIRD_FORMAT:
            options["deterministic"] = True
        return serialize(self, **options)

    setattr(cls, name, sorted_serialize)


def _subclasses_of(base: Any) -> Iterator[type]:
    for cls in base.__subclasses__():
        yield cls
        yield from _subclasses_of(cls)
