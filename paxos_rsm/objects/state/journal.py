"""Undoes the changes of a command that raises an exception, and keeps what a snapshot still needs.

Every container records how to undo a change before it makes it. A snapshot reads a :class:`View`, which copies nothing
at first. Before a container's first change after that, it gives the view a copy of its content. The container keeps the
original, so that a command that changes what it iterates over behaves the same with and without a snapshot.
"""

from collections.abc import Callable
from enum import IntEnum
from functools import partial
from random import Random
from typing import Any, Protocol, TypeAlias
from weakref import WeakSet

import msgspec

from paxos_rsm.objects.state.editions import NEWEST
from paxos_rsm.objects.state.safe_messages import safe_to_log
from paxos_rsm.objects.state.stack import LARGE_STACK, is_on_dedicated_stack
from paxos_rsm.objects.state.stored_collections import PLAIN, StoredCollections

ONLY_COMMANDS = "only a command can change the state"

Change: TypeAlias = tuple[Callable[..., object], tuple[Any, ...]]
"""A call that undoes a change."""


class _ReadOnly(list[Change]):
    """The value of :attr:`Journal.changes` outside of commands. It refuses every change."""

    def append(self, _change: Change) -> None:
        raise safe_to_log(TypeError(ONLY_COMMANDS))


READ_ONLY = _ReadOnly()


class Mutation(IntEnum):
    """A kind of change to a container. Effects contain these numbers."""

    SET = 0
    DELETE = 1
    INSERT = 2
    ROTATE = 3
    REPLACE = 4
    """Any change of the whole content. In an effect, it empties the container, and the new content follows."""


class Note(msgspec.Struct):
    """A change that the effect of the running command must contain (``effects.py``)."""

    target: Any
    """A container, or the attributes of the object."""
    mutation: Mutation
    key: Any = None
    value: Any = None
    old: Any = None
    """The element that leaves a list or deque."""


def _shorten(notes: list[Note], length: int) -> None:
    del notes[length:]


class Journaled(Protocol):
    last_view: int
    """The number of the newest view that needs no copy of this content any more."""
    content: Any


class View:
    """The state of an object at one moment."""

    def __init__(self, number: int, fields: dict[str, Any]) -> None:
        self.number = number
        self.fields = fields
        self._replaced: dict[int, Any] = {}

    def keep(self, container: Journaled, content: Any) -> None:
        """Saves a container's ``content`` as of this view, because the container is about to change."""
        self._replaced[id(container)] = content

    def content(self, container: Journaled) -> Any:
        """Returns a container's content at the time of the view. Do not keep the result while commands run."""
        return self._replaced.get(id(container), container.content)


