"""Keeps a program from calling the gRPC methods of an instance that a server runs.

Such a call would bypass the log: it would be acknowledged, and change only one member until its next restart.

A grpcio server keeps the bound methods that it was given, perhaps before our server starts. So the functions are
wrapped in their class when an instance is created. As in ``hooks.py``, that keeps the hash of the user's class.
"""

from collections.abc import Callable
from functools import singledispatchmethod, update_wrapper
from inspect import getfullargspec, isfunction
from typing import Any
from weakref import WeakSet, WeakValueDictionary

from paxos_rsm.services.messages.schema import ServiceSchema
from paxos_rsm.util.running import RUNNING

__tracebackhide__ = True  # pytest: show only the user's lines

BYPASSES = (
    "a server runs this instance, so a direct call of {} would bypass the log. Call it through "
    "ServiceChannel(server), or serve it with add_service_to_server (docs/reference/services.md#fronts)"
)

_in_servers: WeakValueDictionary[int, object] = WeakValueDictionary()
"""The instances that a server has adopted, by ``id``, because a user's class may be unhashable."""
_guards: WeakSet[Callable[..., Any]] = WeakSet()


def guard_methods(cls: type, schema: ServiceSchema) -> None:
    """Wraps each gRPC method in the class that defines it, which may be a mixin. Other instances are not affected."""
    for method in (schema.served | schema.unreplicated).values():
        owner = next(base for base in cls.__mro__ if method.name in vars(base))
        code = method.code_in(owner)
        if not isfunction(code) or code in _guards:
            continue
        attribute = vars(owner)[method.name]
        if isinstance(attribute, singledispatchmethod):
            attribute.register(method.request_type, _guarded(code, method.name))
        else:
            setattr(owner, method.name, _guarded(code, method.name))


def refuse_direct_calls(machine: object) -> None:
    """From now on, only the service's own code can call its methods. That also holds after the server has stopped."""
    _in_servers[id(machine)] = machine


def _guarded(function: Callable[..., Any], name: str) -> Callable[..., Any]:
    def check(machine: object) -> None:
        if id(machine) in _in_servers:
            raise RuntimeError(BYPASSES.format(name))

    def call_usual(self: object, request: Any, context: Any) -> Any:  # a third of the cost of `call_any`
        if RUNNING.code is None:
            check(self)
        return function(self, request, context)

    def call_any(self: object, /, *arguments: Any, **options: Any) -> Any:
        if RUNNING.code is None:
            check(self)
        return function(self, *arguments, **options)

    guard: Callable[..., Any] = call_usual if _has_usual_parameters(function) else call_any
    _guards.add(guard)
    return update_wrapper(guard, function)


def _has_usual_parameters(function: Callable[..., Any]) -> bool:
    spec = getfullargspec(function)
    if spec.varargs or spec.varkw or spec.defaults or spec.kwonlyargs:
        return False
    return spec.args == ["self", "request", "context"]
