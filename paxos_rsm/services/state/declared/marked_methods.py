"""Makes the pending calls of each method with ``@scheduled`` or ``@task`` an attribute of the declared state.

The attribute is a dict from the key of a call to its *entry*, in a permanent format::

    due_ms     the logged time from which it may run
    args       its arguments, by name
    turn       orders the calls that have the same time; missing for the first
    after_ms   of a timeout: the ``after`` with which it was scheduled
    restarts   of a timeout: how often an outage has restarted it
    every      of the call with the key None: the method's ``every`` when it was made
    since_ms   of that call, until the leader has logged the first time of the cron expression after this one
    id         of a task: the UUID that all its attempts get
    attempts   the number of attempts that have begun
    error      the class of the exception that has ended the latest attempt
    running    of a task: True from the start of an attempt until its outcome
    cancelled  of a task: True if it only awaits the result of an attempt. Its key is then its ID
"""

import inspect
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any
from uuid import UUID
from weakref import WeakValueDictionary

from paxos_rsm.services.state.declared.annotations import FieldAnnotation, signature_of
from paxos_rsm.services.state.declared.calls_type import (
    SCHEDULED,
    TASK,
    calls_type,
    methods_in,
    without_every,
)
from paxos_rsm.services.state.declared.classes import ANY, StateClasses, TypeHint
from paxos_rsm.services.state.declared.document import StateDocument
from paxos_rsm.services.state.declared.records import class_attributes, may_change
from paxos_rsm.services.state.declared.shape import SERVICE
from paxos_rsm.util.wrapped import wraps_coroutine

_TIME_FIELDS: dict[str, type] = {"due_ms": int, "turn": int, "after_ms": int, "restarts": int}
_COMMON_FIELDS = _TIME_FIELDS | {"attempts": int, "error": str}
_COMMAND_FIELDS = _COMMON_FIELDS | {"every": str, "since_ms": int}
_TASK_FIELDS = _COMMON_FIELDS | {"id": UUID, "running": bool, "cancelled": bool}
"""Each kind ignores the other's fields. So a cancelled task must not become a scheduled command, which would run."""

_hidden_marks: "WeakValueDictionary[str, MarkedMethod]" = WeakValueDictionary()
"""By the full name of its function, each mark that has not become an attribute of a class. A decorator has taken it."""


class MarkedMethod:
    """What the state knows of such a method. Creating it raises TypeError for a wrong signature."""

    is_task = False
    every = ""
    """When it repeats, as text. Empty if it does not."""
    name = ""

    def __init__(self, function: Callable[..., Any]) -> None:
        _require_plain(function)
        self.function = self.__wrapped__ = function
        self.__doc__ = function.__doc__
        self.parameters = _scheduled_parameters(function, is_task=self.is_task)
        """Those that ``schedule`` fills, by name."""
        self.required = frozenset(
            name for name, each in self.parameters.items() if each.default is each.empty
        )
        _hidden_marks[_full_name(function)] = self

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = name
        _hidden_marks.pop(_full_name(self.function), None)

    def __set__(self, service: object, value: object) -> None:
        """Also keeps the pending calls, which ``vars(service)`` has under the same name, from hiding the method."""
        raise AttributeError(f"self.{self.name} is a method, and cannot be assigned")

    def hint(self, classes: StateClasses) -> TypeHint:
        """Returns the type of the pending calls, and adds the classes of the parameters to those of the state."""
        hints = self._parameter_hints(classes)
        field_classes = _TASK_FIELDS if self.is_task else _COMMAND_FIELDS
        fields = {name: TypeHint(cls.__name__, cls) for name, cls in field_classes.items()}
        fields["args"] = TypeHint("", dict, keys=hints, required_keys=self.required)
        entry = TypeHint("", dict, keys=fields, required_keys=frozenset({"due_ms", "args"}))
        text = self._type(hints, len(hints), self.every)
        return TypeHint(text, dict, (ANY, entry), holds_calls=True)

    def accepts_calls_of(self, saved_type: str, classes: StateClasses) -> bool:
        """Whether the method has at most gained parameters with defaults since then, or changed its ``every``."""
        hints = self._parameter_hints(classes)
        counts = range(len(self.required), len(hints) + 1)
        return any(self._type(hints, count, every="") == without_every(saved_type) for count in counts)

    def _parameter_hints(self, classes: StateClasses) -> dict[str, TypeHint]:
        owner = inspect.unwrap(self.function)
        parameters = signature_of(self.function).parameters  # by now, the classes below the service exist too
        return {
            name: classes.hint(FieldAnnotation(parameters[name].annotation, owner), f"{name} of {self.name}")
            for name in self.parameters
        }

    def _type(self, hints: dict[str, TypeHint], count: int, every: str) -> str:
        parameters = [(name, hint.text) for name, hint in hints.items()]
        return calls_type(TASK if self.is_task else SCHEDULED, parameters[:count], self.required, every)


