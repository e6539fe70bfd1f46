"""Finds the path from an object's attributes to a container, without searching the state.

A container never gets another parent, because storing it makes a copy. So it needs a :class:`NodePlace` only once.
Places are made on demand, which costs nothing while no effects are recorded. Each path is verified against the state.
"""

import operator
from collections.abc import Iterable
from typing import Any, TypeAlias

from paxos_rsm.objects.state.containers import NodePlace, StateNode, TrackedDict, TrackedSet
from paxos_rsm.objects.state.events import Events
from paxos_rsm.objects.state.journal import Mutation
from paxos_rsm.objects.state.portable import SCALARS

REPLACE = Mutation.REPLACE

NodePath: TypeAlias = list[tuple[Any, Any, StateNode]]
"""From the attributes down: each parent, the key or index in it, and the container there."""


def node_in(value: Any) -> Any:
    """Returns the container that has the content of a stored value. None: the value cannot change."""
    cls = type(value)
    if issubclass(cls, StateNode):
        return value
    return value.elements if TrackedSet in cls.__mro__ or issubclass(cls, Events) else None  # no ABC check


def is_dict(node: Any) -> bool:
    """Whether a container is a TrackedDict. ``isinstance`` is slow for abstract classes."""
    return type(node.content) is dict


def shape_in(node: Any) -> Any:
    """Returns the shape of the values in a dict, list or deque. A cell has none."""
    return node._value if is_dict(node) else getattr(node, "_item", None)


def values_in(node: Any) -> Iterable[tuple[Any, Any]]:
    """Returns the keys or indexes of a dict, list or deque, with the stored values."""
    return node._settled().items() if is_dict(node) else enumerate(node.content)


def place(value: Any, parent: NodePlace | None, key: Any) -> None:
    """Gives places to the containers in a stored value that have none."""
    if (node := node_in(value)) is not None:
        node.place = node.place or NodePlace(parent, key)
        shape = shape_in(node)
        for inner, each in values_in(node) if shape and (shape.is_collection or shape.has_records) else ():
            place(each, node.place, inner)


class Locator:
    """Locates containers in the state of an object at the end of a command."""

    def __init__(self, state: dict[str, Any], attributes: Iterable[str]) -> None:
        self._state = state
        self._unplaced = iter(attributes)
        """The attributes that may have containers without a place."""
        self._indexes: dict[int, dict[NodePlace | None, int]] = {}
        """For the lists that were searched, by id: the index of each element."""
        self._removed: set[NodePlace | None] = set()
        """The places of the elements that were taken out of lists, which need no search."""
        for note in state["_journal"].notes or ():
            if type(note.value) not in SCALARS:
                if note.target is state:
                    place(note.value, None, note.key)
                elif note.target.place is not None:
                    place(note.value, note.target.place, note.key)
            elif note.mutation is REPLACE and note.target.place is not None:
                place(note.target, note.target.place, None)
            if note.old is not None and (node := node_in(note.old)) is not None:
                self._removed.add(node.place)

    def path(self, node: StateNode) -> NodePath | None:
        """Returns the path to a container. None: it is no longer in the state."""
        while node.place is None and (name := next(self._unplaced, "")):
            place(self._state.get(name), None, name)
        return None if node.place is None else self._path_to(node.place)

    def _path_to(self, wanted: NodePlace) -> NodePath | None:
        parent: Any
        if wanted.parent is None:
            path, parent = [], self._state
            node = node_in(parent.get(wanted.key))
        else:
            path = self._path_to(wanted.parent) or []
            if not path or wanted in self._removed:
                return None
            parent = path[-1][2]
            if is_dict(parent):
                node = node_in(TrackedDict.get(parent, wanted.key))  # without lending a record
            else:
                node = self._element(parent, wanted)
        if node is None or node.place is not wanted:
            return None
        path.append((parent, wanted.key, node))
        return path

    def _element(self, parent: Any, wanted: NodePlace) -> Any:
        """Returns the element with a place, and corrects its index. The ends come before a search, for queues."""
        content = parent.content
        for index in (operator.index(wanted.key), 0, -1):
            if -len(content) <= index < len(content) and node_in(content[index]).place is wanted:
                break
        else:
            if id(content) not in self._indexes:
                self._indexes[id(content)] = {node_in(each).place: at for at, each in enumerate(content)}
            if wanted not in self._indexes[id(content)]:
                return None
            index = self._indexes[id(content)][wanted]
        wanted.key = index % len(content)
        return node_in(content[index])
