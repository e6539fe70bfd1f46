"""The unit of work that is run, recorded and waived."""

from dataclasses import dataclass
from typing import Literal

Lane = Literal["alone", "servers", "compute", "background"]
"""Says which pieces run side by side.

Tests with real servers mostly wait, so one piece of ``servers`` runs beside one of ``compute``. A piece that measures
times runs ``alone``. Pieces in the ``background`` always run, but get only idle CPU time. They must not depend on a
clock, or start a session.
"""


@dataclass(frozen=True)
class Piece:
    name: str
    """``PART`` or ``PART/SUBJECT``."""
    command: str
    """For ``sh``, in the project's root. ``$PYTHON``, ``$VENV`` and ``$SEED`` keep it the same in every run."""
    inputs: tuple[str, ...] = ()
    """Files and folders on which the result depends, besides the shared code and what its tests are seen to read."""
    lane: Lane = "alone"
    python: str = ""
    """The version of ``$PYTHON``, such as ``3.15``. Empty: the interpreter that runs this program."""
    missing: str = ""
    """Why the piece cannot run on this machine. Empty if it can."""
    incomplete_status: int | None = None
    """Exit status with which the command says that this machine let it run only in part."""

    @property
    def part(self) -> str:
        return self.name.partition("/")[0]
