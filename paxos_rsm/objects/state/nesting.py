"""Limits how deep arguments, results and stored values are nested. The encoders' own limits differ between servers."""

from gc import get_referents

import msgspec

from paxos_rsm.objects.state.safe_messages import safe_to_log
from paxos_rsm.objects.state.stack import is_on_dedicated_stack

NESTING_MAX = 1_000
"""Maximum levels of arrays and maps in an encoded value. A constant of the replicated state.

It is more than Python's default recursion limit allows. Each level takes a byte, so shorter values need no check.
"""
TOO_DEEP = f"a value may be nested {NESTING_MAX} levels deep at most; keep its parts in a list or dict"

NO_CONTAINERS = bytes(each for each in range(256) if not (0x81 <= each <= 0x9F or 0xDC <= each <= 0xDF))
"""The bytes that do not begin a filled array or map in MessagePack."""


def is_too_deep(data: bytes, levels_max: int = NESTING_MAX) -> bool:
    """Whether an encoded value has too many levels. Raises RecursionError if only the large stack can decide that."""
    if len(data.translate(None, NO_CONTAINERS)) <= levels_max:  # too few arrays and maps
        return False
    try:
        level = [msgspec.msgpack.decode(data)]
    except RecursionError:
        if is_on_dedicated_stack():
            return True
        raise
    except (TypeError, ValueError):  # it cannot be decoded without its type
        return False
    for _ in range(levels_max + 1):
        level = get_referents(*level)  # the elements of all lists and dicts, without a loop in Python
        if not level:
            return False
    return True


def check_nesting(data: bytes, levels_max: int = NESTING_MAX) -> None:
    """Raises ValueError if an encoded value has too many levels."""
    if is_too_deep(data, levels_max):
        raise safe_to_log(ValueError(TOO_DEEP))
