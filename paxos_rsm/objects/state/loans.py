"""Lends mutable records to calls.

The state keeps such a record encoded, in a :class:`Cell`. A call that reads the cell gets a decoded copy, and the same
copy each time. A cell that a command creates lends the record that the command stored. At the end of a command, each
lent record is encoded again, and stored if it has changed. So no change of a record needs to be intercepted. A query
fails if it has changed a record.
"""

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache
from itertools import islice
from typing import Any, Protocol

import msgspec

from paxos_rsm.objects.codec.in_place import with_in_place
from paxos_rsm.objects.codec.instances import attributes_in, field_setter
from paxos_rsm.objects.codec.node import NotAgreed
from paxos_rsm.objects.state.containers import ENCODE, StateNode
from paxos_rsm.objects.state.journal import ONLY_COMMANDS, Journal, Mutation, View
from paxos_rsm.objects.state.locations import Locator, node_in
from paxos_rsm.objects.state.moves import note_copy
from paxos_rsm.objects.state.nesting import NESTING_MAX, check_nesting
from paxos_rsm.objects.state.portable import SCALARS
from paxos_rsm.objects.state.safe_messages import safe_message, safe_to_log

UNWRITTEN = msgspec.Raw(ENCODE(None))
"""The content of a new cell until the end of its command."""


class CellCodec(Protocol):
    """The declared type of a cell."""

    record_in: Callable[[msgspec.Raw], Any]
    """Reverses :meth:`encode`."""
    is_flat: bool
    """Whether every change of a record shows in its ``__dict__``."""

    def encode(self, record: Any, seen: dict[int, Any], keeps_meaning: bool = False, /) -> bytes:
        """Encodes a record, and adds its mutable parts to ``seen``, by id.

        Raises TypeError if the record cannot be stored, or if one of these parts was already in ``seen``.
        """

    def compared(self, record: Any) -> bytes:
        """Encodes a record without the entries that reading a defaultdict adds."""

    def accepted(self, content: msgspec.Raw, before: msgspec.Raw, journal: Journal) -> msgspec.Raw:
        """Validates a cell's new ``content``, which replaces ``before``, and returns the bytes to store.

        Raises TypeError if it violates a constraint.
        """

    def shown(self, content: msgspec.Raw) -> msgspec.Raw:
        """Returns a cell's stored bytes in the encoding for snapshots and effects."""


class Cell(StateNode):
    """An encoded mutable record in the state. Snapshots treat it like a container (see ``Journaled``).

    Users' code gets only a decoded copy, so the record's class needs no hooks that track changes. ``content`` changes
    only through :meth:`write`, which the journal can undo.
    """

    __slots__ = ("_codec", "_journal", "content", "last_view")

    def __init__(self, journal: Journal, codec: CellCodec, content: msgspec.Raw) -> None:
        self._journal = journal
        self._codec = codec
        self.content = content
        self.location = None
        self.last_view = journal.view_count

    def lend(self) -> Any:
        """Returns the decoded record for the running call, the same object each time."""
        journal = self._journal
        if self in (loans := journal.loans):
            record = loans[self]
        elif not self._codec.is_flat and journal.has_exact_operators:
            record = loans[self] = with_in_place(self._codec.record_in, self.content)
        else:
            record = loans[self] = self._codec.record_in(self.content)
            if journal.lent_fields is not None and self._codec.is_flat:
                journal.lent_fields[self] = record.__dict__.copy()
        if journal.nested:
            save_records(journal, [record])
        return record

    def decoded(self, _memo: object = None) -> Any:
        """Returns a new copy of the stored record."""
        return self._codec.record_in(self.content)

    __deepcopy__ = decoded  # for `LikeDefaultDict.default_factory`

    def encoded(self, seen: dict[int, Any], *, keeps_meaning: bool = False) -> msgspec.Raw:
        """Encodes the lent record. Raises TypeError if it cannot be stored, or shares a mutable part with ``seen``.

        A new command also refuses lossy conversions. ``keeps_meaning`` turns that on outside a command.
        """
        record = self._journal.loans[self]
        try:
            data = self._codec.encode(record, seen, keeps_meaning or self._journal.is_new_command)
            if len(data) > NESTING_MAX:
                check_nesting(data)
        except (AttributeError, ValueError, OverflowError) as error:
            problem = f"this {type(record).__name__} cannot be stored"
            shown = f"{problem}: {reason}" if (reason := safe_message(error)) else problem
            raise safe_to_log(TypeError(f"{problem}: {error}"), shown) from None
        content = msgspec.Raw(data)
        return (
            content if content == self.content else self._codec.accepted(content, self.content, self._journal)
        )

    def has_changed(self) -> bool:
        """Whether a query has changed the lent record. Entries that reading a defaultdict has added do not count."""
        record = self._journal.loans[self]
        try:
            if msgspec.Raw(self._codec.encode(record, {})) == self.content:
                return False
        except NotAgreed:  # the record may only lack a retired field
            pass
        with suppress(NotAgreed):
            return self._codec.compared(record) != self._codec.compared(self.decoded())
        return True

    def in_view(self, view: View) -> Any:
        """Returns the encoded record at the time of a view."""
        content = view.content(self)
        if content is UNWRITTEN and self in self._journal.loans:
            content = self.encoded({})
        return self._codec.shown(content)

    def write(self, content: msgspec.Raw) -> None:
        """Replaces the encoded record. Keeps the old one for snapshots and an undo, and notes it for the effect."""
        if self.last_view < self._journal.view_count:
            self._journal.copy_for_views(self)
        self._journal.changes.append((setattr, (self, "content", self.content)))
        self._journal.note(self, Mutation.SET)
        self.content = content

    def __sizeof__(self) -> int:
        return object.__sizeof__(self) + self.content.__sizeof__() + len(self.content)


