"""The write checks that ``rewriting.py`` puts into the user's code. Each returns a value that behaves like its first.

A stand-in for an object or a callee checks at the moment of the operation, when all its operands are known.
"""

import traceback
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from types import FunctionType, MethodType, TracebackType
from typing import Any, TypeAlias

from google.protobuf.message import Message

from paxos_rsm.services.state.declared.built_in import MAPPINGS, MUTABLE_CONTAINERS, SCALAR_WRITERS
from paxos_rsm.services.write_checks import callees
from paxos_rsm.services.write_checks.callees import CHECKED_CODES
from paxos_rsm.services.write_checks.search import is_field
from paxos_rsm.services.write_checks.sorted_sets import OrderedMethod
from paxos_rsm.services.write_checks.watches import LOCAL, Site, WriteWatch, commands, readers, watches

__all__ = ["commands", "readers", "watches"]  # the user's code reads them here
__tracebackhide__ = True  # pytest: show only the user's lines

ArgumentKeys: TypeAlias = tuple[int | str, ...]
"""The positions and names of the arguments that certainly contain nothing stored."""

_UNCHANGEABLE = frozenset({*SCALAR_WRITERS, tuple, frozenset})
_USUAL_CONTAINERS = frozenset({dict, list, tuple, str, *MAPPINGS} - {defaultdict})


def note_write(what: str) -> None:
    """Reports a write to the state that our own code is about to make for the user's."""
    watch = LOCAL.watch
    if watch is not None:
        watch.note_write(watch.service, (what, 0, 0, ()))


def passes_through_cache(error: BaseException) -> bool:
    """Whether a cached function is in the traceback. How deep that recurses depends on what a member has cached."""
    codes = [frame.f_code for frame, _ in traceback.walk_tb(error.__traceback__)]
    return any(id(code) in CHECKED_CODES and unwatched.__name__ in code.co_names for code in codes)


def hide_checks(error: BaseException) -> None:
    """Removes the hooks from the tracebacks of an exception and of its causes."""
    errors = [error]
    for each in errors:  # this also visits what the loop appends
        entry = each.__traceback__
        while entry is not None:
            while entry.tb_next is not None and _is_hook(entry.tb_next):
                entry.tb_next = entry.tb_next.tb_next
            entry = entry.tb_next
        errors += [cause for cause in (each.__cause__, each.__context__) if cause and cause not in errors]


def _is_hook(entry: TracebackType) -> bool:
    return entry.tb_frame.f_globals.get("__package__") == __package__


@contextmanager
def unwatched() -> Iterator[None]:
    """Surrounds the body of a cached function. It runs only on some members, so it must not write anyway."""
    watch, LOCAL.watch = LOCAL.watch, None
    try:
        yield
    finally:
        LOCAL.watch = watch


# ---- assignments, deletions and reads ------------------------------------------------------------------------


def made(value: Any) -> Any:
    watch = LOCAL.watch
    if watch is not None:
        watch.note_made(value)
    return value


def making(method: Any, site: Site) -> Any:
    """Gets a method with one of the names in ``callees.MAKERS``."""
    if type(callees.owner_of(method)) in (str, bytes, set, frozenset):
        return partial(_call_maker, method)
    return call(method, site, ())


def _call_maker(method: Any, /, *arguments: Any, **options: Any) -> Any:
    return made(method(*arguments, **options))


def edit(target: Any, site: Site) -> Any:
    watch = LOCAL.watch
    return target if watch is None else _Edit((target, site, watch.may_be_state(target)))


def edit_made(target: Any, site: Site) -> Any:
    return target if LOCAL.watch is None else _Edit((target, site, False))


def operand(value: Any, site: Site, variable: object) -> Any:
    if type(variable) not in _UNCHANGEABLE:
        _note_operator(variable, site)
    return value


def read(target: Any, site: Site) -> Any:
    if type(target) in _USUAL_CONTAINERS or LOCAL.watch is None or not _adds_keys(target):
        return target
    return _Read((target, site))


def _adds_keys(target: object) -> bool:
    return type(target) is defaultdict or (is_field(target) and isinstance(target, Mapping))


def _note_operator(value: object, site: Site) -> None:
    """Precedes an operator that may work in place."""
    watch = LOCAL.watch
    if watch is not None and watch.may_be_state(value):
        watch.note_write(value, site)


def _note_key(target: Any, key: object, site: Site) -> None:
    watch = LOCAL.watch
    if watch is not None and key not in target and watch.may_be_state(target):
        watch.note_new_key(target, key, site)


class _Read(tuple[Any, Site]):
    """Stands in for a mapping that adds a missing key."""

    __slots__ = ()

    def __getitem__(self, key: Any) -> Any:
        target, site = self
        _note_key(target, key, site)
        return target[key]