def _full_name(defined: Any) -> str:
    return f"{defined.__module__}.{defined.__qualname__}"


def _require_plain(function: Callable[..., Any]) -> None:
    unusual_kinds = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
    if not inspect.isfunction(function) or any(is_kind(function) for is_kind in unusual_kinds):
        raise TypeError("@scheduled and @task need a plain `def`, without `async` and `yield`")


def _scheduled_parameters(function: Callable[..., Any], *, is_task: bool) -> dict[str, inspect.Parameter]:
    name, signature = function.__name__, signature_of(function)
    if signature.return_annotation not in (None, "None", signature.empty):
        raise TypeError(
            f"nothing would get the result of {name}. Schedule a command with it, and return None"
        )
    parameters = list(signature.parameters.values())[1:]
    if is_task:
        if not parameters or parameters[0].name.lstrip("_") != "call":
            raise TypeError(f"a task needs `call` after `self`: write `def {name}(self, call, ...)`")
        del parameters[0]
    for each in parameters:
        if each.kind is not each.POSITIONAL_OR_KEYWORD or each.annotation is each.empty:
            raise TypeError(
                f"pending calls are state, so {each.name} of {name} must be an ordinary parameter with an annotation"
            )
        if may_change(each.default):
            raise TypeError(
                f"all calls of {name} would share the default of {each.name}, and no snapshot would have it. Use an "
                "immutable default, such as None"
            )
    return {each.name: each for each in parameters}


def marked_methods(cls: type) -> dict[str, MarkedMethod]:
    """Returns them by name, sorted. Raises TypeError for one that is hidden, or not known by its own name."""
    attributes = class_attributes(cls)
    for base in cls.__mro__:
        for name, each in vars(base).items():
            if each is attributes[name]:
                _check_not_hidden(base, name, each)
            elif _is_marked(each) and each.every:
                _check_override_of_job(name, attributes[name])
    methods = {name: each for name, each in attributes.items() if _is_marked(each)}
    for name, each in methods.items():
        if each.name != name:
            raise TypeError(
                f"{name} must be defined once, in the body of its class, with @scheduled or @task"
            )
        if not each.is_task and wraps_coroutine(each.function):
            raise TypeError(
                f"{name} has @scheduled, so it needs a plain `def` without `async` below its decorators"
            )
    return dict(sorted(methods.items()))


def _check_not_hidden(owner: type, name: str, attribute: object) -> None:
    if _is_marked(attribute):
        return
    wraps_mark = inspect.isfunction(attribute) and _is_marked(inspect.unwrap(attribute, stop=_is_marked))
    if wraps_mark or f"{_full_name(owner)}.{name}" in _hidden_marks:
        raise TypeError(f"@scheduled or @task must be above the other decorators of {name}")


def _check_override_of_job(name: str, override: object) -> None:
    """Nothing calls a repeating method, so its job would end without a word."""
    if override is not None and not _is_marked(override):
        raise TypeError(f"the override of {name} needs @scheduled too. To end that job, write {name} = None")


def _is_marked(attribute: object) -> bool:
    return isinstance(attribute, MarkedMethod)


def with_present_methods(
    document: StateDocument, methods: Mapping[str, MarkedMethod], classes: StateClasses
) -> StateDocument:
    """Returns the dump with a shape that omits the changes to methods which cannot harm a pending call."""
    attributes = dict(document.shape[SERVICE])
    for name in methods_in(document.shape):
        has_calls = name in document.state
        if name not in methods:
            if not has_calls:
                del attributes[name]
        elif not has_calls or methods[name].accepts_calls_of(attributes[name], classes):
            attributes[name] = classes.shape[SERVICE][name]
    return replace(document, shape=document.shape | {SERVICE: attributes})
