"""Finds the functions below the decorators of a method."""

from contextlib import suppress
from functools import cached_property, partialmethod, singledispatchmethod
from inspect import getattr_static, iscoroutinefunction, isfunction
from types import FunctionType


def functions_in(attribute: object) -> list[FunctionType]:
    """Returns the function of a class's attribute and those that it wraps."""
    found: dict[int, object] = {}
    waiting = [attribute]
    while waiting:
        each = waiting.pop()
        if each is not None and id(each) not in found:
            found[id(each)] = each
            waiting += _wrapped_by(each)
    return [each for each in found.values() if type(each) is FunctionType]


def _wrapped_by(wrapper: object) -> list[object]:
    if isinstance(wrapper, staticmethod | classmethod):
        return [wrapper.__func__]
    if isinstance(wrapper, property):
        return [wrapper.fget, wrapper.fset]
    if isinstance(wrapper, cached_property | partialmethod):
        return [wrapper.func]
    if isinstance(wrapper, singledispatchmethod):
        return list(wrapper.dispatcher.registry.values())
    wrapped = getattr_static(wrapper, "__wrapped__", None)
    if wrapped is not None or not isfunction(wrapper):
        return [wrapped]
    enclosed = []  # a decorator without functools.wraps leaves no other trace
    for cell in wrapper.__closure__ or ():
        with suppress(ValueError):  # the variable has no value yet
            enclosed.append(cell.cell_contents)
    return list(filter(isfunction, enclosed))


def wraps_coroutine(attribute: object) -> bool:
    """Whether it is an ``async def``, also below decorators."""
    return any(map(iscoroutinefunction, functions_in(attribute)))
