"""Refuses a subclass of ServiceMachine that cannot be replicated. Every check raises TypeError."""

from collections.abc import Collection
from functools import singledispatchmethod
from inspect import getattr_static, isasyncgenfunction, iscoroutinefunction, isfunction
from typing import Any

from paxos_rsm.machines.base import check_on_deadline
from paxos_rsm.services.machine.lost_awaits import HOOKS, lost_await
from paxos_rsm.services.machine.terms import terms_of
from paxos_rsm.services.messages.compatibility import lacking_names
from paxos_rsm.services.messages.schema import ServiceSchema, UserMethod, schema_of
from paxos_rsm.services.state.declared.marked_methods import marked_methods

RESERVED_NAMES = frozenset(
    {"apply", "query", "snapshot", "restore"}
    | {"time_out", "take_timers", "is_armed"}
    | {"forms", "announcements", "versions"}
    | {"idempotency_usage", "time_streams_by", "awaits_own_version"}
)
"""The server relies on these. A servicer's helper named ``restore``, for example, would silently discard snapshots."""
IDEMPOTENCY_BYTES_MAX = 1 << 30
"""Maximum of ``idempotency_bytes``. A snapshot has the receipts in one message, which protobuf limits to 2 GiB."""
NOT_ASYNC = (
    "Delete `async` and locks, and replace each `await` by a plain call, or move it to a method with "
    "@not_replicated. A coroutine without its `await` does nothing (docs/services/port.md)"
)


def check_class(cls: Any, machine_class: type) -> None:
    """Finds the mistakes that would show only in a running cluster. ``machine_class`` is ServiceMachine."""
    schema = schema_of(cls)
    methods = (schema.served | schema.unreplicated).values()
    _check_unreplicated_methods(cls, schema)
    _check_marked_methods(cls, machine_class, methods)
    _check_method_names(cls, machine_class, methods)
    _check_reserved_names(cls, machine_class)
    _check_not_async(cls, methods)
    _check_no_lost_await(cls, machine_class, schema)
    check_on_deadline(cls)
    _check_settings(cls)
    _check_kept_aborts(cls, schema)
    _check_retired_names(cls, schema)


def check_name(owner: type, name: str) -> None:
    """Refuses an attribute of a class or an instance that would hide one of ours."""
    if name in RESERVED_NAMES:
        raise TypeError(f"{name} must be renamed in {owner.__name__}, because ServiceMachine uses that name")


def _check_unreplicated_methods(cls: type, schema: ServiceSchema) -> None:
    for method in schema.unreplicated.values():
        code = getattr_static(cls, method.name)
        if not isfunction(code) or _is_async(code):
            raise TypeError(
                f"with @not_replicated, write a plain `def {method.name}(self, request, context)`. It gets a thread"
            )
        if method.path in schema.private_paths:
            raise TypeError(f"nothing could call {method.name}, which has both @private and @not_replicated")


def _check_marked_methods(cls: Any, machine_class: type, methods: Collection[UserMethod]) -> None:
    for name in marked_methods(cls):
        if any(method.name == name for method in methods):
            raise TypeError(
                f"{name} is in the proto, so it cannot have @scheduled or @task. Let it call such a method"
            )
        if hasattr(machine_class, name):
            raise TypeError(
                f"{name} must be renamed in {cls.__name__}, because ServiceMachine uses that name"
            )
        if not cls.undo_exceptions:
            raise TypeError("a class with @scheduled or @task needs the undo. Delete undo_exceptions = False")


def _check_method_names(cls: type, machine_class: type, methods: Collection[UserMethod]) -> None:
    for name in sorted({method.name for method in methods}):
        if hasattr(machine_class, name):
            raise TypeError(f"two base classes have a method {name}. Rename it in the proto")
        namesakes = [method for method in methods if method.name == name]
        if not _can_serve_all(getattr_static(cls, name), namesakes):
            raise TypeError(
                f"two services have a method {name} with different messages. If their requests differ in type, make "
                "it a functools.singledispatchmethod. Otherwise rename it in one proto"
            )


