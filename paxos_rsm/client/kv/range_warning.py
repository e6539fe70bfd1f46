"""Warns of ``delete(a, b)``, which deletes two keys in Redis but a whole range here.

A function cannot tell whether an argument was positional, so a decorator does it.
"""

import inspect
import logging
from collections.abc import Callable
from functools import cache, wraps
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])

log = logging.getLogger(__name__)


@cache
def _warn_once() -> None:
    log.warning(
        "delete(a, b) deletes the whole range from a up to b, not two keys; pass end=b if you mean that"
    )


def warns_of_positional_end(delete: F) -> F:
    position = list(inspect.signature(delete).parameters).index("end")

    def checked(*args: Any, **named: Any) -> Any:
        if len(args) > position and args[position]:
            _warn_once()
        return delete(*args, **named)

    async def awaited(*args: Any, **named: Any) -> Any:
        return await checked(*args, **named)

    return cast(F, wraps(delete)(awaited if inspect.iscoroutinefunction(delete) else checked))
