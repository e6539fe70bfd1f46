"""Turns an exception of a user's state machine into a MachineFailed that names the class, the method and the slot.

The exception stays attached as ``__cause__``, so that the server can log its traceback.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from paxos_rsm.errors import InvariantViolation, MachineFailed, StorageError
from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.machines.slices import SnapshotAbandoned

_SIMPLE_METHODS = {"snapshot": "dump", "restore": "load"}
"""The method that the author of a SimpleMachine writes, by the method that calls it."""


def describe_failure(machine: object, method: str, slot: int, error: Exception) -> str:
    cls = type(machine)
    is_inherited = str(getattr(getattr(cls, method, None), "__module__", "")).startswith("paxos_rsm.")
    if is_inherited and isinstance(machine, SimpleMachine):
        method = _SIMPLE_METHODS.get(method, method)
    return (
        f"at slot {slot}, {cls.__module__}.{cls.__qualname__}.{method} raised {type(error).__name__}: {error}"
    )


@contextmanager
def calling(machine: object, method: str, slot: int) -> Iterator[None]:
    """Converts the exceptions of a block that calls ``method``. The server's own errors pass through."""
    try:
        yield
    except (MachineFailed, InvariantViolation, StorageError, MemoryError, SnapshotAbandoned):
        raise
    except Exception as error:
        raise MachineFailed(describe_failure(machine, method, slot, error)) from error


def guarded(machine: object, method: str, slot: Callable[[], int]) -> Callable[..., Any]:
    """Returns a method that converts its exceptions. For frequent calls, this is cheaper than :func:`calling`."""

    def call(*arguments: Any) -> Any:
        try:
            return getattr(machine, method)(*arguments)
        except Exception:
            with calling(machine, method, slot()):
                raise

    return call


def guarded_slices(machine: object, slot: int, slices: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the slices of a snapshot, whose iterator may raise long after ``snapshot`` has returned."""
    with calling(machine, "snapshot", slot):
        yield from slices
