"""Undoes the changes of a command that raises an exception, and keeps what a snapshot still needs.

Every container records how to undo a change before it makes it. A snapshot copies nothing: a container that
changes for the first time after the snapshot was taken leaves a copy of its content to the snapshot. It goes
on with the same content, because a command that changes what it iterates over must not see whether this server
has taken a snapshot.
"""

from collections.abc import Callable
from enum import IntEnum
from functools import partial
from random import Random
from typing import Any, Protocol, TypeAlias
from weakref import WeakSet

import msgspec

from paxos_rsm.objects.state.advice import advice
from paxos_rsm.objects.state.editions import NEWEST
from paxos_rsm.objects.state.given import PLAIN, Given
from paxos_rsm.objects.state.narrowing import Narrowing
from paxos_rsm.objects.state.stack import LARGE, is_on_own_stack

ONLY_COMMANDS = "only a command can change the state"

Change: TypeAlias = tuple[Callable[..., object], tuple[Any, ...]]
"""A call that undoes a change."""


class _ReadOnly(list[Change]):
    """What :attr:`Journal.changes` is outside of commands."""

    def append(self, _change: Change) -> None:
        raise advice(TypeError(ONLY_COMMANDS))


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


class Kept(Protocol):
    """A container, as the journal sees it."""

    seen: int
    """Number of the last view that was taken before the content was made or copied."""
    content: Any

    def settle(self) -> None:
        """Finishes what a container has postponed until the end of the command."""


class View:
    """The state of an object at one moment."""

    def __init__(self, number: int, fields: dict[str, Any], narrowing: Narrowing | None = None) -> None:
        self.number = number
        self.fields = fields
        self.narrowing = narrowing
        """What to leave out of the values, because some servers do not know it yet."""
        self._replaced: dict[int, Any] = {}

    def keep(self, container: Kept, content: Any) -> None:
        self._replaced[id(container)] = content

    def content(self, container: Kept) -> Any:
        """Returns the content that a container had. Ask again after each command: it may be a copy from then on."""
        return self._replaced.get(id(container), container.content)


