"""A *variant* is what a collection has besides its elements: its exact class, its ``maxlen`` or its default.

As in Python, a variant belongs to the value, not to its annotation. So snapshots contain it.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from types import FunctionType
from typing import Any, Generic, TypeVar

import msgspec

from paxos_rsm.objects.state.lookalikes import LikeCounter, LikeDefaultDict, LikeDict, LikeOrderedDict
from paxos_rsm.objects.state.source_code import with_inner
from paxos_rsm.util.plain_code import plain_code

T = TypeVar("T")

DICTS: Mapping[str, type[LikeDict]] = {
    each.PLAIN.__name__: each for each in (LikeDefaultDict, LikeCounter, LikeOrderedDict)
}
"""The subclasses of dict, by :attr:`Variant.kind`."""


class Variant(msgspec.Struct, frozen=True, omit_defaults=True):
    kind: str
    """The name of the class of Python."""
    maxlen: int | None = None
    default: tuple[bytes, ...] | None = None
    """The encoded default value of a defaultdict. Empty: an empty collection, or a new mutable record."""


class Varied(msgspec.Struct, Generic[T]):
    """A collection with a variant, in a snapshot. Other collections are lists."""

    variant: Variant
    elements: list[T]


def is_constant(factory: Any) -> bool:
    """Whether a defaultdict's factory looks constant: it neither calls ``next`` nor uses a replicated object."""
    if not isinstance(factory, FunctionType):
        return isinstance(factory, type | partial)
    # With inner code, because Python 3.11 compiles a comprehension separately and later versions do not.
    names = [name for code in with_inner(plain_code(factory)) for name in code.co_names if not name.isupper()]
    for cell in factory.__closure__ or ():
        with suppress(ValueError):  # not assigned yet
            used = cell.cell_contents
            if hasattr(used, "_journal") and any(
                hasattr(type(used), name) or name in getattr(used, "__dict__", ()) for name in names
            ):
                return False
    return "next" not in names
