"""Shows the state when the user presses Enter in the terminal of ``paxos-rsm dev``."""

import asyncio
import os
import select
from contextlib import suppress

from paxos_rsm.cli.dev.muting import muted
from paxos_rsm.cli.dev.terminal import STDIN, is_background_job
from paxos_rsm.machines.user_code.states.expressions import evaluate, is_expression
from paxos_rsm.machines.user_code.states.outline import Copy, state_of
from paxos_rsm.machines.user_code.states.show import lines_of_state, lines_of_values
from paxos_rsm.testing.inspection.pending_calls import with_readable_calls
from paxos_rsm.util.printable import printable

POLL_S = 0.05
"""Seconds between two looks at the input."""
INPUT_BYTES_MAX = 4096
SCREEN_LINES = 24
"""Lines beyond which the output ends with a hint on how to see less."""
HINT = "Before Enter, you can type a text to search for, or an expression about self"


async def show_state_on_enter(machine: object) -> None:
    """Answers typed lines until the input ends. It runs on the server's event loop, and thus between two calls."""
    with suppress(OSError):  # nohup makes the input unreadable
        while True:
            await _wait_for_unclaimed_input()
            typed = os.read(STDIN, INPUT_BYTES_MAX)
            if not typed:
                return
            last_line = typed.splitlines()[-1]
            say_state(machine, last_line.decode(errors="replace"))


async def _wait_for_unclaimed_input() -> None:
    """Returns once input has waited for a whole poll. A debugger in another thread would have read it by then."""
    had_input = False
    while True:
        await asyncio.sleep(POLL_S)
        has_input = _has_input()
        if had_input and has_input:
            return
        had_input = has_input


def _has_input() -> bool:
    if is_background_job():
        return False
    ready, _, _ = select.select([STDIN], [], [], 0)
    return bool(ready)


def say_state(machine: object, typed: str = "") -> None:
    """Prints the value of an expression about ``self``, or the parts of the state that contain the typed text."""
    typed = typed.strip()
    with muted():
        if is_expression(typed):
            lines = lines_of_values(_value_or_error(typed, machine))
        else:
            lines = lines_of_state(state_of(with_readable_calls(machine)), containing=typed)

    if lines:
        print(*lines, sep="\n")
    elif typed:
        print(f"nothing in the state contains {printable(typed)}. {HINT}")
    else:
        print("the instance has no attributes yet")
    if len(lines) > SCREEN_LINES:
        print(f"{len(lines)} lines. {HINT}")


def _value_or_error(expression: str, machine: object) -> dict[str, Copy]:
    try:
        return evaluate(expression, machine, with_readable_calls(machine))
    except Exception as error:
        return {expression: f"{type(error).__name__}: {error}"}