def lent(value: Any) -> Any:
    """Returns the record in a cell. Returns any other value unchanged."""
    return value.lend() if type(value) is Cell else value


@cache
def lend_attributes(cls: Any) -> None:
    """Makes attribute reads return the record instead of its cell. A descriptor would hide the class's defaults."""
    read = cls.__getattribute__
    cls.__getattribute__ = lambda replicated, name: lent(read(replicated, name))


def store_loans(state: dict[str, Any], attributes: Iterable[str]) -> None:
    """Stores the changes of an object's lent records, and ends the loans. Raises TypeError if one cannot be stored."""
    journal: Journal = state["_journal"]
    cells = list(journal.loans)
    if not cells:
        return
    try:
        contents = _encoded(cells, journal)
    except TypeError:
        contents = None
    # A record that was moved or deleted is still lent by a cell that has left the state. Encoding lends more records
    # if one contains a collection of the state.
    if contents is None or len(cells) < len(journal.loans):
        locator = Locator(state, attributes)
        contents = _encoded([cell for cell in journal.loans if locator.path(cell)], journal)
    for cell, content in contents:
        if content != cell.content or cell.content is UNWRITTEN:
            cell.write(content)
    journal.loans.clear()


def _encoded(cells: Iterable[Cell], journal: Journal) -> list[tuple[Cell, msgspec.Raw]]:
    """Encodes the lent record of each cell. Raises TypeError if one is invalid, or if two share a mutable part."""
    seen = journal.stored_collections.by_id()  # The state has copies, so no record may share them.
    contents = []
    for cell in cells:
        count = len(seen)
        contents.append((cell, cell.encoded(seen)))
        for part in islice(reversed(seen.values()), len(seen) - count):
            if type(part) is not part.__class__ and node_in(part) is not None:  # a collection of the state
                note_copy("A record", part, cell, journal)
    return contents


def with_loans(
    run: Callable[..., bytes], attributes: Iterable[str], *, is_command: bool
) -> Callable[..., bytes]:
    """Wraps ``Method.run``: after a command it stores the changed records, and after a query it refuses changes."""

    def run_with_loans(replicated: Any, data: bytes, **options: bool) -> bytes:
        journal: Journal = vars(replicated)["_journal"]
        loans = journal.loans
        journal.lent_fields = None if is_command else {}
        loans.clear()  # the application may have read the object
        try:
            answer = run(replicated, data, **options)
            if is_command:
                store_loans(vars(replicated), attributes)
            elif _has_changed_any(journal):
                raise safe_to_log(TypeError(ONLY_COMMANDS))
            return answer
        finally:
            loans.clear()
            journal.lent_fields = None

    return run_with_loans


def _has_changed_any(journal: Journal) -> bool:
    """Whether the running query has changed a record that it has read.

    Encoding is slow, so a flat record is first compared with the copy of its fields that was made when it was lent.
    """
    fields = journal.lent_fields or {}
    unsure = [
        cell
        for cell, record in journal.loans.items()
        if cell not in fields or fields[cell] != record.__dict__
    ]
    return any(map(Cell.has_changed, unsure))


def save_records(journal: Journal, stack: list[Any]) -> None:
    """Records how to restore the values in ``stack``, and everything inside them, if a nested command fails.

    The calling command may still refer to these objects, so they are restored in place. A nested command saves only the
    records that it reads or gets as arguments, each of them once. The function empties ``stack``.
    """
    while stack:
        value = stack.pop()
        cls: Any = type(value)
        if cls in SCALARS or node_in(value) is not None or id(value) in journal.saved:
            continue
        journal.saved[id(value)] = value
        if issubclass(cls, dict | list | deque | set | bytearray):
            parts = _parts(value)
            stack += parts
            journal.record(_restore, value, value.copy(), parts)
        elif issubclass(cls, tuple):
            stack += value
        else:
            for name in attributes_in(cls):
                stack.append(getattr(value, name, None))
                journal.record(field_setter(cls), value, name, stack[-1])


def _parts(collection: Any) -> list[Any]:
    return [*collection, *collection.values()] if isinstance(collection, dict) else list(collection)


def _restore(collection: Any, earlier: Any, parts: list[Any]) -> None:
    """Gives a collection its ``earlier`` content, unless it still holds exactly the objects ``parts``."""
    if list(map(id, _parts(collection))) != list(map(id, parts)):  # the caller may be iterating over it
        collection.clear()
        (collection.update if isinstance(collection, dict | set) else collection.extend)(earlier)
