"""Keeps results loadable that programs have pickled with an earlier release, as in a cache or a task queue.

A pickle names the module of its class, so ``txn``, ``members``, ``overview`` and ``subscription`` re-export the classes
that they defined up to 0.4.0. It lists the values of the fields in order, so a new field comes last and has a default.
"""

from dataclasses import fields
from typing import Any, TypeVar

T = TypeVar("T")


def loads_old_pickles(cls: type[T]) -> type[T]:
    """Makes a frozen data class with slots use its defaults for the fields that a pickle lacks."""
    cls.__setstate__ = _set_state  # type: ignore[attr-defined]
    return cls


def _set_state(result: Any, values: list[Any]) -> None:
    names = [field.name for field in fields(result)]
    result.__init__(**dict(zip(names, values, strict=False)))
