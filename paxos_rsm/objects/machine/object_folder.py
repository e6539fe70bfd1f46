"""The state machine of many objects of one class: ``--object carts/=shop:Cart``.

The objects share a journal, and with it the time, the running hash and the list of new timers. So the work for an entry
of the log does not depend on their number.
"""

from collections.abc import Callable, Sequence
from decimal import getcontext
from functools import partial
from typing import Any, TypeVar

import msgspec

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import Position, Timeout
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.folder import Folder, FolderEntry
from paxos_rsm.objects.json_state import TIMERS, TIMERS_MADE, document_as, state_to_json
from paxos_rsm.objects.machine.caches import Caches
from paxos_rsm.objects.machine.calls import MethodCalls
from paxos_rsm.objects.machine.folder_snapshots import FolderSnapshots
from paxos_rsm.objects.machine.object_machine import MISSING, ObjectMachine
from paxos_rsm.objects.machine.operations import DUMP, OPERATION, FolderDump, replace_state
from paxos_rsm.objects.machine.stored_folder import StoredFolder
from paxos_rsm.objects.methods import RETURNED, Method, refusal
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.effects import Effect, PatchWriter
from paxos_rsm.objects.state.journal import Journal, Mutation

R = TypeVar("R")


class ObjectFolder(ObjectMachine):
    """An ObjectMachine whose calls begin with the name of an object and a zero byte. An empty name is for Folder.

    Between calls, :attr:`object` is the *template*: an object in its initial state. New objects are copies of it. It
    answers queries for objects that do not exist, and counts the timers of all, so that no number is used twice.
    """

    stored: StoredFolder
    _stored_class = StoredFolder
    _snapshots_class = FolderSnapshots

    def __init__(self, replicated: Replicated) -> None:
        """``replicated`` becomes the template. Raises ConfigError if its constructor has set a timer."""
        super().__init__(replicated)
        self._folder_calls = _FolderCalls(definition_of(Folder), Caches(Folder()), getcontext(), {})
        if vars(replicated)[TIMERS]:
            raise ConfigError(
                f"{self.local.name}.__init__ sets a timer; in a folder, only commands can set them"
            )

    # ---- calls ---------------------------------------------------------------------------------------------

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[bytes]:
        """Executes each command on the object that it names, or on the Folder if the name is empty.

        Returns their answers. An object exists from its first change on. Private commands are refused.
        """
        answers = []
        for index, command in enumerate(commands, at.index):
            name, _, call = command.partition(b"\0")
            if not name and not call.startswith(OPERATION):
                answers += self._folder_calls.execute(self.stored.folder, [call], [(at.slot, index)])
            elif call.startswith(b"_"):
                answers.append(
                    self.stored.calls.not_callable(call)
                )  # before `_run_on`, which writes to the object
            else:
                run = partial(self._run, call, (at.slot, index))
                answers += self._run_on(name.decode(errors="replace"), run)
        return answers

    def _run(self, call: bytes, position: tuple[int, int]) -> list[bytes]:
        return self.stored.calls.execute(self.object, [call], [position])

    def _name_of(self, call: bytes | Timeout) -> str:
        """Returns the name of the object that a call addresses, or that has set the timer."""
        return self._split_name(call)[0] if isinstance(call, bytes) else str(self.stored.timers[call.timer])

    def _split_name(self, call: bytes) -> tuple[str, bytes]:
        name, _, rest = call.partition(b"\0")
        return name.decode(errors="replace"), rest

    def _run_on(self, name: str, run: Callable[[], R]) -> R:
        """Calls ``run`` with ``self.object`` switched from the template to the object ``name``, and returns its result.

        A missing object is created first, and is kept only if ``run`` changes it. The object is deleted afterwards if
        ``run`` has asked for that.
        """
        journal, template = self.stored.journal, self.object
        if journal.notes is not None:
            self._note_object(name)
        mark = journal.begin_from_log()
        entry: FolderEntry | None = self.stored.entries.get(name)
        if entry is None:
            entry = self.stored.entries[name] = self.stored.new_entry(name, {})
            journal.record(self.stored.in_order.remove, name)
            self.stored.in_order.add(name)
        if entry.last_view < journal.view_count:
            journal.copy_for_views(entry)
        changes_before = len(journal.changes)
        entry.content[TIMERS_MADE] = vars(template)[TIMERS_MADE]
        self.object = entry.object
        try:
            answer = run()
        finally:
            if journal.notes is not None:
                self.stored.caches.clear(self.object)
            self.object = template
        entry.changed_at = journal.at
        vars(template)[TIMERS_MADE] = entry.content[TIMERS_MADE]
        if journal.deletes:
            journal.deletes = False
            self.stored.folder.delete(name)
        journal.end(mark, undo=len(journal.changes) == changes_before)  # drops a new, unchanged object
        return answer

    def query(self, request: bytes) -> bytes:
        """Runs a query of the named object, or of the template if it does not exist. An empty name is for Folder."""
        name, call = self._split_name(request)
        if call == DUMP:
            return self._dump(name)
        if not name:
            return self._folder_calls.query(self.stored.folder, call, self.executor.limit_query)
        entry: FolderEntry | None = self.stored.entries.get(name)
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
        entry: FolderEntry | None = self.stored.entries.get(name.decode(errors="replace"))
        return entry and (entry, entry.changed_at, self._queries_changed)

    # ---- effects -------------------------------------------------------------------------------------------

    def can_batch(self, _call: bytes | Timeout) -> bool:
        """Calls never share an effect, because an effect concerns one object of the folder."""
        return False

    def _note_object(self, name: str) -> None:
        """Notes which object the effect is for. Also makes the bookkeeping of :meth:`_run_on` undoable."""
        journal, template = self.stored.journal, vars(self.object)
        journal.note(self.stored.entries, Mutation.SET, name)
        journal.record(template.__setitem__, TIMERS_MADE, template[TIMERS_MADE])
        if (entry := self.stored.entries.get(name)) is not None:
            journal.record(entry.content.__setitem__, TIMERS_MADE, entry.content[TIMERS_MADE])
            journal.record(setattr, entry, "changed_at", entry.changed_at)

    def _effect(self, answer: bytes) -> Effect:
        """Returns the effect of the call that has just ended, on the object that :meth:`_note_object` has noted."""
        journal = self.stored.journal
        name = next((note.key for note in journal.notes or () if note.target is self.stored.entries), "")
        entry: FolderEntry | None = self.stored.entries.get(name)
        patches = [] if entry is None else PatchWriter(entry.content, self.stored.rules.shapes).patches()
        timer_count, deletes = vars(self.object)[TIMERS_MADE], entry is None
        return Effect(answer, patches, journal.armed.copy(), name, deletes, timer_count)

    def _patch(self, effect: Effect) -> None:
        """Applies an effect to the object that it names, which may create or delete that object.

        An effect without a name, such as that of loading a whole folder, can only raise the count of timers.
        """
        apply = super()._patch

        def patch_object() -> None:
            apply(effect)
            vars(self.object)[TIMERS_MADE] = effect.timers_made
            self.stored.journal.assign(
                self.stored.journal, "deletes", effect.deletes
            )  # also keeps a new object

        if effect.name:
            if self.stored.rules.undoes_timer_count:
                self._note_object(effect.name)
            self._run_on(effect.name, patch_object)
        elif effect.timers_made > vars(self.object)[TIMERS_MADE]:
            self._set_timer_count(effect.timers_made)

    # ---- dump, load and delete -----------------------------------------------------------------------------

    def document(self, name: str) -> dict[str, Any] | None:
        """Returns the dump of an object, or None if it does not exist. An empty name dumps the whole folder."""
        if not name:
            objects = {each: self.document(each) for each in self.stored.in_order}
            return {"objects": objects, "timers_made": vars(self.object)[TIMERS_MADE]}
        entry: FolderEntry | None = self.stored.entries.get(name)
        return None if entry is None else state_to_json(self.stored.rules, entry.object)

    def _load(self, name: str, document: Any) -> Effect:
        """Replaces the object ``name`` by the dump ``document``, creating it if necessary. Returns the effect.

        The journal notes the changes as it does for a command. The effect is marked with ``replaces``, so that applying
        it also ends a quarantine. An empty name loads the whole folder.
        """
        if not name:
            return self._load_all(document_as(FolderDump, document))
        self.stored.journal.begin_notes()
        self._run_on(name, lambda: replace_state(self.object, document, self.stored.form.shapes))
        return msgspec.structs.replace(self._effect(RETURNED), replaces=True)

    def _load_all(self, dump: FolderDump) -> Effect:
        """Deletes all objects and loads those of a dump. Returns the effect."""
        self._set_timer_count(timers_made := max(dump.timers_made, vars(self.object)[TIMERS_MADE]))
        steps = [self._delete(name) for name in list(self.stored.in_order)]
        for name, document in dump.objects.items():
            try:
                if not name or "\0" in name:
                    raise ValueError("no object can have this name")
                steps.append(self._load(name, document))
            except (TypeError, ValueError) as error:
                raise ValueError(f"objects[{name[:100]!r}]: {error}") from None
        return Effect(RETURNED, [], list(self.stored.timers), timers_made=timers_made, steps=steps)

    def _set_timer_count(self, timers_made: int) -> None:
        """Sets the folder's counter for timer IDs, which the template holds, so that the journal can undo it."""
        template = vars(self.object)
        self.stored.journal.record(template.__setitem__, TIMERS_MADE, template[TIMERS_MADE])
        template[TIMERS_MADE] = timers_made

    def _delete(self, name: str) -> Effect:
        """Deletes an object, and returns the effect. An empty name deletes the whole folder."""
        if not name:
            return super()._delete(name)
        self.stored.journal.begin_notes()
        if not self.stored.folder.delete(name):
            raise ValueError(MISSING)
        return self._effect(RETURNED)

    def timer_count(self) -> int:
        return len(self.stored.timers)

    # ---- timers --------------------------------------------------------------------------------------------

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """Handles notices. In old logs without effects, it also fires each timer on the object that has set it."""
        for timeout in timeouts:
            run = partial(super().time_out, [timeout], at)
            if timeout.timer in self.stored.timers and not self.stored.form.has_effects:
                self._run_on(self.stored.timers[timeout.timer], run)
            else:
                run()

    def _fire(self, timer: int, at: Position, stopped: str = "") -> bytes:
        """Fires a timer on the object that has set it. In old logs, :meth:`time_out` has selected that object."""
        fire = partial(super()._fire, timer, at, stopped)
        return self._run_on(self.stored.timers[timer], fire) if self.stored.form.has_effects else fire()

    def _owner(self, timer: int) -> dict[str, Any]:
        """Returns the state of the object that has set a timer, or that of the template if the timer is unknown."""
        name = self.stored.timers.get(timer)
        return vars(self.object) if name is None else self.stored.entries[name].content


class _FolderCalls(MethodCalls):
    """Runs the methods of the folder itself, ``names`` and ``delete``."""

    def _attempt(self, journal: Journal, method: Method, replicated: Any, arguments: bytes) -> bytes:
        """Runs a command once. In old logs without effects, it uses the call encoding that all servers know."""
        if journal.definition.replays_commands:  # then all servers must accept the same calls
            method = journal.definition.for_all_servers(method)
        return super()._attempt(journal, method, replicated, arguments)

    def _unknown(self, name: bytes, _what: str) -> bytes:
        shown = name[:100].decode(errors="replace")
        return refusal(
            f"a folder has no {shown!r}; name an object in it, as in client.object(Cart, 'carts/42')"
        )
