"""The effect of a command: what it changed, so that a server can make the same changes without running it.

Each change of a container leaves a note in the journal. At the end of the command, the notes of each container become
one :class:`Patch`. Patches have the final values and paths, and parents come first. So a container needs no patch if it
has left the state, or if the patch of a parent contains all of it.
"""

import operator
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Any, TypeAlias

import msgspec

from paxos_rsm.objects.state.containers import ANYTHING, ENCODE, TrackedDict
from paxos_rsm.objects.state.journal import Journal, Mutation, Note, View
from paxos_rsm.objects.state.loans import Cell
from paxos_rsm.objects.state.locations import Locator, NodePath, assign_locations, is_dict, node_in, values_in
from paxos_rsm.objects.state.portable import SCALARS
from paxos_rsm.objects.state.shapes import Shape, encodable, encoder_of
from paxos_rsm.objects.state.stack import LARGE_STACK, is_on_dedicated_stack, retry_on_overflow

PatchKey: TypeAlias = int | bytes
"""The name of an attribute, an encoded key, or a position."""
PatchStep: TypeAlias = tuple[Mutation, PatchKey, bytes]

SET, DELETE, INSERT, _, REPLACE = Mutation  # faster than attributes of the class
WITH_VALUE = (SET, INSERT)


class Patch(msgspec.Struct, array_like=True):
    """The changes of one container. An empty path stands for the attributes of the object."""

    path: list[PatchKey]
    steps: list[PatchStep]


class Effect(msgspec.Struct, array_like=True):
    """Everything that one call or timeout did to one object."""

    answer: bytes
    patches: list[Patch]
    armed: list[int]
    """The timers that were set, and the leases that were renewed."""
    name: str = ""
    """The object in a folder. Empty: the call changed none, or there is no folder."""
    deletes: bool = False
    """Whether that object does not exist afterwards."""
    timers_made: int = 0
    """The folder's count of timers afterwards."""
    steps: "list[Effect]" = []
    """For the load of a whole folder: the effects on its objects."""
    clears: bool = False
    """Whether it deletes the object or folder that ``--object`` names."""
    later_answers: list[bytes] = []
    """The answers to the next calls of the frame, if this effect has their changes, too."""
    replaces: bool = False
    """Whether it loads a dump, which ends a quarantine."""

    def encoded(self) -> bytes:
        return ENCODE(self)


DECODE_EFFECT = msgspec.msgpack.Decoder(Effect).decode


class _RunningView(View):
    """The state during a command, when dicts still contain their deleted keys."""

    def content(self, container: Any) -> Any:
        return container.settled_content() if is_dict(container) else container.content


_ENCODE_RUNNING = encoder_of(_RunningView(0, {}))


class PatchWriter:
    """Turns the notes of the command that has just ended into patches.

    Invariant: applying the patches to the state before the command gives the state after it, including the order of
    dicts and sets.
    """

    def __init__(self, state: dict[str, Any], shapes: Mapping[str, Shape]) -> None:
        self._state = state
        self._shapes = shapes
        self._journal: Journal = state["_journal"]
        self._written: set[int] = set()
        """The ids of the containers that a patch contains completely."""

    def patches(self) -> list[Patch]:
        """Returns one patch for the replaced attributes, and one for each changed container, parents first."""
        return retry_on_overflow(self._patches)  # hashing or comparing a deep key recurses

    def _patches(self) -> list[Patch]:
        """Groups the notes by container, and builds a patch for each one that is still in the state.

        It may run a second time after a RecursionError, so it first forgets what it has written.
        """
        self._written.clear()
        state, patches = self._state, []
        by_target: dict[int, list[Note]] = {}
        for note in self._journal.notes or ():
            by_target.setdefault(id(note.target), []).append(note)
        if notes := by_target.pop(id(state), None):
            steps: dict[str, PatchStep] = {}
            for note in notes:
                if (name := note.key) not in steps:
                    steps[name] = SET, name.encode(), self._encode_value(self._shapes[name], state[name])
            patches.append(Patch([], list(steps.values())))
        locator = Locator(state, self._shapes)
        located: list[tuple[int, int, NodePath, list[Note]]] = []  # sorts by depth, then by first change
        for notes in by_target.values():
            if path := locator.path(notes[0].target):
                located.append((len(path), len(located), path, notes))
        for _, _, path, notes in sorted(located):
            keys = []
            for parent, key, node in path:
                if id(node) in self._written:
                    break  # an earlier patch contains this container
                keys.append(key.encode() if parent is state else self._path_key(parent, key))
            else:
                patches.append(Patch(keys, self._changes(node, notes) or self._whole_content(node)))
        return patches

    def _changes(self, target: Any, notes: list[Note]) -> list[PatchStep] | None:
        """Returns the steps for the notes of one container, or None if the patch needs its whole content."""
        if type(target) is Cell:
            return [
                (SET, 0, bytes(target.content))
            ]  # a step is (mutation, key, data), and a cell has no keys
        for note in notes:
            if note.mutation is REPLACE:
                return None
        has_keys, steps = is_dict(target), []
        shape = target.value_shape
        for note in _net_changes(notes) if has_keys and len(notes) > 1 else notes:
            key = self._encode_key(target, note.key) if has_keys else operator.index(note.key)
            if key is None:
                return None
            data = self._encode_value(shape, note.value) if note.mutation in WITH_VALUE else b""
            steps.append((note.mutation, key, data))
        return steps

    def _whole_content(self, target: Any) -> list[PatchStep]:
        """Returns the steps that empty a container and then add all of its elements."""
        steps: list[PatchStep] = [(REPLACE, 0, b"")]
        mutation = SET if is_dict(target) else INSERT
        for key, value in values_in(target):
            where = self._encode_value(target.key_shape, key) if is_dict(target) else key
            steps.append((mutation, where, self._encode_value(target.value_shape, value)))
        return steps

    def _encode_value(self, shape: Any, value: Any) -> bytes:
        """Encodes a stored value. A container is encoded whole, so it is marked as needing no separate patch."""
        if shape is ANYTHING:  # the values behind the elements of a set
            return b""
        if type(value) in SCALARS and shape.to_encode is None:
            return ENCODE([value])
        if shape.is_collection or shape.has_records:
            self._written.add(id(node_in(value)))
        value = encodable(value, shape)
        return _ENCODE_RUNNING(value if shape.is_collection else [value])

    def _encode_key(self, target: Any, key: Any) -> bytes | None:
        """Encodes a dict key. Returns None if the decoded key would not find its entry, such as NaN, or 1.0 for 1."""
        if type(key) is target.key_shape.exact and type(key) is not float:
            return ENCODE([key])
        try:
            data = self._encode_value(target.key_shape, key)
            return data if target.key_shape.decode(data, self._journal) == key else None
        except (TypeError, ValueError, OverflowError):
            return None

    def _path_key(self, parent: Any, key: Any) -> Any:
        """Returns one element of a patch's path: the encoded key, or a position if there is no usable key."""
        return (self._encode_key(parent, key) or list(parent).index(key)) if is_dict(parent) else key