class _Edit(tuple[Any, Site, bool]):
    """Stands in for the object of an assignment or a deletion. The flag says whether that may be stored.

    It is a tuple, because all its attributes are those of the object. Only ``+=`` and the like read from it.
    """

    __slots__ = ()

    def __getitem__(self, key: Any) -> Any:
        target, site, _ = self
        if type(target) not in _USUAL_CONTAINERS and _adds_keys(target):
            _note_key(target, key, site)
        value = target[key]
        if type(value) not in _UNCHANGEABLE:
            _note_operator(value, site)
        return value

    def __getattribute__(self, name: str) -> Any:
        target, site, _ = self
        value = getattr(target, name)
        if type(value) not in _UNCHANGEABLE:
            _note_operator(value, site)
        return value

    def __setitem__(self, key: Any, value: object) -> None:
        target, site, may_be_stored = self
        watch = LOCAL.watch
        if may_be_stored and watch is not None:
            watch.note_write(target, site)
        target[key] = value

    def __delitem__(self, key: Any) -> None:
        target, site, may_be_stored = self
        watch = LOCAL.watch
        if may_be_stored and watch is not None and (type(target) not in MAPPINGS or key in target):
            watch.note_write(target, site)
        del target[key]

    def __setattr__(self, name: str, value: object) -> None:
        target, site, may_be_stored = self
        watch = LOCAL.watch
        if may_be_stored and watch is not None:
            if watch.is_saved(target, name):
                watch.note_write(target, site)
            elif watch.may_be_state(value):  # a later write through this attribute would be missed
                watch.note_possible_write(site)
        setattr(target, name, value)

    def __delattr__(self, name: str) -> None:
        target, site, may_be_stored = self
        watch = LOCAL.watch
        if may_be_stored and watch is not None and watch.is_saved(target, name):
            watch.note_write(target, site)
        delattr(target, name)


# ---- calls ---------------------------------------------------------------------------------------------------


def call(callee: Any, site: Site, unstored: ArgumentKeys) -> Any:
    function = callee.__func__ if type(callee) is MethodType else callee
    if (type(function) is FunctionType and id(function.__code__) in CHECKED_CODES) or LOCAL.watch is None:
        return callee
    is_usual_write = type(callees.owner_of(callee)) in MUTABLE_CONTAINERS or type(callee) is OrderedMethod
    if is_usual_write or id(callee) in callees.READING_BUILTINS:  # such a built-in has got a `key`
        return partial(_checked_call, callee, site, unstored)
    if not callable(callee) or callees.is_harmless(callee):
        return callee
    if callee is eval or callee is exec:  # they need their caller's frame
        return call_initializer(callee, site, unstored)
    return partial(_checked_call, callee, site, unstored)


def call_initializer(callee: Any, site: Site, _: ArgumentKeys) -> Any:
    """An ``__init__`` takes its object for a new one, and so has no checks for it."""
    if LOCAL.watch is not None:
        LOCAL.watch.note_possible_write(site)
    return callee


def _checked_call(callee: Any, site: Site, unstored: ArgumentKeys, /, *arguments: Any, **options: Any) -> Any:
    watch = LOCAL.watch
    if watch is not None:
        real = callee.method if type(callee) is OrderedMethod else callee
        _check_call(watch, real, site, unstored, arguments, options)
    return callee(*arguments, **options)


def _check_call(
    watch: WriteWatch,
    callee: Any,
    site: Site,
    unstored: ArgumentKeys,
    arguments: tuple[Any, ...],
    options: dict[str, Any],
) -> None:
    if type(callee) is partial:
        if not callees.is_harmless(callee.func):
            _check_call(watch, callee.func, site, (), callee.args + arguments, callee.keywords | options)
        return

    # 1. A method of something that may be stored.
    owner, name = callees.owner_of(callee), getattr(callee, "__name__", "")
    is_plain_method = type(owner) in MUTABLE_CONTAINERS or isinstance(owner, Message) or is_field(owner)
    if watch.may_be_state(owner):
        if is_plain_method and name in callees.WRITERS:
            if callees.will_change(owner, name, arguments, options):
                watch.note_write(owner, site)
        elif name not in callees.READERS:
            watch.note_possible_write(site)
        return
    if is_plain_method and name in callees.WRITERS:
        return

    # 2. The user's code without checks.
    function = callees.innermost(callee)
    if type(function) is FunctionType and not callees.is_from_library(function):
        watch.note_possible_write(site)
        return

    # 3. A library.
    given = [value for key, value in (*enumerate(arguments), *options.items()) if key not in unstored]
    if callees.writes_to_first_argument(function) and arguments:
        target = arguments[0]
        if name in ("setattr", "delattr") and len(arguments) > 1 and not watch.is_saved(target, arguments[1]):
            watch.note_possible_write(site)
        elif watch.may_be_state(target) and (name != "heappop" or target):
            watch.note_write(target, site)
    elif callees.only_calls_arguments(function):
        if not all(callees.is_harmless(each) for each in given if callable(each)):
            watch.note_possible_write(site)
    elif any(map(watch.leads_to_state, given)):
        watch.note_possible_write(site)
