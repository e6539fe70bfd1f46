"""The last result of each release check, and the last pass of each nightly part.

The file is committed, so it moves with the repository. It therefore holds no path or message of one machine.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from typing import Any

from tools.checks.piece import Piece
from tools.checks.tree import RECORD, ROOT, Tree


class Outcome(StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    INCOMPLETE = "incomplete"
    """A program was missing, or a test was skipped unexpectedly."""
    OUTDATED = "outdated"
    """It passed, but its inputs have changed since it began."""
    UNFINISHED = "unfinished"
    """It is running, or was interrupted."""
    NOT_RUN = "not run"


@dataclass(frozen=True)
class Result:
    outcome: Outcome
    seed: int
    python: str = ""
    seconds: int = 0
    cpu_seconds: int = 0
    inputs: str = ""
    """The hash of the command and the inputs. Empty unless the command has run to its end."""
    read: list[str] = field(default_factory=list)
    """The inputs that the piece does not name, but was seen to read."""


@dataclass(frozen=True)
class NightlyHistory:
    passed: str = ""
    """The date and the commit of the last pass."""
    failed: str = ""
    """The same for a later failure, with its seed."""


class Record:
    def __init__(self) -> None:
        self._path = ROOT / RECORD
        try:
            stored = json.loads(self._path.read_bytes()) if self._path.exists() else {}
            self.release = {
                name: Result(**each | {"outcome": Outcome(each["outcome"])})
                for name, each in stored.get("release", {}).items()
            }
            self.nightly = {name: NightlyHistory(**each) for name, each in stored.get("nightly", {}).items()}
        except (ValueError, TypeError, KeyError, AttributeError) as error:
            raise SystemExit(
                f"{RECORD} is damaged ({error}); restore it from git, or delete it to repeat all checks"
            ) from None

    def outcomes(self, pieces: Iterable[Piece], tree: Tree) -> dict[str, Outcome]:
        """Returns how each release check stands for this tree."""
        return {piece.name: outcome_of(self.release.get(piece.name), piece, tree) for piece in pieces}

    def add(self, piece: Piece, result: Result) -> None:
        """Saves the result of a release check. A failure stands until the piece has run to its end again."""
        last = self.release.get(piece.name)
        if result.inputs or last is None or last.outcome is not Outcome.FAILED:
            self.release[piece.name] = result
            self.save()

    def save(self) -> None:
        """Replaces the file at once. Each entry has one line, so that git can merge two records."""
        text = f'{{\n"release": {_lines(self.release)},\n"nightly": {_lines(self.nightly)}\n}}\n'
        draft = ROOT / "build" / self._path.name
        draft.write_text(text, encoding="utf-8")
        draft.replace(self._path)


def outcome_of(result: Result | None, piece: Piece, tree: Tree) -> Outcome:
    if result is None:
        return Outcome.NOT_RUN
    if result.outcome is Outcome.PASSED and result.inputs != tree.hash_of(piece, result.read):
        return Outcome.OUTDATED
    return result.outcome


def _lines(entries: Mapping[str, Any]) -> str:
    lines = (f"\n  {json.dumps(name)}: {json.dumps(asdict(entries[name]))}" for name in sorted(entries))
    return "{" + ",".join(lines) + "\n}"
