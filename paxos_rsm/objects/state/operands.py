"""Fails a call that may rely on ``own += self.items`` to change its own collection ``own`` in place.

The collections of the state are not built-in ones, so Python evaluates that statement as ``own = own + self.items``.
Any other reference to ``own`` misses the change. The state cannot tell the two forms apart, but they differ only if
the original ``own`` is used again. So a call fails if it stores or sends that *operand*.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from typing import Any

from paxos_rsm.objects.codec.in_place import IN_PLACE
from paxos_rsm.objects.codec.instances import attributes_in
from paxos_rsm.objects.state.portable import SCALARS
from paxos_rsm.objects.state.safe_messages import safe_to_log
from paxos_rsm.util.structs import mutable

ELEMENTS_MAX = 1_000_000
"""Elements in the operands that one call keeps alive. Without a limit, ``sum(lists, [])`` needs quadratic memory."""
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
    is_output: bool = False
    """Whether the call has stored or sent the collection."""
    is_harmless: bool = False
    """Whether the call has read the result of a comparison of sets, such as ``added = wanted - self.tags``."""


class _CallOperands:
    __slots__ = ("by_id", "elements")

    def __init__(self) -> None:
        self.by_id: dict[int, list[LeftOperand]] = {}
        self.elements = 0


_OF_CALL: ContextVar[_CallOperands | None] = ContextVar("operands", default=None)


def note_operand(collection: Any, operator: str, result: Any) -> LeftOperand | None:
    """Records that ``collection OPERATOR stored`` gave ``result``. Returns None if an in-place form is ruled out."""
    operands, cls = _OF_CALL.get(), type(collection)
    if operands is None or not issubclass(cls, list | deque | set) or cls in IN_PLACE.values():
        return None
    if operands.elements + len(collection) > ELEMENTS_MAX or _is_unchanged(collection, operator, result):
        return None
    operand = LeftOperand(collection, operator)
    operands.elements += len(collection)
    operands.by_id.setdefault(id(collection), []).append(operand)
    return operand


def _is_unchanged(collection: Any, operator: str, result: Any) -> bool:
    if operator == "^" or getattr(collection, "maxlen", None):
        return bool(result == collection)
    return len(result) == len(collection)


def note_output(value: Any) -> None:
    """Records that the running call stores or sends a value, with all its parts."""
    operands = _OF_CALL.get()
    if operands is None or not operands.by_id:
        return
    for part in _parts_of(value):
        for operand in operands.by_id.get(id(part), ()):
            operand.is_output = True


def _parts_of(root: Any) -> Iterator[Any]:
    """Yields a value and everything in its built-in collections and records, apart from scalars."""
    queue, seen = [root], set()
    for value in queue:
        cls: Any = type(value)
        if cls in SCALARS or id(value) in seen:
            continue
        seen.add(id(value))
        yield value
        if issubclass(cls, dict):
            queue += value.values()
        elif issubclass(cls, list | deque | tuple):
            queue += value
        else:
            queue += [getattr(value, name, None) for name in attributes_in(cls)]


def with_operand_check(run: Callable[..., bytes], *, is_command: bool) -> Callable[..., bytes]:
    """Wraps ``Method.run``. Raises TypeError if the call has stored or sent an operand."""

    def run_checked(replicated: Any, data: bytes, *rest: bool, **options: bool) -> bytes:
        journal = vars(replicated)["_journal"]
        if is_command and not journal.is_new_command:
            return run(replicated, data)
        token = _OF_CALL.set(operands := _CallOperands())
        try:
            answer = run(replicated, data, *rest, **options)
            if operands.by_id:
                if is_command:
                    note_output([*journal.loans.values(), *(each.source for each in journal.copies)])
                _check(operands.by_id.values())
            return answer
        finally:
            _OF_CALL.reset(token)

    return run_checked


def _check(operands: Iterable[list[LeftOperand]]) -> None:
    for uses in operands:
        for operand in uses:
            if operand.is_output and not operand.is_harmless:
                sign, kind = operand.operator, type(operand.collection).__name__
                problem = f"`own {sign}= stored` and `own {sign} stored` do not change `own`"
                context = f"but this call stores or sends that {kind}"
                raise safe_to_log(TypeError(f"{problem}, {context}. Write {METHODS[sign]} for a new one"))
