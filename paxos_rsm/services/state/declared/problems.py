"""The errors inside this package. ``declaration`` and ``dumps`` turn them into TypeError and MachineFailed."""

from typing import Self

GUIDE = "(docs/services/state.md)"
MIGRATION_GUIDE = "(docs/services/change.md#migrate-the-state)"
QUOTED_CHARS = 60
"""Maximum characters of a key or a name from a state that an error repeats."""


class Unsavable(Exception):
    """A value cannot be written. The reason continues a sentence that begins with the value's path.

    The writer keeps no path while all goes well. Instead, each container adds its step as the error passes it.
    """

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self._reason = reason
        self._path = ""

    def inside(self, step: str) -> Self:
        """Puts a step such as ``.price`` or ``[3]`` in front of the path."""
        self._path = step + self._path
        return self

    def __str__(self) -> str:
        return f"{self._path} {self._reason}"


class Unloadable(Exception):
    """A dump is damaged, or has something that this code lacks. The reason is a sentence about "it", the dump."""


class NeedsConversion(Exception):
    """A dump needs more than new names and constant defaults."""


def with_article(name: str) -> str:
    return f"an {name}" if name[0].lower() in "aeio" else f"a {name}"


def quoted(value: object) -> str:
    try:
        return f"{value!r:.{QUOTED_CHARS}}"
    except Exception:  # the user's __repr__, or a number with too many digits
        return f"<{type(value).__name__}>"
