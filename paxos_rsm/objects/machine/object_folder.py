"""The state machine of many objects of one class: ``--object carts/=shop:Cart``.

The objects share a journal, and with it the time, the running hash and the list of new timers. So the work for an entry
of the log does not depend on their number.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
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
from paxos_rsm.objects.folder import Folder, FolderEntry
from paxos_rsm.objects.json_state import TIMERS, TIMERS_MADE, document_as, state_to_json
from paxos_rsm.objects.machine.caches import Caches
from paxos_rsm.objects.machine.calls import MethodCalls
from paxos_rsm.objects.machine.object_machine import MISSING, ObjectMachine
from paxos_rsm.objects.machine.operations import DUMP, OPERATION, FolderDump, replace_state
from paxos_rsm.objects.machine.rules import Conversions
from paxos_rsm.objects.machine.stored_object import framed, unframed
from paxos_rsm.objects.methods import RETURNED, Method, refusal
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.containers import ANYTHING, NodeLocation, TrackedDict
from paxos_rsm.objects.state.effects import Effect, PatchWriter
from paxos_rsm.objects.state.journal import Journal, Mutation, View
from paxos_rsm.objects.state.shapes import Shape, encodable, encoder_of, pieces
from paxos_rsm.objects.state.sizes import BUDGET, estimated_bytes, sample
from paxos_rsm.objects.state.stack import retry_on_overflow
from paxos_rsm.objects.state.value_caches import without_filling

R = TypeVar("R")
PART_BYTES = 64 * 1024
"""Size of the parts of a snapshot. Small objects share one, since each part takes time."""
OBJECT_BYTES = 1_000
"""Approximate memory of an object in a folder, without its values."""


class ObjectFolder(ObjectMachine):
    """An ObjectMachine whose calls begin with the name of an object and a zero byte. An empty name is for Folder.

    Between calls, :attr:`object` is the *template*: an object in its initial state. New objects are copies of it. It
    answers queries for objects that do not exist, and counts the timers of all, so that no number is used twice.

    A snapshot has a snapshot of the template, the names of the attributes, and then the name and the attributes of each
    other object.
    """

    def __init__(self, replicated: Replicated) -> None:
        self._folder = Folder()
        self._folder_calls = _FolderCalls(definition_of(Folder), Caches(self._folder), getcontext(), {})
        super().__init__(replicated)
        if vars(replicated)[TIMERS]:
            raise ConfigError(f"{self._name}.__init__ sets a timer; in a folder, only commands can set them")

    def _adopt(self, replicated: Replicated) -> None:
        """Makes an object the template of an empty folder."""
        super()._adopt(replicated)
        journal = self._journal
        journal.deletes = False
        self._objects: TrackedDict = TrackedDict(journal, ANYTHING, ANYTHING)
        self._timers: TrackedDict = TrackedDict(journal, ANYTHING, ANYTHING)
        """The name of the object that has set each timer."""
        self._objects.location = self._timers.location = NodeLocation(None, "")  # so they get no patches
        self._in_order = SortedList()
        """The names of the objects."""
        vars(self._folder).update(_journal=journal, objects=self._objects, in_order=self._in_order)
        self._initial = self._initial_contents(self._rules.shapes)

    def _initial_contents(self, attributes: Iterable[str]) -> dict[str, Any]:
        """Returns the template's attributes as content for ``Shape.load``, which makes a copy for each new object."""
        state, shapes = vars(self.object), self._rules.shapes
        return {name: shapes[name].decoded(shapes[name].parts(state[name])) for name in attributes}

    def _new_entry(self, name: str, attributes: dict[str, Any]) -> FolderEntry:
        """Creates an object from decoded attributes. The other attributes get the template's values."""
        instance = object.__new__(type(self.object))
        state = vars(instance)
        state["_journal"] = self._journal
        for each, content in (self._initial | attributes).items():
            state[each] = self._rules.shapes[each].load(content, self._journal)
        state[TIMERS] = _Timers(self._journal, state[TIMERS], self._timers, name)
        return FolderEntry(instance, self._journal.view_count)

    # ---- calls ---------------------------------------------------------------------------------------------

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[bytes]:
        """Executes commands. An object exists from its first change on."""
        answers = []
        for index, command in enumerate(commands, at.index):
            name, _, call = command.partition(b"\0")
            if not name and not call.startswith(OPERATION):
                answers += self._folder_calls.execute(self._folder, [call], [(at.slot, index)])
            elif call.startswith(b"_"):
                answers.append(self._calls.not_callable(call))  # before `_run_on`, which writes to the object
            else:
                run = partial(self._run, call, (at.slot, index))
                answers += self._run_on(name.decode(errors="replace"), run)
        return answers

    def _run(self, call: bytes, position: tuple[int, int]) -> list[bytes]:
        return self._calls.execute(self.object, [call], [position])

    def _name_of(self, call: bytes | Timeout) -> str:
        return self._split_name(call)[0] if isinstance(call, bytes) else str(self._timers[call.timer])

    def _split_name(self, call: bytes) -> tuple[str, bytes]:
        name, _, rest = call.partition(b"\0")
        return name.decode(errors="replace"), rest

    def _run_on(self, name: str, run: Callable[[], R]) -> R:
        """Calls ``run`` while :attr:`object` is the object ``name``. Creates and deletes that object as needed."""
        journal, template = self._journal, self.object
        if journal.notes is not None:
            self._note_object(name)
        mark = journal.begin_from_log()
        entry: FolderEntry | None = self._objects.get(name)
        if entry is None:
            entry = self._objects[name] = self._new_entry(name, {})
            journal.record(self._in_order.remove, name)
            self._in_order.add(name)
        if entry.last_view < journal.view_count:
            journal.copy_for_views(entry)
        changes_before = len(journal.changes)
        entry.content[TIMERS_MADE] = vars(template)[TIMERS_MADE]
        self.object = entry.object
        try:
            answer = run()
        finally:
            if journal.notes is not None:
                self._caches.clear(self.object)
            self.object = template
        entry.changed_at = journal.at
        vars(template)[TIMERS_MADE] = entry.content[TIMERS_MADE]
        if journal.deletes:
            journal.deletes = False
            self._folder.delete(name)
        journal.end(mark, undo=len(journal.changes) == changes_before)  # drops a new, unchanged object
        return answer

    def query(self, request: bytes) -> bytes:
        """Runs a query of the named object, or of the template if it does not exist. An empty name is for Folder."""
        name, call = self._split_name(request)
        if call == DUMP:
            return self._dump(name)
        if not name:
            return self._folder_calls.query(self._folder, call, self.executor.limit_query)
        entry: FolderEntry | None = self._objects.get(name)
        template = self.object
        self.object = template if entry is None else entry.object
        try:
            return self._query(name, call)
        finally:
            self.object = template

    def part_of(self, request: bytes) -> object:
        """Returns a value that changes whenever the object of a waiting query changes (see DividedStateMachine)."""
        name = request.partition(b"\0")[0]
        if not name:
            return super().part_of(request)
        entry: FolderEntry | None = self._objects.get(name.decode(errors="replace"))
        return entry and (entry, entry.changed_at, self._queries_changed)

    # ---- effects -------------------------------------------------------------------------------------------

    def can_batch(self, _call: bytes | Timeout) -> bool:
        """Calls never share an effect, because an effect concerns one object of the folder."""
        return False

    def _note_object(self, name: str) -> None:
        """Notes which object the effect is for. Also makes the bookkeeping of :meth:`_run_on` undoable."""
        journal, template = self._journal, vars(self.object)
        journal.note(self._objects, Mutation.SET, name)
        journal.record(template.__setitem__, TIMERS_MADE, template[TIMERS_MADE])
        if (entry := self._objects.get(name)) is not None:
            journal.record(entry.content.__setitem__, TIMERS_MADE, entry.content[TIMERS_MADE])
            journal.record(setattr, entry, "changed_at", entry.changed_at)

    def _effect(self, answer: bytes) -> Effect:
        """Returns the effect of the call that has just ended, on the object that :meth:`_note_object` has noted."""
        journal = self._journal
        name = next((note.key for note in journal.notes or () if note.target is self._objects), "")
        entry: FolderEntry | None = self._objects.get(name)
        patches = [] if entry is None else PatchWriter(entry.content, self._rules.shapes).patches()
        timer_count, deletes = vars(self.object)[TIMERS_MADE], entry is None
        return Effect(answer, patches, journal.armed.copy(), name, deletes, timer_count)

    def _patch(self, effect: Effect) -> None:
        """Applies an effect to the object that it names."""
        apply = super()._patch

        def patch_object() -> None:
            apply(effect)
            vars(self.object)[TIMERS_MADE] = effect.timers_made
            self._journal.assign(self._journal, "deletes", effect.deletes)  # also keeps a new object

        if effect.name:
            if not self._rules.is_old:  # earlier, an undone transaction still counted its timers
                self._note_object(effect.name)
            self._run_on(effect.name, patch_object)
        elif effect.timers_made > vars(self.object)[TIMERS_MADE]:
            self._set_timer_count(effect.timers_made)

    # ---- dump, load and delete -----------------------------------------------------------------------------

    def document(self, name: str) -> dict[str, Any] | None:
        """Returns the dump of an object, or None if it does not exist. An empty name dumps the whole folder."""
        if not name:
            objects = {each: self.document(each) for each in self._in_order}
            return {"objects": objects, "timers_made": vars(self.object)[TIMERS_MADE]}
        entry: FolderEntry | None = self._objects.get(name)
        return None if entry is None else state_to_json(self._rules, entry.object)

    def _load(self, name: str, document: Any) -> Effect:
        """Replaces an object by a dump, and returns the effect. An empty name loads the whole folder."""
        if not name:
            return self._load_all(document_as(FolderDump, document))
        self._journal.begin_notes()
        self._run_on(name, lambda: replace_state(self.object, document, self._shapes))
        return msgspec.structs.replace(self._effect(RETURNED), replaces=True)

    def _load_all(self, dump: FolderDump) -> Effect:
        """Deletes all objects and loads those of a dump. Returns the effect."""
        self._set_timer_count(timers_made := max(dump.timers_made, vars(self.object)[TIMERS_MADE]))
        steps = [self._delete(name) for name in list(self._in_order)]
        for name, document in dump.objects.items():
            try:
                if not name or "\0" in name:
                    raise ValueError("no object can have this name")
                steps.append(self._load(name, document))
            except (TypeError, ValueError) as error:
                raise ValueError(f"objects[{name[:100]!r}]: {error}") from None
        return Effect(RETURNED, [], list(self._timers), timers_made=timers_made, steps=steps)

    def _set_timer_count(self, timers_made: int) -> None:
        template = vars(self.object)
        self._journal.record(template.__setitem__, TIMERS_MADE, template[TIMERS_MADE])
        template[TIMERS_MADE] = timers_made

    def _delete(self, name: str) -> Effect:
        """Deletes an object, and returns the effect. An empty name deletes the whole folder."""
        if not name:
            return super()._delete(name)
        self._journal.begin_notes()
        if not self._folder.delete(name):
            raise ValueError(MISSING)
        return self._effect(RETURNED)

    def timer_count(self) -> int:
        return len(self._timers)

    # ---- timers and forms ----------------------------------------------------------------------------------

    def _convert(self, conversions: Conversions) -> None:
        """Converts attributes in the template and in every object."""
        super()._convert(conversions)
        conversions = {name: each for name, each in conversions.items() if name != TIMERS_MADE}
        self._initial |= self._initial_contents(conversions)
        for owner, entry in self._objects.items() if conversions else ():
            if entry.last_view < self._journal.view_count:
                self._journal.copy_for_views(entry)
            entry.content |= {name: convert(entry.content[name]) for name, convert in conversions.items()}
            if type(timers := entry.content[TIMERS]) is not _Timers:
                entry.content[TIMERS] = _Timers(self._journal, timers, self._timers, owner)

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """Handles notices. In old logs without effects, it also fires each timer on the object that has set it."""
        for timeout in timeouts:
            run = partial(super().time_out, [timeout], at)
            if timeout.timer in self._timers and not self.has_effects:
                self._run_on(self._timers[timeout.timer], run)
            else:
                run()

    def _fire(self, timer: int, at: Position, stopped: str = "") -> bytes:
        """Fires a timer on the object that has set it. In old logs, :meth:`time_out` has selected that object."""
        fire = partial(super()._fire, timer, at, stopped)
        return self._run_on(self._timers[timer], fire) if self.has_effects else fire()

    def _owner(self, timer: int) -> dict[str, Any]:
        name = self._timers.get(timer)
        return vars(self.object) if name is None else self._objects[name].content

    # ---- snapshots -----------------------------------------------------------------------------------------

    def snapshot(self) -> Iterator[bytes]:
        """Returns the template and all objects as of this call, in parts."""
        first = framed(b"".join(self._parts(self._view(), self._header())))
        return cut(chain([first], self._parts_of_all()), PART_BYTES)

    def _parts_of_all(self) -> Iterator[bytes]:
        return self._parts_in(self._journal.view({}), self._objects, self._shapes)

    def _parts_in(self, view: View, objects: TrackedDict, shapes: Mapping[str, Shape]) -> Iterator[bytes]:
        """Yields the attribute names, and then each object's name and attributes, as of a view."""
        encode = encoder_of(view)
        yield framed(encode(list(shapes)))
        for batch in pieces(objects, view):
            for name, entry in batch:
                yield framed(name.encode())
                for attribute, shape in shapes.items():
                    # Commands may run between two parts, so each time the view says what the object was.
                    value = encodable(view.content(entry)[attribute], shape)
                    for piece in pieces(value, view):
                        yield framed(encode(piece))
                    yield framed(b"")
                yield b""  # lets the server do other work

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Restores the template and then all objects. Raises MachineFailed if they do not fit the class."""
        parts = unframed(chunks)
        super().restore([next(parts, b"")])
        try:
            without_filling(partial(self._read_objects, parts))
        except (TypeError, ValueError, LookupError, RecursionError) as error:
            raise self._snapshot_mismatch(error) from None
        self._in_order.update(self._objects)
        self._journal.armed = list(self._timers)
        self._check_timers(self._owner(timer)[TIMERS][timer].call for timer in self._timers)
        self._check_members()

    def _read_objects(self, parts: Iterator[bytes]) -> None:
        """Reverses :meth:`_parts_in`. An empty part ends each attribute. Unknown attributes are skipped."""
        attributes = msgspec.msgpack.decode(next(parts, b""), type=list[str])
        while name := next(parts, b"").decode():
            raw = {each: list(iter(partial(next, parts, b""), b"")) for each in attributes}
            decoded = {each: shape.decoded(raw[each]) for each, shape in self._shapes.items() if each in raw}
            self._objects.content[name] = retry_on_overflow(self._new_entry, name, decoded)

    def size(self) -> tuple[int, int]:
        """Returns the number of objects, and their memory in bytes as estimated from a sample."""
        count, sampled = len(self._objects), sample(self._objects.content.values())
        values = (entry.content[name] for entry in sampled for name in self._shapes)
        sampled_bytes = sum(estimated_bytes(value, BUDGET // len(sampled)) for value in values)
        return count, count * (OBJECT_BYTES + sampled_bytes // max(len(sampled), 1))

    def digest(self) -> bytes:
        """Returns a hash of the template and all objects."""
        digest = blake2b(super().digest(), digest_size=16)
        for part in self._parts_of_all():
            digest.update(part)
        return digest.digest()


class _FolderCalls(MethodCalls):
    def _attempt(self, journal: Journal, method: Method, replicated: Any, arguments: bytes) -> bytes:
        if journal.definition.replays_commands:  # then all servers must accept the same calls
            method = journal.definition.for_all_servers(method)
        return super()._attempt(journal, method, replicated, arguments)

    def _unknown(self, name: bytes, _what: str) -> bytes:
        shown = name[:100].decode(errors="replace")
        return refusal(
            f"a folder has no {shown!r}; name an object in it, as in client.object(Cart, 'carts/42')"
        )


class _Timers(TrackedDict):
    """The timers of one object in a folder. It also keeps the folder's index from timer to object up to date."""

    __slots__ = ("_all", "_name")

    def __init__(self, journal: Journal, timers: TrackedDict, all_timers: TrackedDict, name: str) -> None:
        super().__init__(journal, timers.key_shape, timers.value_shape)
        self.content = timers.content
        self._all = all_timers
        self._name = name
        all_timers.content.update(dict.fromkeys(timers.content, name))

    def __setitem__(self, timer: int, scheduled: Any) -> None:
        if (owner := self._all.get(timer, self._name)) != self._name:
            raise ValueError(f"timers: the object {owner!r} has the id {timer}; choose an unused one")
        super().__setitem__(timer, scheduled)
        self._all[timer] = self._name

    def apply_step(self, mutation: Mutation, timer: int, scheduled: Any) -> None:
        super().apply_step(mutation, timer, scheduled)
        if mutation is Mutation.SET:
            self._all[timer] = self._name

    def __delitem__(self, timer: int) -> None:
        super().__delitem__(timer)
        del self._all[timer]

    def remove_from_index(self) -> None:
        """Ends the timers of a deleted object. The index may lack some, because 0.3.0 could use an ID twice."""
        for timer in self:
            self._all.pop(timer, None)

    def clear(self) -> None:
        for timer in self:
            del self._all[timer]
        super().clear()
