"""Fails a call that may rely on ``own += self.items`` to change its own collection ``own`` in place.

The collections of the state are not built-in ones, so Python evaluates that statement as ``own = own + self.items``.
Any other reference to ``own`` misses the change. The state cannot tell the two forms apart, but they differ only if
the original ``own`` is used again. So a call fails if it stores or sends that *operand*.

A call that also stores or sends the result means two collections, as in ``self.items = new + self.items; return new``.
It passes, unless the operand is the field of a record. ``lines = order.lines`` is the usual way to get a second name.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any

from paxos_rsm.objects.codec.in_place import IN_PLACE
from paxos_rsm.objects.codec.instances import attributes_in
from paxos_rsm.objects.state.portable import SCALARS
from paxos_rsm.objects.state.safe_messages import safe_to_log
from paxos_rsm.util.structs import mutable

ELEMENTS_MAX = 1_000_000
"""Elements in the operands and results that one call keeps alive. Without a limit, ``sum(lists, [])`` needs quadratic memory."""
METHODS = {
    "+": "own.extend(stored), or [*own, *stored]",
    "|": "own.update(stored), or own.union(stored)",
    "&": "own.intersection_update(stored), or own.intersection(stored)",
    "-": "own.difference_update(stored), or own.difference(stored)",
    "^": "own.symmetric_difference_update(stored), or own.symmetric_difference(stored)",
}
"""The unambiguous forms of each operator."""


@mutable
class LeftOperand:
    """A collection of the user's code that was combined with one of the state."""

    collection: Any
    operator: str
    result: Any
    is_harmless: bool = False
    """Whether the call has read the result of a comparison of sets, such as ``added = wanted - self.tags``."""


class _CallOperands:
    """The operands of one call. It keeps them and their results alive, so their IDs stay unique."""

    __slots__ = ("elements", "field_ids", "operands", "output_ids", "watched_ids")

    def __init__(self) -> None:
        self.operands: list[LeftOperand] = []
        self.elements = 0
        self.watched_ids: set[int] = set()
        """The operands and their results."""
        self.output_ids: set[int] = set()
        """Those that the call has stored or sent."""
        self.field_ids: set[int] = set()
        """Those that it has stored or sent as the field of a record."""

    def is_stale(self, operand: LeftOperand) -> bool:
        """Whether the call has stored or sent an operand that it may have expected to change."""
        if operand.is_harmless or id(operand.collection) not in self.output_ids:
            return False
        if id(operand.collection) in self.field_ids:
            return True
        return id(operand.result) not in self.output_ids


_OF_CALL: ContextVar[_CallOperands | None] = ContextVar("operands", default=None)


def note_operand(collection: Any, operator: str, result: Any) -> LeftOperand | None:
    """Records that ``collection OPERATOR stored`` gave ``result``. Returns None if an in-place form is ruled out."""
    call, cls = _OF_CALL.get(), type(collection)
    if call is None or not issubclass(cls, list | deque | set) or cls in IN_PLACE.values():
        return None
    if call.elements + len(result) > ELEMENTS_MAX or _is_unchanged(collection, operator, result):
        return None
    operand = LeftOperand(collection, operator, result)
    call.elements += len(collection) + len(result)
    call.operands.append(operand)
    call.watched_ids |= {id(collection), id(result)}
    return operand


def _is_unchanged(collection: Any, operator: str, result: Any) -> bool:
    if operator == "^" or getattr(collection, "maxlen", None):
        return bool(result == collection)
    return len(result) == len(collection)


def note_output(value: Any) -> None:
    """Records that the running call stores or sends a value, with all its parts."""
    call = _OF_CALL.get()
    if call is None or not call.operands:
        return
    for part, is_field in _parts_of(value):
        if id(part) in call.watched_ids:
            call.output_ids.add(id(part))
            if is_field:
                call.field_ids.add(id(part))


def _parts_of(root: Any) -> Iterator[tuple[Any, bool]]:
    """Yields a value and all in its built-in collections and records, but no scalars. True marks a record's field."""
    queue, seen = [(root, False)], set()
    for value, is_field in queue:
        cls: Any = type(value)
        if cls in SCALARS:
            continue
        yield value, is_field
        if id(value) in seen:
            continue
        seen.add(id(value))
        if issubclass(cls, dict):
            queue += [(each, False) for each in value.values()]
        elif issubclass(cls, list | deque | tuple):
            queue += [(each, False) for each in value]
        else:
            queue += [(getattr(value, name, None), True) for name in attributes_in(cls)]


def with_operand_check(run: Callable[..., bytes], *, is_command: bool) -> Callable[..., bytes]:
    """Wraps ``Method.run``. Raises TypeError if the call has stored or sent an operand."""

    def run_checked(replicated: Any, data: bytes, *rest: bool, **options: bool) -> bytes:
        journal = vars(replicated)["_journal"]
        if is_command and not journal.is_new_command:
            return run(replicated, data)
        call = _CallOperands()
        token = _OF_CALL.set(call)
        try:
            answer = run(replicated, data, *rest, **options)
            if call.operands:
                if is_command:
                    note_output([*journal.loans.values(), *(each.source for each in journal.copies)])
                _check(call)
            return answer
        finally:
            _OF_CALL.reset(token)

    return run_checked


def _check(call: _CallOperands) -> None:
    for operand in filter(call.is_stale, call.operands):
        sign, kind = operand.operator, type(operand.collection).__name__
        problem = f"`own {sign}= stored` and `own {sign} stored` do not change `own`"
        context = f"but this call stores or sends that {kind}"
        raise safe_to_log(TypeError(f"{problem}, {context}. Write {METHODS[sign]} for a new one"))
