"""The error for a program that uses something which is not simulated."""

import sysconfig
import traceback
from pathlib import Path

import paxos_rsm
from paxos_rsm.testing.local.errors import LocalClusterError

LIBRARIES = (*map(sysconfig.get_path, ("stdlib", "purelib")), str(Path(paxos_rsm.__file__).parent))


class NotSimulated(LocalClusterError):
    """The program uses something that is not simulated. The message starts with the line of the program."""

    def __init__(self, message: str) -> None:
        super().__init__(f"{_line_of_program()}: {message}")


def _line_of_program() -> str:
    """Returns the innermost line of the call stack that is outside all libraries."""
    for frame in reversed(traceback.extract_stack()):
        if not frame.filename.startswith(LIBRARIES):
            return f"{frame.filename}:{frame.lineno}"
    return "the program"
