"""The pending calls of one machine, and what ``schedule`` and ``cancel`` do to them in a command."""

from collections.abc import Hashable, Iterator, Mapping
from typing import Any, cast
from uuid import UUID

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.upgrade import FORMAT
from paxos_rsm.services.machine.scheduling.decorators import CallOrder, ScheduledMethod, TaskMethod
from paxos_rsm.services.machine.scheduling.queues import CallEntry, CallQueues, has_begun
from paxos_rsm.services.state.declared.classes import StateClasses
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.marked_methods import MarkedMethod
from paxos_rsm.services.state.declared.problems import Unsavable
from paxos_rsm.services.state.declared.values import copy_values, encode_values
from paxos_rsm.services.write_checks import note_write
from paxos_rsm.util.running import RUNNING

__tracebackhide__ = True  # pytest: show only the user's lines

KEY_IN_USE = (
    "{0} has a pending call with this key and other arguments, which would be lost. To run both, give each its own "
    "key, or none. To replace it, call self.{0}.cancel(key) first"
)
NO_COMMAND = "only a command can schedule or cancel a call. For a method that begins by itself, use `every`"
BAD_KEY = "a key must be an immutable value, such as a str, a UUID or a tuple of those"

_PLAIN_KEYS = frozenset({str, int, bytes, UUID, type(None)})
_PLAIN_VALUES = _PLAIN_KEYS | {bool, float}
"""The usual classes whose values a restart preserves, and that nothing can change."""


class CallSchedule:
    """The CallScheduler of a machine that has methods with ``@scheduled`` or ``@task``.

    It does not run steps, so the undo log can keep it as an argument without a reference cycle.
    """

    def __init__(self, declaration: StateDeclaration) -> None:
        self.classes = declaration.classes
        self.methods = cast("Mapping[str, ScheduledMethod[Any]]", declaration.marked)
        self.tasks = {name: each for name, each in self.methods.items() if isinstance(each, TaskMethod)}
        self.commands = {name: each for name, each in self.methods.items() if not each.is_task}
        self._first_name = next(iter(self.methods))
        self._queues: CallQueues | None = None

    def queues(self, service: object) -> CallQueues:
        """Returns the index of the present state. A load or an undo replaces all attributes, and so gets a new one.

        Raises MachineFailed if a dump was edited by hand, and its calls are damaged.
        """
        attributes, queues, name = vars(service), self._queues, self._first_name
        if queues is None or queues.calls[name] is not attributes[name]:
            try:
                queues = self._queues = CallQueues(self.methods, attributes)
            except (KeyError, TypeError, AttributeError):
                raise MachineFailed("the pending calls in this state are damaged. Use another copy") from None
        return queues

    def add(self, service: Any, order: CallOrder) -> None:
        uuids = _uuids_of_command(service)
        name, key, args, at_ms, after_ms = copy_order(self.classes, order)
        method, queues, now_ms = self.methods[name], self.queues(service), service.time_ms
        entry: CallEntry = {"due_ms": max(at_ms, now_ms + after_ms), "args": args}
        if key is not None and after_ms and not at_ms and RUNNING.format >= FORMAT:
            entry["after_ms"] = after_ms

        earlier = None if key is None else queues.calls[name].get(key)
        if earlier is not None:
            if not self._are_equal(method, earlier["args"], args):
                raise ValueError(KEY_IN_USE.format(name))
            if has_begun(earlier) and entry["due_ms"] <= now_ms:
                return  # with a new ID, the other system would do the work twice
            self.cancel(service, name, key)

        if key is None:  # a test that begins with a dump can draw the IDs in that dump again
            key = next(each for each in uuids if each not in queues.calls[name])
        note_write(f"{name}.schedule")
        if method.is_task:
            entry["id"] = key if order.key is None else next(uuids)
        queues.insert(name, key, entry)

    def _are_equal(self, method: MarkedMethod, first: dict[str, Any], second: dict[str, Any]) -> bool:
        for name, parameter in method.parameters.items():
            one, other = first.get(name, parameter.default), second.get(name, parameter.default)
            if one is not other and not self._is_same_value(one, other):
                return False
        return True

    def _is_same_value(self, one: object, other: object) -> bool:
        """Not every class has an ``==``, so values also count as equal if they are saved alike."""
        if one == other:
            return True
        return encode_values(self.classes, {"": one}) == encode_values(self.classes, {"": other})

    def cancel(self, service: Any, method: str, key: Hashable) -> bool:
        _uuids_of_command(service)
        if key is None:  # it would name the call that `every` has made
            return False
        queues = self.queues(service)
        entry = queues.remove(method, key)
        if entry is None:
            return False
        note_write(f"{method}.cancel")
        if has_begun(entry):
            queues.insert(method, entry["id"], entry | {"cancelled": True})  # its result may still come
            return False
        return True

    def check_direct_call(self, method: MarkedMethod) -> None:
        if method.is_task:
            raise TypeError(f"{method.name} is a task, so write self.{method.name}.schedule(...)")


def copy_order(classes: StateClasses, order: CallOrder) -> CallOrder:
    """Raises TypeError unless a restart would preserve the arguments, and would find the key again."""
    method, key, args, at_ms, after_ms = order
    if type(key) in _PLAIN_KEYS and _PLAIN_VALUES.issuperset(map(type, args.values())):
        return order
    try:
        calls = {key: {"args": args}}
    except TypeError:
        raise TypeError(BAD_KEY) from None
    try:
        [(key_copy, entry)] = copy_values(classes, {method: calls})[method].items()
    except Unsavable as error:
        raise TypeError(str(error)) from None
    if key_copy not in calls:
        raise TypeError(BAD_KEY)
    return CallOrder(method, key_copy, entry["args"], at_ms, after_ms)


def _uuids_of_command(service: object) -> Iterator[UUID]:
    code = RUNNING.code
    if not isinstance(code, tuple) or code[0] is not service or code[1] is None:
        raise TypeError(NO_COMMAND)
    return code[1]
