"""The state of a folder: its objects, their template, and an index of their timers."""

from collections.abc import Iterable
from typing import Any

from sortedcontainers import SortedList

from paxos_rsm.objects.folder import Folder, FolderEntry
from paxos_rsm.objects.json_state import TIMERS, TIMERS_MADE
from paxos_rsm.objects.machine.local_class import LocalClass
from paxos_rsm.objects.machine.rules import Conversions
from paxos_rsm.objects.machine.stored_object import StoredObject
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.containers import ANYTHING, NodeLocation, TrackedDict
from paxos_rsm.objects.state.journal import Journal, Mutation
from paxos_rsm.objects.state.sizes import BUDGET, estimated_bytes, sample

OBJECT_BYTES = 1_000
"""Approximate memory of an object in a folder, without its values."""


class StoredFolder(StoredObject):
    """Many objects with one form and one journal. :attr:`object` is the *template*, of which new objects are copies."""

    def __init__(self, replicated: Replicated, local: LocalClass) -> None:
        self.folder = Folder()
        super().__init__(replicated, local)

    def _adopt(self) -> None:
        """Makes the object the template of an empty folder."""
        super()._adopt()
        journal = self.journal
        journal.deletes = False
        self.entries: TrackedDict = TrackedDict(journal, ANYTHING, ANYTHING)
        self.timers: TrackedDict = TrackedDict(journal, ANYTHING, ANYTHING)
        """The name of the object that has set each timer."""
        self.entries.location = self.timers.location = NodeLocation(None, "")  # so they get no patches
        self.in_order = SortedList()
        """The names of the objects."""
        vars(self.folder).update(_journal=journal, objects=self.entries, in_order=self.in_order)
        self._initial = self._initial_contents(self.rules.shapes)

    def _initial_contents(self, attributes: Iterable[str]) -> dict[str, Any]:
        """Returns the template's attributes as content for ``Shape.load``, which makes a copy for each new object."""
        state, shapes = vars(self.object), self.rules.shapes
        return {name: shapes[name].decoded(shapes[name].parts(state[name])) for name in attributes}

    def new_entry(self, name: str, attributes: dict[str, Any]) -> FolderEntry:
        """Creates an object from decoded attributes. The other attributes get the template's values."""
        instance = object.__new__(type(self.object))
        state = vars(instance)
        state["_journal"] = self.journal
        for each, content in (self._initial | attributes).items():
            state[each] = self.rules.shapes[each].load(content, self.journal)
        state[TIMERS] = _Timers(self.journal, state[TIMERS], self.timers, name)
        return FolderEntry(instance, self.journal.view_count)

    def _convert(self, conversions: Conversions) -> None:
        """Replaces each attribute in ``conversions`` by its function's result, in the template and in every object.

        The timer counter is converted only in the template, which counts for the whole folder. Objects created later
        start from the converted values, and running snapshots keep the old ones. Converting an object's timers gives an
        ordinary tracked dict, so it is wrapped again to keep the folder's timer index up to date.
        """
        super()._convert(conversions)
        conversions = {name: each for name, each in conversions.items() if name != TIMERS_MADE}
        self._initial |= self._initial_contents(conversions)
        for owner, entry in self.entries.items() if conversions else ():
            if entry.last_view < self.journal.view_count:
                self.journal.copy_for_views(entry)
            entry.content |= {name: convert(entry.content[name]) for name, convert in conversions.items()}
            if type(timers := entry.content[TIMERS]) is not _Timers:
                entry.content[TIMERS] = _Timers(self.journal, timers, self.timers, owner)

    def size(self) -> tuple[int, int]:
        """Returns the number of objects, and their memory in bytes as estimated from a sample."""
        count, sampled = len(self.entries), sample(self.entries.content.values())
        values = (entry.content[name] for entry in sampled for name in self.form.shapes)
        sampled_bytes = sum(estimated_bytes(value, BUDGET // len(sampled)) for value in values)
        return count, count * (OBJECT_BYTES + sampled_bytes // max(len(sampled), 1))


class _Timers(TrackedDict):
    """The timers of one object in a folder. It also keeps the folder's index from timer to object up to date."""

    __slots__ = ("_all", "_name")

    def __init__(self, journal: Journal, timers: TrackedDict, all_timers: TrackedDict, name: str) -> None:
        """Takes over the ``timers`` of the object ``name``, and adds them to the folder's index ``all_timers``."""
        super().__init__(journal, timers.key_shape, timers.value_shape)
        self.content = timers.content
        self._all = all_timers
        self._name = name
        all_timers.content.update(dict.fromkeys(timers.content, name))

    def __setitem__(self, timer: int, scheduled: Any) -> None:
        """Stores and indexes a timer. Raises ValueError if another object has its ID, as an edited dump may cause."""
        if (owner := self._all.get(timer, self._name)) != self._name:
            raise ValueError(f"timers: the object {owner!r} has the id {timer}; choose an unused one")
        super().__setitem__(timer, scheduled)
        self._all[timer] = self._name

    def apply_step(self, mutation: Mutation, timer: int, scheduled: Any) -> None:
        """Applies one step of an effect, and indexes a new timer. A deletion goes through ``__delitem__``."""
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