class Journal:
    """The undo log of one object's running command, and the context in which that command runs.

    Commands change the state in place, because copying it for each command would be too slow. The journal makes them
    atomic, and lets the executor undo a round that the log has not decided yet. The objects of a folder share one.

    Invariants:

    1. Each change first appends its undo to ``changes``. :meth:`end` runs the undos in reverse order.
    2. Between commands, ``changes`` refuses to grow, so a query cannot change the state.
    3. Undoing a change also removes it from ``notes``, so an effect contains only the changes that remain.
    4. A :class:`View` gets a copy of a container's content before that content changes.
    """

    __slots__ = (  # every command reads them, and slots are faster
        *("changes", "unsettled", "notes", "nested", "loans", "saved", "stored_collections", "armed"),
        *("is_locked", "is_used_locally", "is_strict", "edition", "all_are_newest", "sizes", "deletes"),
        *(
            "definition",
            "copies",
            "lent_fields",
            "checks_constraints",
            "has_unclear_operator",
            "events_resume_at",
        ),
        *("at", "time_ms", "has_read_time", "checksum", "_random", "_random_before", "_views", "view_count"),
    )

    def __init__(self) -> None:
        self.changes: list[Change] = []
        """The changes of the running command. Outside a command, appending to it raises TypeError."""
        self.unsettled: list[Callable[[], None]] = []  # called at the end of the outermost command
        self._views: WeakSet[View] = WeakSet()
        self.view_count = 0  # views created so far, which is also the number of the newest
        self.is_used_locally = False
        """Whether a command was called outside of a server. Until then, the constructor may be running."""
        self.is_locked = False
        """Whether only the log may start commands."""
        self.is_strict = False
        """Whether the strict rules hold: fixed limits for nesting, and no caches between commands. Only on servers."""
        self.edition = NEWEST
        """The version of the rules by which commands run. An object outside of a server has the newest one."""
        self.sizes: dict[str, int] = {}
        """The declared sizes of attributes, as the log says. They count instead of those in the class."""
        self.checksum = 0
        """CRC-32 of all values that were stored since the last running digest."""
        self.at: tuple[int, ...] = ()
        """The position of the running command in the log."""
        self.all_are_newest = True
        """Whether all servers can execute what this version of paxos_rsm has added."""
        self.time_ms = 0
        """Milliseconds since 1970, as the log says."""
        self.events_resume_at = 0
        """The position after which events continue since the last restore or rescue. Lost events had lower ones."""
        self.has_read_time = False
        """Whether a query has read ``time_ms`` since the server last asked."""
        self.armed: list[int] = []
        """Timers that were set since the state machine was last asked for them."""
        self.stored_collections = StoredCollections()
        self.loans: dict[Any, Any] = {}
        """The records that the running call has borrowed, by their cells (``loans.py``)."""
        self.lent_fields: dict[Any, dict[str, Any]] | None = None
        """During a query: the fields of the flat records among them, as they were lent."""
        self.saved: dict[int, Any] = {}
        """The parts of lent records that the innermost command can restore, by id."""
        self.notes: list[Note] | None = None
        """What the running command has changed. None: its effect is not recorded."""
        self.nested = 0
        """How many commands are running that were called by the program or another command."""
        self.deletes: bool | None = None
        """Whether the running command deletes its object. None: the object is not in a folder."""
        self.definition: Any = None
        """The Definition of the object's class, with the types and the rules of the logged form."""
        self.copies: list[Any] = []
        """The collections that the running command has copied into the state (``moves.py``)."""
        self.checks_constraints = True
        """False while values are stored that were in a state before."""
        self.has_unclear_operator = False
        """Whether the constructor may have relied on ``own += self.items`` to change ``own`` in place."""
        self._random: tuple[tuple[int, ...], Random] | None = None
        self._random_before: tuple[Any, ...] | None = None
        """The state of ``_random`` before the running command, if an earlier one of its transaction has used it."""

    @property
    def converts_keys(self) -> bool:
        """Whether a dict lookup that misses should retry with the key converted to the declared type.

        It is false in constructors and in commands from old logs, whose results must stay as they were.
        """
        return self.notes is not None or self.changes is READ_ONLY or self.is_used_locally

    @property
    def is_new_command(self) -> bool:
        """Whether a command is running for the first time, in the executor or outside a server.

        Only such a command is subject to newer checks. Constructors and commands from old logs must behave as before.
        """
        return self.notes is not None or (self.nested > 0 and not self.is_locked)

    @property
    def is_in_constructor(self) -> bool:
        """Whether the object is getting its initial values: no server has taken it over, and no command is running."""
        return not self.is_locked and not self.nested and self.definition is not None

    @property
    def has_exact_operators(self) -> bool:
        """Whether ``own += self.items`` must change ``own`` in place or fail, instead of creating a new collection.

        It is false in commands from old logs, and while a constructor may be running, because old logs build on it.
        """
        if self.converts_keys:
            return True
        if self.is_locked or self.definition is None:
            return False
        return self.definition.cls.__init__ is object.__init__

    def store_like(self, other: "Journal") -> None:
        """Copies the edition of ``other``, so that values stored with this temporary journal follow the same rules."""
        self.edition = other.edition

    def record(self, undo: Callable[..., object], *arguments: Any) -> None:
        """Records the call that undoes the next change. Raises TypeError outside a command."""
        self.changes.append((undo, arguments))

    def assign(self, target: Any, name: str, value: Any) -> None:
        """Sets an attribute, and records how to undo that."""
        self.changes.append((setattr, (target, name, getattr(target, name))))
        setattr(target, name, value)

    def note(
        self, target: Any, mutation: Mutation, key: Any = None, value: Any = None, old: Any = None
    ) -> None:
        """Notes a change for the effect, if one is being recorded. Hot paths check :attr:`notes` to save the call."""
        if (notes := self.notes) is not None:
            self.changes.append((_shorten, (notes, len(notes))))
            notes.append(Note(target, mutation, key, value, old))

    def begin_notes(self) -> None:
        """Starts to collect a command's changes in ``notes``, from which its effect is built.

        It also turns on ``is_strict``, and resets the new timers and the random generator. An undo restores these.
        """
        before = self.at, self.checksum, self.armed, self.is_strict, self._random
        self.changes.append((self._reset_context, before))
        self.notes, self.armed, self.is_strict, self._random = [], [], True, None

    def _reset_context(self, *values: Any) -> None:
        """Restores the values that :meth:`begin_notes` has saved, when the command is undone."""
        self.at, self.checksum, self.armed, self.is_strict, self._random = values

    def copy_for_views(self, container: Journaled) -> None:
        """Saves a container's content for the snapshots that began since its last change.

        Call it before changing it.
        """
        if views := [view for view in self._views if view.number > container.last_view]:
            content = container.content.copy()
            for view in views:
                view.keep(container, content)
        container.last_view = self.view_count

    def settle_later(self, settle: Callable[[], None]) -> None:
        """Calls a function at the end of the outermost command."""
        self.unsettled.append(settle)

    def note_stored(self, name: str, collection: Any, declared: type | None = None) -> None:
        """Remembers a collection that is being copied into the attribute ``name``.

        A later change of the original would be lost, so the end of the command checks for one. This covers built-in
        collections, and those of exactly the ``declared`` class.
        """
        if type(collection) in PLAIN or type(collection) is declared:
            self.record(self.stored_collections.forget, id(collection))
            if self.is_locked and not self.stored_collections:
                self.settle_later(self.stored_collections.log_changes)
            self.stored_collections.add(name, collection)

    def lock(self) -> None:
        """Ends the construction of an object on a server.

        From now on, only :meth:`begin_from_log` makes it writable.
        """
        self.stored_collections.log_changes()
        self.end(-1)
        self.is_locked, self.is_used_locally = True, False

    def begin(self) -> int:
        """Begins a command that Python code calls directly. Returns its position in the undo log, for :meth:`end`.

        In a server (``is_locked``), only a running command may do that, so a query gets a TypeError. Outside a server,
        this records that the object is now in use. The rest is the same as for a command from the log.
        """
        if self.is_locked and self.changes is READ_ONLY:
            raise safe_to_log(TypeError("a query cannot call a command"))
        self.is_used_locally = not self.is_locked
        return self.begin_from_log()

    def begin_from_log(self) -> int:
        """Begins a command from the log. Returns its mark: -1 if it is outermost, else the number of changes so far."""
        if self.changes is READ_ONLY:
            self.changes = []
            return -1
        return len(self.changes)

    def end(self, mark: int, *, undo: bool = False) -> None:
        """Ends the command that ``mark`` stands for. With ``undo``, first reverts all changes since its beginning."""
        try:
            if undo:
                changes, kept = self.changes, max(mark, 0)
                while len(changes) > kept:
                    revert, arguments = changes[-1]
                    revert(*arguments)
                    del changes[-1]  # only now, because the stack may run out
            if mark < 0:
                self.changes = READ_ONLY
                if self.unsettled:
                    for settle in self.unsettled:
                        settle()
                    self.unsettled = []
        except RecursionError:  # for example, in the hash of a deep key
            if is_on_dedicated_stack():
                raise
            LARGE_STACK.run(partial(self.end, mark, undo=undo))

    def random(self) -> Random:
        """Returns the random generator of the running command. Its seed is the command's position in the log."""
        if self._random is None or self._random[0] != self.at:
            self._random, self._random_before = (self.at, Random(repr(self.at))), None
        position, generator = self._random
        if position is not self.at:  # equal but not identical: a later call of the same transaction
            self._random, self._random_before = (self.at, generator), generator.getstate()
        return generator

    def rewind_random(self) -> None:
        """Resets the random generator, so that a repetition of the running command draws the same numbers."""
        if self._random is not None and self._random[0] is self.at:
            if self._random_before is None:
                self._random = None
            else:
                self._random[1].setstate(self._random_before)

    def view(self, fields: dict[str, Any]) -> View:
        """Returns a view of the present state. Only call it between commands."""
        self.view_count += 1
        view = View(self.view_count, fields)
        self._views.add(view)
        return view
