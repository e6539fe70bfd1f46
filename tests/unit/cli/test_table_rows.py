"""The rows that we draw look like those that rich draws."""

import io
import sys
from random import Random

import pytest
from rich.console import Console
from rich.table import Table
from rich.text import Text

from paxos_rsm.cli.output import print_table
from paxos_rsm.util.printable import printable

pytestmark = pytest.mark.slow

COLUMNS = ("key", "a value", "number")
PIECES = [
    "a",
    "word ",
    " ",
    "x" * 30,
    "漢字",
    "é",
    "…",
    "e\u0301",
    "🙂",
    "❤\ufe0f",
    "[bold]",
    ":smile:",
    "\x1b[2J",
    "\n",
    "\t",
    "│",
    "|",
]


def printed(monkeypatch, rows, encoding="utf-8"):
    stream = io.TextIOWrapper(io.BytesIO(), encoding, errors="backslashreplace")
    monkeypatch.setattr(sys, "stdout", stream)
    print_table(COLUMNS, rows, right=["number"])
    stream.flush()
    return stream.buffer.getvalue().decode(encoding)


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1"])
@pytest.mark.parametrize("terminal_width", [None, 8, 14, 20, 40, 80, 300])
def test_plain_cells_look_as_if_rich_drew_them(monkeypatch, terminal_width, encoding):
    if terminal_width is not None:
        monkeypatch.setattr(Console, "is_terminal", True)
        monkeypatch.setenv("TERM", "xterm")
        monkeypatch.setenv("COLUMNS", str(terminal_width))
    for seed in range(15):
        rng = Random(seed)
        length_max = rng.choice([2, 12])
        rows = [
            ["".join(rng.choices(PIECES, k=rng.randrange(length_max))) for _ in COLUMNS] for _ in range(4)
        ]
        styled = [[Text(printable(cell)) for cell in row] for row in rows]
        assert printed(monkeypatch, rows, encoding) == printed(monkeypatch, styled, encoding), seed


def test_rich_draws_no_row_of_a_long_table(monkeypatch):
    drawn = []
    add_row = Table.add_row
    monkeypatch.setattr(Table, "add_row", lambda *arguments: drawn.append(add_row(*arguments)))
    text = printed(monkeypatch, [(f"key{number}", "[bold]\x1b", str(number)) for number in range(1000)])
    assert "│ key999 │ [bold]\\x1b │    999 │" in text
    assert len(drawn) == 1
