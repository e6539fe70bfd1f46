"""Checks of arguments that Python or protobuf would accept with another meaning. Each raises InvalidArgument."""

import inspect
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from paxos_rsm.errors import InvalidArgument

WAIT_S_MAX = 60
"""Seconds after which servers answer a query that waits."""


def checked_flag(name: str, value: object) -> bool:
    """Returns ``bool(value)``. Rejects strings, because ``"false"`` would be true."""
    if isinstance(value, str | bytes):
        raise InvalidArgument(f"{name}={value!r} is neither True nor False")
    return bool(value)


def checked_number(name: str, value: Any, least: int = 0) -> int:
    """Returns ``value`` as an int of at most 63 bits. Accepts other integer types, such as NumPy's, but no bool."""
    if not isinstance(value, bool) and hasattr(value, "__index__") and least <= value < 2**63:
        return int(value)
    raise InvalidArgument(f"{name}={value!r} is not a whole number of at least {least}")


def check_callback(name: str, function: Callable[..., object], *parameters: str) -> None:
    """Refuses a function that does not accept ``parameters``, or whose body a call would not run."""
    try:
        with suppress(ValueError):  # some built-in functions have no signature
            inspect.signature(function, follow_wrapped=False).bind(*parameters)
    except TypeError as error:
        raise InvalidArgument(f"cannot call {name}({', '.join(parameters)}): {error}") from None
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidArgument(f"{name} is a generator function, so a call would not run it")


def is_seconds(value: Any) -> bool:
    """Whether this is a number of seconds. It may be negative or infinite."""
    try:
        return not isinstance(value, bool) and not math.isnan(value + 0.0)
    except (TypeError, OverflowError):
        return False


def checked_timeout(timeout_s: float) -> float:
    """Checks the timeout of a request. Infinity means none."""
    if is_seconds(timeout_s) and timeout_s > 0:
        return timeout_s
    raise InvalidArgument(f"timeout_s={timeout_s!r} is not a time in seconds; for no limit give math.inf")


def checked_wait(timeout_s: float | None) -> float | None:
    """Checks the timeout of a wait. None means no limit. It may be negative, as ``deadline - now`` can be."""
    if timeout_s is None or is_seconds(timeout_s):
        return timeout_s
    raise InvalidArgument(f"timeout_s={timeout_s!r} is not a time in seconds; for no limit give None")


def checked_wait_ms(wait_s: float) -> int:
    if is_seconds(wait_s) and 0 <= wait_s <= WAIT_S_MAX:
        return math.ceil(wait_s * 1000)
    raise InvalidArgument(f"wait_s={wait_s!r} is not a time of 0 to {WAIT_S_MAX} seconds")


def checked_bytes(data: bytes) -> bytes:
    if not isinstance(data, bytes):
        raise InvalidArgument(f"a command or a query is bytes, not {type(data).__name__}")
    return data
