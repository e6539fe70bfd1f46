"""The error for a program that uses something which is not simulated."""

import sysconfig
import traceback
from pathlib import Path

import paxos_rsm
from paxos_rsm.lab.local.errors import LocalClusterError

LIBRARIES = (
    sysconfig.get_path("stdlib"),
    sysconfig.get_path("purelib"),
    str(Path(paxos_rsm.__file__).parent),
)


class NotPlayed(LocalClusterError):
    """The program uses something that is not simulated. The message starts with the line of the program."""

    def __init__(self, sentence: str) -> None:
        super().__init__(f"{_line_of_program()}: {sentence}")


def _line_of_program() -> str:
    for frame in reversed(traceback.extract_stack()):
        if not frame.filename.startswith(LIBRARIES):
            return f"{frame.filename}:{frame.lineno}"
    return "the program"
