"""Sums up what a service does in one slot, so that a later execution of that slot can be compared with it."""

from collections.abc import Collection
from inspect import getclosurevars, isfunction, ismodule, unwrap
from logging import Logger
from zlib import crc32

NAMES_SHOWN_MAX = 8
RUNBOOK = "(docs/operate/runbook.md#a-replay-gives-other-results)"


class SlotResults:
    """A checksum of the results of commands, and of which of the user's methods have raised an exception.

    The file ``results`` stores it and members exchange it, so its input is permanent. It must get nothing that may
    differ between correct members, such as the text of an error, or whether an abort has needed an undo.
    """

    def __init__(self) -> None:
        self._checksum = 0
        self._methods: set[str] = set()

    def note_step(self, name: str) -> None:
        """Call this before a command, a scheduled command or ``on_deadline`` runs. ``name`` may be a path."""
        self._checksum = crc32(b"+", self._checksum)
        self._methods.add(name)

    def note_exception(self) -> None:
        self._checksum = crc32(b"-", self._checksum)

    def note_result(self, result: bytes) -> None:
        self._checksum = crc32(result, self._checksum)

    def take(self) -> tuple[int, set[str]]:
        """Returns the checksum and the names of the steps since the last call."""
        taken = self._checksum, self._methods
        self._checksum, self._methods = 0, set()
        return taken


def describe_steps(cls: type, steps: Collection[str]) -> str:
    """Names the methods of these steps, and the variables of their modules that they use. Values may be secret."""
    methods = sorted({name.rpartition("/")[2] for name in steps})
    if not methods:
        return "a command"
    return " or ".join(_describe_method(cls, name) for name in methods[:NAMES_SHOWN_MAX])


def _describe_method(cls: type, name: str) -> str:
    method = getattr(cls, name, None)
    function = getattr(method, "function", method)  # a scheduled command keeps it there
    if not isfunction(function):
        return name
    try:
        used = getclosurevars(unwrap(function)).globals
    except (TypeError, ValueError):  # a decorator wraps no function, or an enclosing variable has no value
        return name
    variables = sorted(each for each, value in used.items() if _may_be_setting(each, value))
    return f"{name} (which uses {', '.join(variables[:NAMES_SHOWN_MAX])})" if variables else name


def _may_be_setting(name: str, value: object) -> bool:
    is_code = callable(value) or ismodule(value) or isinstance(value, Logger)
    return name.isidentifier() and not name.startswith("__") and not is_code
