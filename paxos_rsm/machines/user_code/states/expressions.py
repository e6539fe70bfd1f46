"""Evaluates what a user has typed about a machine. Only tools on the user's own computer call this, never a server."""

import re
import sys

from paxos_rsm.machines.user_code.states.outline import Copy, copies_of

MENTIONS_SELF = re.compile(r"\bself\.")


def is_expression(typed: str) -> bool:
    """Whether this is an expression about ``self``, and not a text to search for."""
    return MENTIONS_SELF.search(typed) is not None


def evaluate(expression: str, machine: object, view: object = None) -> dict[str, Copy]:
    """Returns copies by their paths. The expression may use the names of the machine's module, and raise anything.

    A ``view`` stands for the machine as its ``self``.
    """
    module = sys.modules[type(machine).__module__]
    value = eval(expression, {**vars(module), "self": machine if view is None else view})
    if callable(value):
        return {expression: repr(value)}
    return copies_of(expression, value, machine)
