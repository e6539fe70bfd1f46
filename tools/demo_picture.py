"""Saves the output of ``paxos-rsm demo`` as the README's picture. Run it with ``python -m tools.demo_picture``."""

import io
import os
import subprocess
import sys
from pathlib import Path

from rich.console import Console
from rich.text import Text

PICTURE = Path(__file__).resolve().parent.parent / "docs/images/demo.svg"
COLUMNS = 100
TEMPLATE = """<svg viewBox="0 0 {width} {height}" width="680" xmlns="http://www.w3.org/2000/svg">
<style>
.{unique_id}-matrix {{ font-family: monospace; font-size: {char_height}px; line-height: {line_height}px; }}
.{unique_id}-title {{ font-family: sans-serif; font-size: 18px; }}
{styles}
</style>
<defs>{lines}</defs>
{chrome}
<g transform="translate({terminal_x}, {terminal_y})">{backgrounds}<g class="{unique_id}-matrix">{matrix}</g></g>
</svg>
"""
"""Rich's own template loads a font from another host."""


def picture() -> str:
    """Returns the SVG of a new run. Raises CalledProcessError if the demo fails."""
    # Colours, but no spinner.
    environment = {**os.environ, "FORCE_COLOR": "1", "TTY_INTERACTIVE": "0", "COLUMNS": str(COLUMNS)}
    command = [sys.executable, "-m", "paxos_rsm", "demo"]
    output = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout
    text = Text.from_ansi(output.strip())
    console = Console(record=True, file=io.StringIO(), width=max(map(len, text.plain.splitlines())) + 1)
    console.print(text)
    return console.export_svg(title="make demo", code_format=TEMPLATE, unique_id="demo")


if __name__ == "__main__":
    PICTURE.write_text(picture(), encoding="utf-8")
