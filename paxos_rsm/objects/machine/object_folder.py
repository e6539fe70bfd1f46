"""The state machine of many objects of one class: ``--object carts/=shop:Cart``.

The objects share a journal, and with it the time, the running hash and the list of new timers. So the work for an entry
of the log does not depend on their number.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from decimal import getcontext
from functools import partial
from hashlib import blake2b
from itertools import chain
from typing import Any, TypeVar

import msgspec
from sortedcontainers import SortedList

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import Position, Timeout
from paxos_rsm.machines.slices import cut
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.folder import Folder, Placed
from paxos_rsm.objects.json_state import state_to_json
from paxos_rsm.objects.json_values import JsonReader
from paxos_rsm.objects.machine.caches import Caches
from paxos_rsm.objects.machine.calls import MethodCalls
from paxos_rsm.objects.machine.object_machine import MISSING, ObjectMachine
from paxos_rsm.objects.machine.operations import DUMP, OPERATION, FolderDump, replace_state
from paxos_rsm.objects.machine.stored_object import framed, unframed
from paxos_rsm.objects.methods import RETURNED, refusal
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.containers import ANYTHING, NodePlace, TrackedDict
from paxos_rsm.objects.state.effects import Effect, PatchWriter
from paxos_rsm.objects.state.journal import Mutation, View
from paxos_rsm.objects.state.shapes import Shape, encodable, encoder_of, pieces
from paxos_rsm.objects.state.sizes import BUDGET, estimated_bytes, sample
from paxos_rsm.objects.state.stack import with_room
from paxos_rsm.objects.state.value_caches import without_filling

R = TypeVar("R")
PART_BYTES = 64 * 1024
"""Size of the parts of a snapshot. Small objects share one, since each part takes time."""
OBJECT_BYTES = 1_000
"""Approximate memory of an object in a folder, without its values."""
TIMERS, TIMERS_MADE = "_timers", "_timers_made"


class ObjectFolder(ObjectMachine):
    """An ObjectMachine whose calls begin with the name of an object and a zero byte. An empty name is for Folder.

    Between calls, :attr:`object` is one in its first state. The others are made from it. It answers queries for those
    that do not exist, and counts the timers of all, so that no number is used twice.

    A snapshot has a snapshot of this object, the names of the attributes, and then the name and the attributes of each
    other object.
    """

    def __init__(self, replicated: Replicated) -> None:
        self._all_shapes = definition_of(type(replicated)).shapes
        """Also those of attributes that some servers do not have yet."""
        self._folder = Folder()
        self._folder_calls = _FolderCalls(definition_of(Folder), Caches(self._folder), getcontext(), {})
        super().__init__(replicated)
        if vars(replicated)[TIMERS]:
            raise ConfigError(f"{self._name}.__init__ sets a timer; in a folder, only commands can set them")

    def _take(self, replicated: Replicated) -> None:
        super()._take(replicated)
        journal = self._journal
        journal.deletes = False
        self._objects: TrackedDict = TrackedDict(journal, ANYTHING, ANYTHING)
        self._timers: TrackedDict = TrackedDict(journal, ANYTHING, ANYTHING)
        """The name of the object that has set each timer."""
        self._objects.place = self._timers.place = NodePlace(None, "")  # in no object, so they get no patches
        self._in_order = SortedList()
        """The names of the objects."""
        vars(self._folder).update(_journal=journal, objects=self._objects, in_order=self._in_order)
        self._first = self._first_contents(self._all_shapes)

    def _first_contents(self, attributes: Iterable[str]) -> dict[str, Any]:
        state, shapes = vars(self.object), self._all_shapes
        return {name: shapes[name].decoded(shapes[name].parts(state[name])) for name in attributes}

    def _made(self, name: str, attributes: dict[str, Any]) -> Placed:
        """Makes an object. Attributes that are not given have their first values."""
        made = object.__new__(type(self.object))
        state = vars(made)
        state["_journal"] = self._journal
        for each, content in (self._first | attributes).items():
            state[each] = self._all_shapes[each].load(content, self._journal)
        state[TIMERS] = _Timers(state[TIMERS], self._timers, name)
        return Placed(made, self._journal.views_made)

    # ---- calls ---------------------------------------------------------------------------------------------

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[bytes]:
        """Executes commands. An object exists from its first change on."""
        answers = []
        for index, command in enumerate(commands, at.index):
            name, _, call = command.partition(b"\0")
            if not name and not call.startswith(OPERATION):
                answers += self._folder_calls.execute(self._folder, [call], [(at.slot, index)])
            elif call.startswith(b"_"):
                answers.append(self._calls.not_callable(call))  # before `_change`, which writes to the object
            else:
                answers += self._change(
                    name.decode(errors="replace"), partial(self._run, call, (at.slot, index))
                )
        return answers

    def _run(self, call: bytes, position: tuple[int, int]) -> list[bytes]:
        return self._calls.execute(self.object, [call], [position])

    def _addressed(self, call: bytes) -> tuple[str, bytes]:
        name, _, rest = call.partition(b"\0")
        return name.decode(errors="replace"), rest

    def _change(self, name: str, run: Callable[[], R]) -> R:
        """Executes a command of an object, which is :attr:`object` meanwhile."""
        journal, first = self._journal, self.object
        if journal.notes is not None:
            self._note_change(name)
        mark = journal.begin_from_log()
        placed: Placed | None = self._objects.get(name)
        if placed is None:
            placed = self._objects[name] = self._made(name, {})
            journal.record(self._in_order.remove, name)
            self._in_order.add(name)
        if placed.seen < journal.views_made:
            journal.leave_to_views(placed)
        unchanged = len(journal.changes)
        placed.content[TIMERS_MADE] = vars(first)[TIMERS_MADE]
        self.object = placed.object
        try:
            answer = run()
        finally:
            if journal.notes is not None:
                self._caches.clear(self.object)
            self.object = first
        placed.changed_at = journal.at
        vars(first)[TIMERS_MADE] = placed.content[TIMERS_MADE]
        if journal.deletes:
            journal.deletes = False
            self._folder.delete(name)
        journal.end(mark, undo=len(journal.changes) == unchanged)  # a new object without changes disappears
        return answer

    def query(self, request: bytes) -> bytes:
        """See ObjectMachine."""
        name, _, call = request.partition(b"\0")
        if call == DUMP:
            return self._dump(name.decode(errors="replace"))
        if not name:
            return self._folder_calls.query(self._folder, call, self.executor.limit_query)
        placed: Placed | None = self._objects.get(name.decode(errors="replace"))
        first = self.object
        self.object = first if placed is None else placed.object
        try:
            return super().query(call)
        finally:
            self.object = first

    def part_of(self, request: bytes) -> object:
        """See DividedStateMachine. Each object is a part."""
        name = request.partition(b"\0")[0]
        if not name:
            return super().part_of(request)
        placed: Placed | None = self._objects.get(name.decode(errors="replace"))
        return placed and (placed, placed.changed_at, self._queries_changed)

    # ---- effects -------------------------------------------------------------------------------------------

    def can_batch(self, _call: bytes | Timeout) -> bool:
        """See ObjectMachine. An effect concerns one object of a folder."""
        return False

    def _note_change(self, name: str) -> None:
        """Notes the object of a call. Also lets the journal undo what :meth:`_change` keeps after a failed command."""
        journal, first = self._journal, vars(self.object)
        journal.note(self._objects, Mutation.SET, name)
        journal.record(first.__setitem__, TIMERS_MADE, first[TIMERS_MADE])
        if (placed := self._objects.get(name)) is not None:
            journal.record(placed.content.__setitem__, TIMERS_MADE, placed.content[TIMERS_MADE])
            journal.record(setattr, placed, "changed_at", placed.changed_at)

    def _effect(self, answer: bytes) -> Effect:
        journal = self._journal
        name = next((note.key for note in journal.notes or () if note.target is self._objects), "")
        placed: Placed | None = self._objects.get(name)
        patches = [] if placed is None else PatchWriter(placed.content, self._all_shapes).patches()
        return Effect(
            answer, patches, journal.armed.copy(), name, placed is None, vars(self.object)[TIMERS_MADE]
        )

    def _patch(self, effect: Effect) -> None:
        def patch_object() -> None:
            ObjectMachine._patch(self, effect)
            vars(self.object)[TIMERS_MADE] = effect.timers_made
            self._journal.record(setattr, self._journal, "deletes", False)  # a change keeps a new object
            self._journal.deletes = effect.deletes

        if effect.name:
            self._change(effect.name, patch_object)
        elif effect.timers_made > vars(self.object)[TIMERS_MADE]:
            self._count_timers_from(effect.timers_made)
        for step in effect.steps:
            self._patch(step)

    # ---- dump, load and delete -----------------------------------------------------------------------------

    def _document(self, name: str) -> dict[str, Any] | None:
        if not name:
            objects = {each: self._document(each) for each in self._in_order}
            return {"objects": objects, "timers_made": vars(self.object)[TIMERS_MADE]}
        placed: Placed | None = self._objects.get(name)
        return None if placed is None else state_to_json(self._definition, placed.object)

    def _load(self, name: str, document: Any) -> Effect:
        if not name:
            return self._load_all(JsonReader().read(document, FolderDump, "$"))
        self._journal.begin_notes()
        self._change(name, lambda: replace_state(self.object, document, self._shapes))
        return self._effect(RETURNED)

    def _load_all(self, dump: FolderDump) -> Effect:
        self._count_timers_from(timers_made := max(dump.timers_made, vars(self.object)[TIMERS_MADE]))
        steps = [self._delete(name) for name in list(self._in_order)]
        for name, document in dump.objects.items():
            try:
                if not name or "\0" in name:
                    raise ValueError("no object can have this name")
                steps.append(self._load(name, document))
            except (TypeError, ValueError) as error:
                raise ValueError(f"objects[{name[:100]!r}]: {error}") from None
        return Effect(RETURNED, [], list(self._timers), timers_made=timers_made, steps=steps)

    def _count_timers_from(self, timers_made: int) -> None:
        first = vars(self.object)
        self._journal.record(first.__setitem__, TIMERS_MADE, first[TIMERS_MADE])
        first[TIMERS_MADE] = timers_made

    def _delete(self, name: str) -> Effect:
        if not name:
            return super()._delete(name)
        self._journal.begin_notes()
        if not self._folder.delete(name):
            raise ValueError(MISSING)
        return self._effect(RETURNED)

    def timer_count(self) -> int:
        """See ObjectMachine."""
        return len(self._timers)

    # ---- timers and forms ----------------------------------------------------------------------------------

    def _convert(self, attributes: Collection[str], convert: Callable[[str, Any], Any]) -> None:
        super()._convert(attributes, convert)
        names = [name for name in attributes if name not in (TIMERS, TIMERS_MADE)]
        self._first |= self._first_contents(names)
        for placed in self._objects.values() if names else ():
            if placed.seen < self._journal.views_made:
                self._journal.leave_to_views(placed)
            placed.content |= {name: convert(name, placed.content[name]) for name in names}

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """See ObjectMachine."""
        for timeout in timeouts:
            run = partial(super().time_out, [timeout], at)
            if timeout.timer in self._timers and not self.has_effects:
                self._change(self._timers[timeout.timer], run)
            else:
                run()

    def _fire(self, timer: int, at: Position, stopped: str = "") -> bytes:
        fire = partial(super()._fire, timer, at, stopped)
        return self._change(self._timers[timer], fire) if self.has_effects else fire()

    def _owner(self, timer: int) -> dict[str, Any]:
        name = self._timers.get(timer)
        return vars(self.object) if name is None else self._objects[name].content

    # ---- snapshots -----------------------------------------------------------------------------------------

    def snapshot(self) -> Iterator[bytes]:
        """See ObjectMachine."""
        first = framed(b"".join(self._parts(self._view(), self._header())))
        return cut(chain([first], self._parts_of_all()), PART_BYTES)

    def _parts_of_all(self) -> Iterator[bytes]:
        return self._parts_in(self._journal.view({}), self._objects, self._shapes)

    def _parts_in(self, view: View, objects: TrackedDict, shapes: Mapping[str, Shape]) -> Iterator[bytes]:
        encode = encoder_of(view)
        yield framed(encode(list(shapes)))
        for some in pieces(objects, view):
            for name, placed in some:
                yield framed(name.encode())
                for attribute, shape in shapes.items():
                    # Commands may run between two parts, so each time the view says what the object was.
                    value = encodable(view.content(placed)[attribute], shape, view.narrowing)
                    for piece in pieces(value, view):
                        yield framed(encode(piece))
                    yield framed(b"")
                yield b""  # lets the server do other work

    def restore(self, chunks: Iterable[bytes]) -> None:
        """See ObjectMachine."""
        parts = unframed(chunks)
        super().restore([next(parts, b"")])
        try:
            without_filling(partial(self._read_objects, parts))
        except (TypeError, ValueError, LookupError, RecursionError) as error:
            raise self._other_state(error) from None
        self._in_order.update(self._objects)
        self._journal.armed = list(self._timers)
        self._check_timers(self._owner(timer)[TIMERS][timer].call for timer in self._timers)
        self._check_members()

    def _read_objects(self, parts: Iterator[bytes]) -> None:
        attributes = msgspec.msgpack.decode(next(parts, b""), type=list[str])
        while name := next(parts, b"").decode():
            found = {each: list(iter(partial(next, parts, b""), b"")) for each in attributes}
            known = {
                each: shape.decoded(found[each]) for each, shape in self._shapes.items() if each in found
            }
            self._objects.content[name] = with_room(self._made, name, known)

    def size(self) -> tuple[int, int]:
        """See ObjectMachine."""
        count, some = len(self._objects), sample(self._objects.content.values())
        values = (placed.content[name] for placed in some for name in self._shapes)
        found = sum(estimated_bytes(value, BUDGET // len(some)) for value in values)
        return count, count * (OBJECT_BYTES + found // max(len(some), 1))

    def digest(self) -> bytes:
        """See ObjectMachine."""
        digest = blake2b(super().digest(), digest_size=16)
        for part in self._parts_of_all():
            digest.update(part)
        return digest.digest()


class _FolderCalls(MethodCalls):
    """The methods of Folder."""

    def _unknown(self, name: bytes, _what: str) -> bytes:
        shown = name[:100].decode(errors="replace")
        return refusal(
            f"a folder has no {shown!r}; name an object in it, as in client.object(Cart, 'carts/42')"
        )


class _Timers(TrackedDict):
    """The timers of an object in a folder, which also knows to whom each timer belongs."""

    __slots__ = ("_all", "_name")

    def __init__(self, timers: TrackedDict, all_timers: TrackedDict, name: str) -> None:
        super().__init__(timers._journal, timers._key, timers._value)
        self.content = timers.content
        self._all = all_timers
        self._name = name
        all_timers.content.update(dict.fromkeys(timers.content, name))

    def __setitem__(self, timer: int, scheduled: Any) -> None:
        if (owner := self._all.get(timer, self._name)) != self._name:
            raise ValueError(f"timers: the object {owner!r} has the id {timer}; choose an unused one")
        super().__setitem__(timer, scheduled)
        self._all[timer] = self._name

    def _redo(self, mutation: Mutation, timer: int, scheduled: Any) -> None:
        super()._redo(mutation, timer, scheduled)
        if mutation is Mutation.SET:
            self._all[timer] = self._name

    def __delitem__(self, timer: int) -> None:
        super().__delitem__(timer)
        del self._all[timer]
