"""Lends mutable records to calls.

The state keeps such a record encoded, in a :class:`Cell`. A call that reads the cell gets a decoded copy, and the same
copy each time. A cell that a command creates lends the record that the command stored. At the end of a command, each
lent record is encoded again, and stored if it has changed. So no change of a record needs to be intercepted. A query
fails if it has changed a record.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from paxos_rsm.objects.state.advice import advice
from paxos_rsm.objects.state.containers import ENCODE, StateNode
from paxos_rsm.objects.state.encodings import fields_of
from paxos_rsm.objects.state.journal import ONLY_COMMANDS, Journal, Mutation, View
from paxos_rsm.objects.state.models import is_model
from paxos_rsm.objects.state.nesting import NESTING_MAX, check_nesting
from paxos_rsm.objects.state.places import Locator
from paxos_rsm.objects.state.portable import SCALARS
from paxos_rsm.objects.state.record_codecs import RecordCodec, Seen, SkippingDefaults

UNWRITTEN = msgspec.Raw(ENCODE(None))
"""The content of a new cell until the end of its command."""


class Cell(StateNode):
    """A mutable record in the state. The journal treats it as a container (see ``Kept``)."""

    __slots__ = ("_codec", "_journal", "content", "seen")

    def __init__(self, journal: Journal, codec: RecordCodec, content: msgspec.Raw) -> None:
        self._journal = journal
        self._codec = codec
        self.content = content
        self.place = None
        self.seen = journal.views_made

    def lend(self) -> Any:
        """Returns the record for the running call."""
        journal = self._journal
        if self not in journal.loans:
            journal.loans[self] = self.decoded()
        if journal.nested:
            save_records(journal, [journal.loans[self]])
        return journal.loans[self]

    def decoded(self, _memo: object = None) -> Any:
        """Returns a new copy of the stored record."""
        return self._codec.build(msgspec.msgpack.decode(self.content))

    __deepcopy__ = decoded  # for `LikeDefaultDict.default_factory`

    def encoded(self, seen: Seen) -> msgspec.Raw:
        """Encodes the lent record. Raises TypeError if it cannot be stored."""
        record = self._journal.loans[self]
        try:
            data = ENCODE(self._codec.dump(record, seen))
            if len(data) > NESTING_MAX:
                check_nesting(data)
        except (AttributeError, ValueError, OverflowError) as error:
            told = f"this {type(record).__name__} cannot be stored"
            raise advice(TypeError(f"{told}: {error}"), told) from None
        return msgspec.Raw(data)

    def has_changed(self) -> bool:
        """Whether a query has changed the lent record. It may read the default of a defaultdict."""
        if self.encoded({}) == self.content:
            return False
        found, stored = (self._codec.dump(each, SkippingDefaults()) for each in (self.lend(), self.decoded()))
        return ENCODE(found) != ENCODE(stored)

    def in_view(self, view: View) -> Any:
        """Returns the record as a snapshot has it."""
        content = view.content(self)
        if content is UNWRITTEN and self in self._journal.loans:
            content = self.encoded({})
        if view.narrowing is None:
            return content
        record = view.narrowing(self._codec.build(msgspec.msgpack.decode(content)))
        return msgspec.Raw(ENCODE(self._codec.dump(record, {})))

    def write(self, content: msgspec.Raw) -> None:
        """Replaces the stored record."""
        if self.seen < self._journal.views_made:
            self._journal.leave_to_views(self)
        self._journal.changes.append((setattr, (self, "content", self.content)))
        self._journal.note(self, Mutation.SET)
        self.content = content

    def __sizeof__(self) -> int:
        return object.__sizeof__(self) + self.content.__sizeof__() + len(self.content)


def lent(value: Any) -> Any:
    """Returns a value of the state as a call sees it."""
    return value.lend() if type(value) is Cell else value


def lend_attributes(cls: Any) -> None:
    """Lets the objects of a class lend the records in their attributes. A descriptor would hide the defaults."""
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
    seen = journal.given.collections()  # The state has copies of them, so no record may share them.
    return [(cell, cell.encoded(seen)) for cell in cells]


def with_loans(
    run: Callable[..., bytes], attributes: Iterable[str], *, is_command: bool
) -> Callable[..., bytes]:
    """Wraps a method whose calls may borrow records."""

    def run_with_loans(replicated: Any, data: bytes, **options: bool) -> bytes:
        loans = vars(replicated)["_journal"].loans
        loans.clear()  # the application may have read the object
        try:
            answer = run(replicated, data, **options)
            if is_command:
                store_loans(vars(replicated), attributes)
            elif any(cell.has_changed() for cell in list(loans)):
                raise advice(TypeError(ONLY_COMMANDS))
            return answer
        finally:
            loans.clear()

    return run_with_loans


def save_records(journal: Journal, waiting: list[Any]) -> None:
    """Lets the journal restore records in place if an inner command fails, because its caller may hold them.

    An inner command saves only the records that it reads from the state or gets as arguments, each of them once.
    """
    while waiting:
        value = waiting.pop()
        cls = type(value)
        if cls in SCALARS or id(value) in journal.saved:
            continue
        journal.saved[id(value)] = value
        if issubclass(cls, dict | list | deque | set):
            parts = _parts(value)
            waiting += parts
            journal.record(_restore, value, value.copy(), parts)
        elif issubclass(cls, tuple):
            waiting += value
        else:
            put = msgspec.structs.force_setattr if issubclass(cls, msgspec.Struct) else object.__setattr__
            for name in (*cls.model_fields, "__pydantic_fields_set__") if is_model(cls) else fields_of(cls):
                waiting.append(getattr(value, name, None))
                journal.record(put, value, name, waiting[-1])


def _parts(collection: Any) -> list[Any]:
    return [*collection, *collection.values()] if isinstance(collection, dict) else list(collection)


def _restore(collection: Any, earlier: Any, parts: list[Any]) -> None:
    if list(map(id, _parts(collection))) != list(map(id, parts)):  # the caller may be iterating over it
        collection.clear()
        (collection.update if isinstance(collection, dict | set) else collection.extend)(earlier)
