"""The commands and timeouts that ``paxos-rsm dev`` has executed. Each reload runs them again.

The member's log cannot serve for this, because it is compacted and has no results.
"""

import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from paxos_rsm.errors import ConfigError
from paxos_rsm.services.messages.calls import FINISH_TASK, START_TASKS
from paxos_rsm.util.printable import printable

UNVERSIONED = 0
"""The version of an entry whose machine has no ``code_version``."""


class JournalEntry(NamedTuple):
    """A command or a group of timeouts. The file has its fields as a JSON list, so their order must stay."""

    slot: int
    position: int
    """The index within the slot."""
    timeouts: list[list[int]]
    """The timer and the armed value of each timeout. Empty for a command."""
    version: int
    """The ``code_version`` under which the entry first ran."""
    name: str
    """The call as text, which stays readable after its method is renamed. A Start or a Finish has only its path."""
    command: str = ""
    """The command's bytes, in hex."""
    result: str = ""
    """The result's bytes, in hex."""
    answer: str = ""
    """The result as text."""

    @property
    def is_command(self) -> bool:
        return not self.timeouts

    @property
    def is_of_task(self) -> bool:
        """Whether it is a Start or a Finish, which the member has sent itself."""
        return self.name in (START_TASKS, FINISH_TASK)

    @property
    def place(self) -> str:
        """Identifies the entry in the member's log. Only equal timeouts can share a place."""
        return f"{self.slot}.{self.position} {self.timeouts}"


class CallJournal:
    """A file with one line of JSON for each entry, in the order of execution.

    The worker may be killed at any time. That can tear only the last line, because the file is either appended to or
    replaced as a whole. A second file, the history, lists the commands for the user, and is never read.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._history_path = path.with_suffix(".txt")

    def read(self) -> list[JournalEntry]:
        """Omits a torn last line, whose entry the member then executes again. Raises ConfigError for other damage."""
        if not self._path.exists():
            return []
        *whole_lines, _torn_line = self._path.read_bytes().split(b"\n")
        try:
            rows = json.loads(b"[" + b",".join(whole_lines) + b"]")  # faster than parsing each line
            return [JournalEntry(*row) for row in rows]
        except (TypeError, ValueError):
            raise ConfigError(f"{self._path} is damaged. Start again with --fresh") from None

    def append(self, entry: JournalEntry) -> None:
        with self._path.open("a", encoding="ascii") as file:
            file.write(_journal_text([entry]))
        with self._history_path.open("a", encoding="utf-8") as file:
            file.write(_history_text([entry]))

    def replace(self, entries: Sequence[JournalEntry]) -> None:
        new_path = self._path.with_suffix(".new")
        new_path.write_text(_journal_text(entries), encoding="ascii")
        new_path.replace(self._path)
        self._history_path.write_text(_history_text(entries), encoding="utf-8")


def _journal_text(entries: Iterable[JournalEntry]) -> str:
    return "".join(json.dumps(entry) + "\n" for entry in entries)


def _history_text(entries: Iterable[JournalEntry]) -> str:
    lines = [
        f"{entry.name} -> {entry.answer}" for entry in entries if entry.is_command and not entry.is_of_task
    ]
    return "".join(printable(line) + "\n" for line in lines)