def _net_changes(notes: Iterable[Note]) -> list[Note]:
    """Reduces a dict's changes to at most one deletion and one final value for each key.

    All deletions come first, and new keys keep their order, so the result builds the same dict.
    """
    deleted: dict[Any, Note] = {}
    values: dict[Any, Note] = {}
    for note in notes:
        if note.mutation is DELETE:
            values.pop(note.key, None)
            deleted[note.key] = note
        elif note.key in values:  # The dict keeps the first of two equal keys, such as 0.0 and -0.0.
            values[note.key] = Note(note.target, SET, values[note.key].key, note.value)
        else:
            values[note.key] = note
    return [*deleted.values(), *values.values()]


def apply_patches(state: dict[str, Any], shapes: Mapping[str, Shape], patches: Sequence[Patch]) -> None:
    """Applies the patches of an effect to an object. The journal can undo them, and snapshots are unaffected."""
    journal: Journal = state["_journal"]
    journal.loans.clear()  # the application may have read the object
    mark, checksum = len(journal.changes), journal.checksum
    try:
        _apply(state, shapes, patches)
    except RecursionError:  # in a deep key; the result must not depend on this server's free stack
        if is_on_dedicated_stack():
            raise
        journal.end(mark, undo=True)
        journal.checksum = checksum
        LARGE_STACK.run(_apply, state, shapes, patches)


def _apply(state: dict[str, Any], shapes: Mapping[str, Shape], patches: Iterable[Patch]) -> None:
    """Applies each step of each patch to the attribute, cell or collection that the patch's path names."""
    journal: Journal = state["_journal"]
    key: Any
    for patch in patches:
        if not patch.path:  # replaces whole attributes
            for _, key, data in patch.steps:
                name = key.decode()
                journal.changes.append((state.__setitem__, (name, state[name])))
                state[name] = value = shapes[name].decode(data, journal)
                if type(value) not in SCALARS:
                    assign_locations(value, None, name)
            continue
        target = _container_at(state, patch.path)
        for mutation, key, data in patch.steps:
            if type(target) is Cell:
                target.write(msgspec.Raw(data))
            elif mutation is REPLACE:
                target.clear()
            else:
                position = key if type(key) is int else target.key_shape.decode(key, journal)
                value = target.value_shape.decode(data, journal) if data else None
                target.apply_step(mutation, position, value)
                if target.location is not None and type(value) not in SCALARS:
                    assign_locations(value, target.location, position)  # saves a search of the state later


def _container_at(state: dict[str, Any], path: list[Any]) -> Any:
    """Follows the path of a patch from the object's attributes, and returns the container at its end."""
    target: Any = state
    for key in path:
        if target is state:
            value = state[key.decode()]
        elif not is_dict(target):
            value = target.content[key]
        elif isinstance(key, int):
            [(_, value)] = islice(values_in(target), key, key + 1)
        else:
            value = TrackedDict.__getitem__(target, target.key_shape.decode(key, state["_journal"]))
        target = node_in(value)
    return target
