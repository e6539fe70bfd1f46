"""Prints a table of plain texts exactly as rich would, which needs about a millisecond for each row.

Rich lays out a sample with one blank row, and draws the head and the bottom. The rows then copy the blank one.
"""

from collections.abc import Iterator, Sequence

import click
from rich.cells import cell_len
from rich.console import Console, JustifyMethod
from rich.segment import SegmentLines
from rich.table import Table
from rich.text import Text

from paxos_rsm.util.printable import printable

PADDING = 2
"""Spaces in each cell beside its text."""


class PlainRows:
    """The cells of a table. It works column by column, because most columns are ASCII and fit."""

    def __init__(self, rows: Sequence[Sequence[str]]) -> None:
        self._columns = [list(map(printable, column)) for column in zip(*rows, strict=True)]

    def blank_row(self) -> list[str]:
        """Returns a row that needs as much space as the widest cell of each column."""
        return [" " * max(map(_width_of, column)) for column in self._columns]

    def print_like(self, console: Console, sample: Table) -> bool:
        """``sample`` has only the blank row. Returns False, and prints nothing, if a column has no space for text."""
        *head, blank, bottom = console.render_lines(sample, pad=False)
        blank_text = "".join(segment.text for segment in blank)
        bar = blank_text[0]
        widths = [len(cell) - PADDING for cell in blank_text.split(bar)[1:-1]]
        if len(widths) < len(self._columns) or min(widths) < 1:
            return False

        padded_columns = []
        for cells, width, column in zip(self._columns, widths, sample.columns, strict=True):
            padded_columns.append([_padded(console, cell, width, column.justify) for cell in cells])
        between = f" {bar} "
        lines = []
        for row in zip(*padded_columns, strict=True):
            line = between.join(row)
            if "\n" in line:
                lines += [between.join(pieces) for pieces in _folded_row(row, widths)]
            else:
                lines.append(line)

        console.print(SegmentLines(head, new_lines=True))
        click.echo("\n".join([f"{bar} {line} {bar}" for line in lines]))
        console.print(SegmentLines([bottom], new_lines=True))
        return True


def _width_of(text: str) -> int:
    return len(text) if _is_narrow(text) else cell_len(text)


def _is_narrow(text: str) -> bool:
    """Whether each character surely takes one column. A shortened value ends with an ellipsis."""
    return text.removesuffix("…").isascii()


def _padded(console: Console, cell: str, width: int, justify: JustifyMethod) -> str:
    """Returns the lines of a cell, each of this width."""
    spaces = width - _width_of(cell)
    if spaces >= 0 and justify == "left":
        return cell + " " * spaces
    if spaces >= 0 and not cell.endswith(" "):
        return " " * spaces + cell
    if justify == "left" and _is_narrow(cell) and " " not in cell:
        return "\n".join([cell[at : at + width].ljust(width) for at in range(0, len(cell), width)])
    lines = Text(cell).wrap(console, width, justify=justify, overflow="fold")
    return "\n".join([line.plain for line in lines])


def _folded_row(row: Sequence[str], widths: Sequence[int]) -> Iterator[tuple[str, ...]]:
    """Returns the pieces of the cells in each line of a row."""
    cells = [cell.split("\n") for cell in row]
    height = max(map(len, cells))
    for pieces, width in zip(cells, widths, strict=True):
        pieces.extend([" " * width] * (height - len(pieces)))
    return zip(*cells, strict=True)
