"""Lends mutable records to calls.

The state keeps such a record encoded, in a :class:`Cell`. A call that reads the cell gets a decoded copy, and the same
copy each time. A cell that a command creates lends the record that the command stored. At the end of a command, each
lent record is encoded again, and stored if it has changed. So no change of a record needs to be intercepted.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, TypeAlias

import msgspec

from paxos_rsm.objects.state.advice import advice
from paxos_rsm.objects.state.containers import ENCODE, MISSING, StateNode
from paxos_rsm.objects.state.encodings import fields_of
from paxos_rsm.objects.state.journal import Journal, Mutation, View
from paxos_rsm.objects.state.models import is_model
from paxos_rsm.objects.state.nesting import NESTING_MAX, check_nesting
from paxos_rsm.objects.state.places import Locator
from paxos_rsm.objects.state.record_codecs import RecordCodec, Seen

UNWRITTEN = msgspec.Raw(ENCODE(None))
"""The content of a new cell until the end of its command."""

SavedLoans: TypeAlias = tuple[int, Sequence[Callable[[], object]]]
"""A number of loans, and the calls that give their records their earlier values."""
NO_LOANS: SavedLoans = 0, ()


class Cell(StateNode):
    """A mutable record in the state. The journal treats it as a container (see ``Kept``)."""

    __slots__ = ("_codec", "_journal", "_lent", "content", "seen")

    def __init__(self, journal: Journal, codec: RecordCodec, content: msgspec.Raw) -> None:
        self._journal = journal
        self._codec = codec
        self._lent: Any = MISSING
        self.content = content
        self.place = None
        self.seen = journal.views_made

    def lend(self, record: Any = MISSING) -> Any:
        """Returns the record for the running call. A new cell is given its ``record``."""
        if self._lent is MISSING:
            record = self.decoded() if record is MISSING else record
            self._journal.loans.append(self)
            self._lent = record
        return self._lent

    def decoded(self, _memo: object = None) -> Any:
        """Returns a new copy of the stored record."""
        return self._codec.build(msgspec.msgpack.decode(self.content))

    __deepcopy__ = decoded  # for `LikeDefaultDict.default_factory`

    def encoded(self, seen: Seen) -> msgspec.Raw:
        """Encodes the lent record. Raises TypeError if it cannot be stored."""
        try:
            data = ENCODE(self._codec.dump(self._lent, seen))
            if len(data) > NESTING_MAX:
                check_nesting(data)
        except (AttributeError, ValueError, OverflowError) as error:
            told = f"this {type(self._lent).__name__} cannot be stored"
            raise advice(TypeError(f"{told}: {error}"), told) from None
        return msgspec.Raw(data)

    def in_view(self, view: View) -> Any:
        """Returns the record as a snapshot has it."""
        content = view.content(self)
        return self.encoded({}) if content is UNWRITTEN and self._lent is not MISSING else content

    def write(self, content: msgspec.Raw) -> None:
        """Replaces the stored record."""
        if self.seen < self._journal.views_made:
            self._journal.leave_to_views(self)
        self._journal.record(setattr, self, "content", self.content)
        self._journal.note(self, Mutation.SET)
        self.content = content

    def settle(self) -> None:
        """Ends the loan."""
        self._lent = MISSING

    def __sizeof__(self) -> int:
        return object.__sizeof__(self) + self.content.__sizeof__() + len(self.content)


def lent(value: Any) -> Any:
    """Returns a value of the state as a call sees it."""
    return value.lend() if type(value) is Cell else value


def lend_attributes(cls: Any) -> None:
    """Lets the objects of a class lend the records in their attributes. A descriptor would hide the defaults."""
    read = cls.__getattribute__
    cls.__getattribute__ = lambda replicated, name: lent(read(replicated, name))


def end_loans(journal: Journal, kept: int = 0) -> None:
    """Ends all loans after the first ``kept`` ones, without storing their changes."""
    for cell in journal.loans[kept:]:
        cell.settle()
    del journal.loans[kept:]


def store_loans(state: dict[str, Any], attributes: Iterable[str]) -> None:
    """Stores the changes of an object's lent records, and ends the loans. Raises TypeError if one cannot be stored."""
    journal: Journal = state["_journal"]
    try:
        contents = _encoded(journal.loans)
    except TypeError:
        # A record that was moved or deleted is still lent by a cell that has left the state.
        locator = Locator(state, attributes)
        contents = _encoded([cell for cell in journal.loans if locator.path(cell)])
    for cell, content in contents:
        if content != cell.content or cell.content is UNWRITTEN:
            cell.write(content)
    end_loans(journal)


def _encoded(cells: Iterable[Cell]) -> list[tuple[Cell, msgspec.Raw]]:
    seen: Seen = {}
    return [(cell, cell.encoded(seen)) for cell in cells]


def with_loans(
    run: Callable[..., bytes], attributes: Iterable[str], *, is_command: bool
) -> Callable[..., bytes]:
    """Returns what executes a call that may borrow records. A query only changes its copies."""

    def run_with_loans(replicated: Any, data: bytes, **options: bool) -> bytes:
        state = vars(replicated)
        end_loans(state["_journal"])  # the application may have read the object
        try:
            answer = run(replicated, data, **options)
            if is_command:
                store_loans(state, attributes)
            return answer
        finally:
            end_loans(state["_journal"])

    return run_with_loans


def saved_loans(journal: Journal) -> SavedLoans:
    """Returns what :func:`undo_loans` needs if the inner command that begins now raises an exception."""
    saved: list[Callable[[], object]] = []
    waiting, seen = [cell.lend() for cell in journal.loans], set()
    while waiting:
        value = waiting.pop()
        if id(value) in seen:
            continue
        seen.add(id(value))
        cls = type(value)
        if issubclass(cls, dict):
            waiting += value.values()
            saved += [value.clear, *(partial(value.__setitem__, *pair) for pair in value.items())]
        elif issubclass(cls, list | deque | set):
            waiting += value
            saved += [value.clear, partial(value.update if issubclass(cls, set) else value.extend, [*value])]
        elif issubclass(cls, tuple):
            waiting += value
        else:
            put = msgspec.structs.force_setattr if issubclass(cls, msgspec.Struct) else object.__setattr__
            for name in (*cls.model_fields, "__pydantic_fields_set__") if is_model(cls) else fields_of(cls):
                waiting.append(getattr(value, name, None))
                saved.append(partial(put, value, name, waiting[-1]))
    return len(journal.loans), saved


def undo_loans(journal: Journal, saved: SavedLoans) -> None:
    """Undoes the changes to lent records in place, because the outer command may hold them."""
    count, calls = saved
    end_loans(journal, count)
    for restore in calls:
        restore()
