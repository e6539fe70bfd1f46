"""Reads and writes ``interfaces.txt``, which holds each line of the released interfaces once.

A heading such as ``# 1a11d7f1 f500235d`` names the releases that have the lines below it.
"""

from collections import defaultdict

from tests.compatibility import FOLDER

FILE = FOLDER / "interfaces.txt"
HEADING = "# "


def promises(file=FILE):
    """Returns each recorded line with the releases that have it."""
    found, releases = {}, ()
    for line in file.read_text("utf-8").splitlines():
        if line.startswith(HEADING):
            releases = tuple(line.removeprefix(HEADING).split())
        elif line:
            found[line] = releases
    return found


def record_promises(release, lines, file=FILE):
    """Records the interface of a release, in place of an earlier record of the same release."""
    found = {line: [each for each in had if each != release] for line, had in promises(file).items()}
    for line in dict.fromkeys(lines):
        found.setdefault(line, []).append(release)
    sections = defaultdict(list)
    for line, releases in found.items():
        if releases:
            sections[HEADING + " ".join(releases)].append(line)
    file.write_text("\n".join("\n".join([heading, *body, ""]) for heading, body in sections.items()), "utf-8")
