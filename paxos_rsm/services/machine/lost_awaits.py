"""Refuses a class whose replicated code names a coroutine function. Nothing could await it, so it would never run.

Tasks and methods with ``@not_replicated`` may use ``asyncio.run``, and so may the helpers that only they use.
"""

import dis
from collections.abc import Collection, Iterable, Mapping
from inspect import iscoroutinefunction, isfunction
from itertools import pairwise
from types import CodeType

from paxos_rsm.services.messages.schema import ServiceSchema
from paxos_rsm.services.state.declared.marked_methods import marked_methods
from paxos_rsm.services.state.declared.records import class_attributes
from paxos_rsm.util.plain_code import plain_code
from paxos_rsm.util.wrapped import functions_in, wraps_coroutine

HOOKS = ("dump", "load", "next_deadline_ms", "on_deadline")
ATTRIBUTE_LOADS = ("LOAD_ATTR", "LOAD_METHOD")


def lost_await(cls: type, machine_class: type, schema: ServiceSchema) -> tuple[str, str] | None:
    """Returns the names of such a method and of its coroutine. ``machine_class`` is ServiceMachine."""
    ours = class_attributes(machine_class)
    attributes = {name: each for name, each in class_attributes(cls).items() if each is not ours.get(name)}
    marked = marked_methods(cls)
    in_threads = {name for name, each in marked.items() if each.is_task}
    in_threads |= {each.name for each in schema.unreplicated.values()}
    coroutines = {name for name, each in attributes.items() if wraps_coroutine(each)} - in_threads
    in_modules = {name: _global_coroutines(each) for name, each in attributes.items()}
    if not coroutines and not any(in_modules.values()):
        return None

    uses = {name: _names_in(each) for name, each in attributes.items() if name not in coroutines}
    entries = {*HOOKS, *marked, *(each.name for each in schema.served.values())} - in_threads
    of_threads = _reached(uses, in_threads, avoided=entries)
    for name in sorted(_reached(uses, uses.keys() - of_threads, avoided=in_threads)):
        if used := (uses[name] & coroutines) | in_modules[name]:
            return name, min(used)
    return None


def _reached(uses: Mapping[str, set[str]], first: Iterable[str], avoided: Collection[str]) -> set[str]:
    reached, waiting = set(), list(first)
    while waiting:
        name = waiting.pop()
        if name in uses and name not in reached and name not in avoided:
            reached.add(name)
            waiting += uses[name]
    return reached


def _global_coroutines(attribute: object) -> set[str]:
    """Returns the module-level `async def` functions that a method uses, directly or through its module's helpers."""
    found, waiting = set(), list(functions_in(attribute))
    seen = set(waiting)
    while waiting:
        function = waiting.pop()
        module = function.__globals__
        for name in _global_functions_in(plain_code(function), module):
            used = module[name]
            if iscoroutinefunction(used):
                found.add(name)
            elif used.__module__ == function.__module__ and used not in seen:
                seen.add(used)
                waiting += functions_in(used)
    return found


def _global_functions_in(code: CodeType, module: Mapping[str, object]) -> set[str]:
    found = {
        name
        for name in code.co_names
        if isfunction(module.get(name)) or iscoroutinefunction(module.get(name))
    }
    if found:  # an attribute may have the same name
        found &= {each.argval for each in dis.get_instructions(code) if each.opname == "LOAD_GLOBAL"}
    return found.union(
        *(_global_functions_in(each, module) for each in code.co_consts if isinstance(each, CodeType))
    )


def _names_in(attribute: object) -> set[str]:
    """Includes the functions below its decorators."""
    return set().union(*(_names_in_code(plain_code(each)) for each in functions_in(attribute)))


def _names_in_code(code: CodeType) -> set[str]:
    """Includes its lambdas, comprehensions and inner functions."""
    inner = [_names_in_code(each) for each in code.co_consts if isinstance(each, CodeType)]
    names = set()
    instructions = (each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG")
    for owner, load in pairwise(instructions):
        if load.opname == "LOAD_SUPER_ATTR" or (load.opname in ATTRIBUTE_LOADS and _may_load_service(owner)):
            names.add(load.argval)
    return names.union(*inner)


def _may_load_service(instruction: dis.Instruction) -> bool:
    """True for ``self``, a class, and the result of a call such as ``super()``. So ``request.send`` is no method."""
    name = (
        instruction.argval[-1]
        if type(instruction.argval) is tuple and instruction.argval
        else instruction.argval
    )
    if instruction.opname == "LOAD_GLOBAL":
        return str(name)[0].isupper()
    return instruction.opname == "CALL" or name in ("self", "cls")
