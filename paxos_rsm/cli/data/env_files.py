"""Reads a ``.env`` file into the values that `export_format.py` gets from JSON. Variables are never expanded."""

import io
import re

from paxos_rsm.cli.data.yaml_and_toml import TEXT_BYTES_MAX, TOO_LARGE
from paxos_rsm.util.missing_packages import needs_extra
from paxos_rsm.util.text_files import CURLY_QUOTES, described

with needs_extra("dotenv", "importing a .env file"):
    # `dotenv_values` would skip invalid lines, and report neither repeated names nor line numbers.
    from dotenv.parser import parse_stream

NAME = re.compile(r"[\w./-][\w./:-]*")
"""The parser accepts almost any name, even a part of broken JSON or one with an invisible character."""


def read_variables(text: str) -> tuple[tuple[str, str], ...]:
    """Returns the names with their values. Raises ValueError, whose message never quotes a value."""
    if len(text.encode()) > TEXT_BYTES_MAX:
        raise ValueError(f"it is {TOO_LARGE}")
    values: dict[str, str] = {}
    lines: dict[str, int] = {}
    for name, value, (source, start), is_invalid in parse_stream(io.StringIO(text, newline=None)):
        # The parser counts the preceding blank lines as part of an entry.
        line = start + source.removesuffix(source.lstrip()).count("\n")
        if is_invalid:
            raise ValueError(f"line {line} is not NAME=VALUE; check its quotes, or start a comment with #")
        if name is None:
            continue
        if value is None:
            raise ValueError(f"line {line} has no '='; write NAME= for an empty value, or remove the line")
        if not NAME.fullmatch(name):
            raise ValueError(f"line {line} has an invalid name; use only letters, digits and _ . - / :")
        if source.partition("=")[2].lstrip().startswith(tuple(CURLY_QUOTES)):
            raise ValueError(
                f"line {line} has {described(value[0])}; replace it, or put the value in straight quotes"
            )
        if name in lines:
            raise ValueError(f"duplicate key {name!r} in lines {lines[name]} and {line}; remove one of them")
        values[name], lines[name] = value, line
    return tuple(values.items())
