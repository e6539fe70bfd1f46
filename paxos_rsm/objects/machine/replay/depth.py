"""Gives a command the same limit for the depth of its calls on every server.

A call that succeeds in place is within the limit, provided that Python's own limit is not higher.
"""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any, TypeVar, TypeVarTuple

from paxos_rsm.objects.state.safe_messages import safe_to_log
from paxos_rsm.objects.state.stack import CALLS_MAX, Stack

T = TypeVar("T")
Ts = TypeVarTuple("Ts")

USUAL_STACK_BYTES = 16 << 20
USUAL = Stack(USUAL_STACK_BYTES, 0)
"""Has Python's own limits, under which earlier releases executed commands, and slightly more room than they had."""
NOT_COUNTED = frozenset([*sys.stdlib_module_names, "paxos_rsm"])
"""Packages whose frames differ between versions."""
INLINED = frozenset(["<listcomp>", "<setcomp>", "<dictcomp>", "<genexpr>"])
"""Expressions that have a frame only in some versions of Python."""


def counted(function: Callable[[*Ts], T], *arguments: *Ts) -> T:
    """Calls a function on the large stack. Raises RecursionError if its calls go deeper than CALLS_MAX.

    It raises this error and a MemoryError even if the function has caught them.
    """
    depth = 0
    fatal: list[BaseException] = []

    def on_call(frame: FrameType, _event: str, _argument: Any) -> Any:
        nonlocal depth
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package in NOT_COUNTED or frame.f_code.co_name in INLINED:
            return None
        depth += 1
        if depth > CALLS_MAX:
            fatal.append(
                safe_to_log(RecursionError(f"calls may be nested {CALLS_MAX} deep at most; use a loop"))
            )
            raise fatal[-1]  # also ends the tracing
        frame.f_trace_lines = False
        return in_call

    def in_call(_frame: FrameType, event: str, argument: Any) -> Any:
        nonlocal depth
        if event == "return":
            depth -= 1
        elif event == "exception" and isinstance(argument[1], MemoryError):
            fatal.append(argument[1])
        return in_call

    before = sys.gettrace()
    sys.settrace(on_call)
    try:
        return function(*arguments)
    finally:
        sys.settrace(before)
        if fatal:
            raise fatal[0]
