"""Editions: how a release of paxos_rsm changes the results of commands whose class has not changed.

The form of a class names an edition (``forms.py``). So an edition begins at one place in the log, once all members
have it, and earlier entries keep their results. Code that differs between editions asks ``Journal.edition``.
"""

from enum import IntEnum


class Edition(IntEnum):
    """The behaviour that all servers of an object have in common."""

    FIRST = 0
    """That of releases without editions."""
    PLAIN_PYTHON = 1
    """Decorators, exceptions and values behave as in plain Python. The form has the values of class constants."""
    EFFECTS = 2
    """The log has the effects of commands, and the state may contain mutable records."""


NEWEST = Edition.EFFECTS
"""The edition that servers begin."""
