"""Shows the exceptions of a user's code in the terminal of ``cluster``, because their author reads that."""

import json
import re
from collections.abc import Iterable
from pathlib import Path

import click

from paxos_rsm.testing.local.cluster import LocalServer
from paxos_rsm.util.printable import printable

TEXT = r'("(?:[^"\\]|\\.)*")'
RECORD = re.compile(rf'msg(?:=|": ){TEXT}.*? "?traceback(?:=|": ){TEXT}')
"""A log line with a traceback, in either format. Both quote a text as JSON does."""
OUR_FRAME = re.compile(rf'^  File "{re.escape(str(Path(__file__).parents[2]))}/.*\n(    .*\n)*', re.MULTILINE)


class Tracebacks:
    """Prints new tracebacks from the servers' logs. All members log the same ones, so it skips repeated stacks."""

    def __init__(self, servers: Iterable[LocalServer]) -> None:
        paths = [each.log_path for each in servers]
        self._read_bytes = {path: path.stat().st_size if path.exists() else 0 for path in paths}
        self._places: set[tuple[str, ...]] = set()
        self.messages: set[str] = set()
        """The messages that were printed, each reduced to one line."""
        self.has_headings = False
        """Whether to print those messages. The error of a failed start already has its message."""

    def print_new(self) -> None:
        for path in filter(Path.exists, self._read_bytes):
            with path.open("rb") as log:
                log.seek(self._read_bytes[path])
                lines = b"".join(log.read().rpartition(b"\n")[:2])  # the last line may be incomplete
            self._read_bytes[path] += len(lines)
            for record in RECORD.findall(lines.decode(errors="replace")):
                self._print(path, *map(json.loads, record))

    def _print(self, path: Path, message: str, traceback: str) -> None:
        """Omits our own frames, and indents the rest, so that a caller's text cannot pass for other output."""
        lines = OUR_FRAME.sub("", traceback).split("\n")
        # If a method returns nothing, the traceback has no frame of the user. Then the error's text identifies it.
        place = tuple(line for line in lines if line.startswith('  File "')) or (lines[-1],)
        if place not in self._places:
            self._places.add(place)
            self.messages.add(message := printable(" ".join(message.split())))
            heading = f"{path.stem}: {message}" if self.has_headings else f"{path.stem}:"
            indented = (f"  {printable(line)}" for line in (*lines, f"log: {path}"))
            click.echo("\n".join([heading, *indented]), err=True)
