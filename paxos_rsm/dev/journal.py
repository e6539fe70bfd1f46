"""The commands and timeouts that ``paxos-rsm dev`` has executed, as lines of JSON. Each reload runs them again.

The member's log cannot serve for this, because it is compacted and has no results.
"""

import json
import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from paxos_rsm.errors import ConfigError
from paxos_rsm.util.printable import printable

JOURNAL_NAME = "calls.jsonl"
MEMBER_NAME = "member"
"""The member's data directory. The journal has positions in its log, so neither is valid without the other."""


class JournalEntry(NamedTuple):
    slot: int
    position: int
    timeouts: list[list[int]]
    """Empty for a command."""
    version: int
    """The ``code_version`` at that time. A replay takes the same side of each gate as a cluster would."""
    name: str
    """The call as text, which stays readable after its method is renamed."""
    command: str = ""
    """In hex, like the result."""
    result: str = ""
    answer: str = ""
    """The result as text."""

    @property
    def place(self) -> str:
        """Identifies the entry in the member's log. Only equal timeouts can share a place."""
        return f"{self.slot}.{self.position} {self.timeouts}"


class CallJournal:
    def __init__(self, path: Path) -> None:
        self._path, self._history = path, path.with_suffix(".txt")
        """The second file lists the commands for people. It is never read."""

    def read(self) -> list[JournalEntry]:
        """Omits a last line that a kill has torn. The member executes that entry again. Raises ConfigError."""
        lines = self._path.read_bytes().split(b"\n")[:-1] if self._path.exists() else []
        try:
            return [JournalEntry(*each) for each in json.loads(b"[%b]" % b",".join(lines))]
        except (TypeError, ValueError):
            raise ConfigError(f"{self._path} is damaged. Start again with --fresh") from None

    def append(self, entry: JournalEntry) -> None:
        with self._path.open("a", encoding="ascii") as file:
            file.write(f"{json.dumps(entry)}\n")
        self._write_history([entry], "a")

    def replace(self, entries: Sequence[JournalEntry]) -> None:
        new = self._path.with_suffix(".new")
        new.write_text("".join(f"{json.dumps(each)}\n" for each in entries), encoding="ascii")
        os.replace(new, self._path)
        self._write_history(entries, "w")

    def _write_history(self, entries: Iterable[JournalEntry], mode: str) -> None:
        with self._history.open(mode, encoding="utf-8") as file:
            file.writelines(
                f"{printable(f'{each.name} -> {each.answer}')}\n" for each in entries if not each.timeouts
            )