def _can_serve_all(code: object, methods: Collection[UserMethod]) -> bool:
    """Whether one attribute can serve the methods of several services, without mistaking their messages."""
    signatures = {(method.request_type, method.response_type, method.is_stream) for method in methods}
    if isinstance(code, singledispatchmethod):
        request_types = {method.request_type for method in methods}
        return len(signatures) == len(request_types)
    return len(signatures) == 1


def _check_reserved_names(cls: type, machine_class: type) -> None:
    users_classes = [base for base in cls.__mro__ if not base.__module__.startswith("paxos_rsm.")]
    for base in users_classes:
        for name in vars(base):
            check_name(base, name)
    for name in RESERVED_NAMES:
        if getattr(cls, name) is not getattr(machine_class, name):
            raise TypeError(
                "ServiceMachine must come before the StateMachine interfaces among the base classes"
            )


def _check_not_async(cls: type, methods: Collection[UserMethod]) -> None:
    functions = [(method.name, method.code_in(cls)) for method in methods]
    functions += [(name, getattr(cls, name)) for name in HOOKS]
    for name, code in functions:
        if _is_async(code):
            raise TypeError(f"{name} must not be `async def`, because calls run one at a time. {NOT_ASYNC}")


def _check_no_lost_await(cls: type, machine_class: type, schema: ServiceSchema) -> None:
    if found := lost_await(cls, machine_class, schema):
        method, coroutine = found
        raise TypeError(
            f"{method} uses {coroutine}, which is `async def` and would never run. If it does I/O, call it with "
            "`asyncio.run` in a method with @task or @not_replicated. Otherwise make it a plain function "
            "(docs/services/port.md)"
        )


def _is_async(code: object) -> bool:
    return iscoroutinefunction(code) or isasyncgenfunction(code)


def _check_settings(cls: Any) -> None:
    if isinstance(cls.metadata_keys, str) or any(key != key.lower() for key in cls.metadata_keys):
        raise TypeError("metadata_keys must be a list of lowercase names")
    if not isinstance(cls.fatal_errors, tuple):
        raise TypeError("fatal_errors must be a tuple of exception classes")
    for name in ("code_version", "oldest_compatible_version", "idempotency_ms", "idempotency_bytes"):
        value = getattr(cls, name)
        if not isinstance(value, int) or value < 1:
            raise TypeError(f"{name} must be a positive integer")
    if cls.oldest_compatible_version > cls.code_version:
        raise TypeError("oldest_compatible_version must be at most code_version")
    if cls.idempotency_bytes > IDEMPOTENCY_BYTES_MAX:
        raise TypeError("idempotency_bytes must be at most 1 GiB")


def _check_kept_aborts(cls: Any, schema: ServiceSchema) -> None:
    names = cls.keep_changes_on_abort
    if names is None:
        return
    if not isinstance(names, list | tuple | set | frozenset):
        raise TypeError('keep_changes_on_abort must be a list of commands, such as ["Login"]')
    commands = [method.name for method in schema.methods.values() if not method.is_query]
    for name in names:
        if name not in commands:
            raise TypeError(f"keep_changes_on_abort lists {name!r}, which is not the name of a command")


def _check_retired_names(cls: Any, schema: ServiceSchema) -> None:
    """Without the retired names, the proto must still be valid, and its other fields must read the same."""
    if not cls.retired_names:
        return
    try:
        harmed = lacking_names(terms_of(cls, schema).methods, schema.methods)
    except TypeError as error:
        harmed = f"the proto ({error})"
    if harmed:
        raise TypeError(
            f"retired_names would change or break {harmed}. To remove the default value of an enum, leave out "
            "oldest_compatible_version, and upgrade with a pause (docs/services/change.md)"
        )
