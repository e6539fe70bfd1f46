"""Checks that reference counting alone frees what a block of code has created."""

import asyncio
import ctypes
import gc
from collections import Counter
from contextlib import asynccontextmanager

UNRELATED = (type, ctypes.CDLL, ctypes._CFuncPtr)
"""These are always cycles. Lazy constructors and periodic system calls discard some."""


@asynccontextmanager
async def freed_without_collector(*kinds, tolerated=()):
    """Waits after the block until its new instances of ``kinds`` are gone.

    Fails if the block leaves a cycle, unless it runs through an instance of ``tolerated`` or ``UNRELATED``.
    """
    gc.collect()
    gc.freeze()  # hides all older objects from `get_objects`
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        yield
        while True:
            await asyncio.sleep(0.01)
            gc.collect()
            cycles = _cycles(
                [each for each in gc.garbage if not issubclass(type(each), UNRELATED + tolerated)]
            )
            assert not cycles, "\n".join(cycles)
            left = set(map(type, gc.get_objects()))
            if not any(issubclass(each, kinds) and not issubclass(each, tolerated) for each in left):
                return
    finally:
        gc.set_debug(0)
        gc.garbage.clear()


def _cycles(garbage):
    """Describes the shortest cycle through each object, unless an earlier cycle contains that object."""
    ids, described, found = set(map(id, garbage)), set(), Counter()
    for start in garbage:
        paths, seen = [[start]], set()
        for path in paths:
            if id(start) in described:
                break
            for each in gc.get_referents(path[-1]):
                if each is start:
                    described.update(map(id, path))
                    found[" -> ".join(map(_name, path))] += 1
                elif id(each) in ids and id(each) not in seen:
                    seen.add(id(each))
                    paths.append([*path, each])
    return found


def _name(each):
    if hasattr(each, "f_code"):
        return each.f_code.co_qualname
    return getattr(each, "__qualname__", type(each).__name__)
