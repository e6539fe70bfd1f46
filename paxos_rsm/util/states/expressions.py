"""Evaluates what a user has typed about a machine. Only tools on the user's own computer call this, never a server."""

import re
import sys

from paxos_rsm.util.states.outline import Outline, outline_of

MENTIONS_SELF = re.compile(r"\bself\.")


def is_expression(typed: str) -> bool:
    """Whether this is an expression about ``self``, and not a text to search for."""
    return MENTIONS_SELF.search(typed) is not None


def evaluate(expression: str, machine: object) -> Outline:
    """Returns the value of an expression, which may use the names of the machine's module, and may raise anything."""
    module = sys.modules[type(machine).__module__]
    value = eval(expression, {**vars(module), "self": machine})
    if callable(value):
        return Outline(repr(value))
    return outline_of(value)
