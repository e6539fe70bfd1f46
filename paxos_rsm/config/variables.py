"""Environment variables as systemd reads them from a file: ``NAME=value``, without the expansions of a shell."""

import re
from pathlib import Path

from paxos_rsm.errors import ConfigError
from paxos_rsm.util.text_files import unquoted

LINE = re.compile(r"^(?:.*\\\n)*.*", re.MULTILINE)
"""A line, with those that continue it after a backslash."""
ASSIGNMENT = re.compile(r"(?:export[ \t]+)?(\w+)[ \t]*=(.*)", re.ASCII)
COMMENT_MARKS = ("#", ";")
SHELL_SYNTAX = {
    r"\s#|#\s|[\"']#": "a comment, which must be on a separate line",
    r"\$[\w{(]|%\w+%": "a reference to a variable, which is not expanded",
    r"(PAXOS_RSM|ETCD)_\w+=": "another assignment, which must be on a separate line",
    r"^[^\"]*\"[^\"]*\Z|^'[^']*\Z|;\Z": "a stray quote or semicolon",
}
"""Patterns in a value, with what a shell would take them for."""
BY_SUFFIX = "A file with TOML or YAML needs the suffix .toml or .yaml"


def parse_variables(file: Path, text: str) -> dict[str, str]:
    """Returns the last value of each variable. Raises ConfigError for a line that may be a setting in another syntax.

    Like systemd, it skips plain words, such as ``[member]`` or the first line that ``member add`` prints.
    """
    variables = {}
    for found in LINE.finditer(text):
        parts = [part.strip() for part in found[0].split("\n")]
        line = found[0].replace("\\\n", "").strip()
        if all(part.startswith(COMMENT_MARKS) for part in parts if part):
            continue
        if assignment := ASSIGNMENT.fullmatch(line):
            variables[assignment[1]] = unquoted(assignment[2])
        elif "=" in line or ":" in line:
            number = text.count("\n", 0, found.start()) + 1
            if line.startswith(COMMENT_MARKS):
                raise ConfigError(
                    f"line {number} of {file} is a comment that ends with a backslash; remove it"
                )
            raise ConfigError(f"line {number} of {file} is not NAME=VALUE. {BY_SUFFIX}")
    return variables


def shell_syntax_warnings(value: str, source: str) -> list[str]:
    """Returns a warning if only a shell would understand a part of the value.

    The value still counts as it is written, because an existing data directory must not move.
    """
    for pattern, what in SHELL_SYNTAX.items():
        if re.search(pattern, value):
            return [f"{source} counts as it is written, but its value seems to include {what}"]
    return []