class Journal:
    """The changes of the running command, to one object."""

    __slots__ = (
        "_random",
        "_random_before",
        "_views",
        "all_are_newest",
        "armed",
        "at",
        "changes",
        "checksum",
        "deletes",
        "edition",
        "given",
        "has_read_time",
        "is_locked",
        "is_strict",
        "loans",
        "narrowing",
        "nested",
        "notes",
        "saved",
        "sizes",
        "time_ms",
        "unsettled",
        "views_made",
    )

    def __init__(self) -> None:
        self.changes: list[Change] = []
        """The changes of the running command. Outside a command, appending to it raises TypeError."""
        self.unsettled: list[Kept] = []
        self._views: WeakSet[View] = WeakSet()
        self.views_made = 0
        self.is_locked = False
        """Whether only the log may start commands."""
        self.is_strict = False
        """Whether the strict rules hold (``ObjectMachine``). They never do for an object outside of a server."""
        self.edition = NEWEST
        """The edition that the log has begun. An object outside of a server has the newest one."""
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
        self.has_read_time = False
        """Whether a query has read ``time_ms`` since the server last asked."""
        self.armed: list[int] = []
        """Timers that were set since the state machine was last asked for them."""
        self.given = Given()
        self.loans: dict[Any, Any] = {}
        """The records that the running call has borrowed, by their cells (``loans.py``)."""
        self.saved: dict[int, Any] = {}
        """The parts of lent records that the innermost command can restore, by id."""
        self.notes: list[Note] | None = None
        """What the running command has changed. None: its effect is not recorded."""
        self.nested = 0
        """How many commands are running that were called by the program or another command."""
        self.deletes: bool | None = None
        """Whether the running command deletes its object. None: the object is not in a folder."""
        self.narrowing: Narrowing | None = None
        """See :class:`View`."""
        self._random: tuple[tuple[int, ...], Random] | None = None
        self._random_before: tuple[Any, ...] | None = None
        """The state of ``_random`` before the running command, if an earlier one of its transaction has used it."""

    def record(self, undo: Callable[..., object], *arguments: Any) -> None:
        """Records the call that undoes the next change. Raises TypeError outside a command."""
        self.changes.append((undo, arguments))

    def note(
        self, target: Any, mutation: Mutation, key: Any = None, value: Any = None, old: Any = None
    ) -> None:
        """Notes a change for the effect. Mutators first check :attr:`notes`, which is faster than a call."""
        if (notes := self.notes) is not None:
            self.changes.append((_shorten, (notes, len(notes))))
            notes.append(Note(target, mutation, key, value, old))

    def begin_notes(self) -> None:
        """Prepares a command whose effect is recorded. It has the strict rules, and undoing it leaves no trace."""
        self.changes.append((self._set, (self.at, self.checksum, self.armed, self.is_strict, self._random)))
        self.notes, self.armed, self.is_strict, self._random = [], [], True, None

    def _set(self, *values: Any) -> None:
        self.at, self.checksum, self.armed, self.is_strict, self._random = values

    def leave_to_views(self, container: Kept) -> None:
        """Must be called before a change of a container that is older than the last view."""
        if views := [view for view in self._views if view.number > container.seen]:
            content = container.content.copy()
            for view in views:
                view.keep(container, content)
        container.seen = self.views_made

    def settle_later(self, container: Kept) -> None:
        """Calls ``settle`` of the container at the end of the command."""
        self.unsettled.append(container)

    def give(self, name: str, collection: Any, declared: type | None = None) -> None:
        """Remembers a collection of which the state gets a copy. ``declared`` is the class in the annotation."""
        if type(collection) in PLAIN or type(collection) is declared:
            self.record(self.given.forget, id(collection))
            if self.is_locked and not self.given:
                self.settle_later(self.given)
            self.given.add(name, collection)

    # ---- commands ------------------------------------------------------------------------------------------

    def lock(self) -> None:
        """Lets only the log start commands from now on."""
        self.given.settle()
        self.end(-1)
        self.is_locked = True

    def begin(self) -> int:
        """Begins a command that the program or another command calls. Returns its mark for :meth:`end`."""
        if self.is_locked and self.changes is READ_ONLY:
            raise advice(TypeError("a query cannot call a command"))
        return self.begin_from_log()

    def begin_from_log(self) -> int:
        """Does the same for a command from the log."""
        if self.changes is READ_ONLY:
            self.changes = []
            return -1
        return len(self.changes)

    def end(self, mark: int, *, undo: bool = False) -> None:
        """Ends a command. With ``undo``, the state is again as it was when the command began."""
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
                    for container in self.unsettled:
                        container.settle()
                    self.unsettled = []
        except RecursionError:  # for example, in the hash of a deep key
            if is_on_own_stack():
                raise
            LARGE.run(partial(self.end, mark, undo=undo))

    def random(self) -> Random:
        """Returns random numbers for the running command, which depend only on its position in the log."""
        if self._random is None or self._random[0] != self.at:
            self._random, self._random_before = (self.at, Random(repr(self.at))), None
        elif self._random[0] is not self.at:  # the calls of a transaction have equal positions
            self._random, self._random_before = (self.at, self._random[1]), self._random[1].getstate()
        return self._random[1]

    def rewind_random(self) -> None:
        """Lets a repetition of the running command draw the same numbers."""
        if self._random is not None and self._random[0] is self.at:
            if self._random_before is None:
                self._random = None
            else:
                self._random[1].setstate(self._random_before)

    # ---- snapshots -----------------------------------------------------------------------------------------

    def view(self, fields: dict[str, Any]) -> View:
        """Returns a view of the present state. Only call it between commands."""
        self.views_made += 1
        view = View(self.views_made, fields, self.narrowing)
        self._views.add(view)
        return view
