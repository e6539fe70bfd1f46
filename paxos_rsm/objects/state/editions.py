"""An edition is a version of the rules by which commands run. It lets a release change them, and still replay old logs.

The form of a class, which all servers agree on through the log, names an edition (``machine/forms.py``). So an edition
begins at one log position, once all members support it. A machine then chooses its rules (``machine/rules.py``).
"""

from enum import IntEnum


class Edition(IntEnum):
    """The behaviour that all servers of an object have in common."""

    FIRST = 0
    """The rules of the releases that had no editions."""
    PLAIN_PYTHON = 1
    """Decorators, exceptions and values behave as in plain Python. The form has the values of class constants."""
    EFFECTS = 2
    """The log has the effects of commands, and the state may contain mutable records."""
    EXACT = 3
    """Values have the encoding of ``codec/``. The log has all initial values, and digests cover only its effects."""


NEWEST = Edition.EXACT
"""The edition that servers begin."""
