"""Reads the Containerfiles in ``deploy/``."""

import re

from tests.integration.conftest import ROOT

DEPLOY = ROOT / "deploy"


def instructions(folder):
    """Returns the instructions of a Containerfile; of several with the same name, the last one."""
    text = re.sub(r"\\\n\s*", "", (DEPLOY / folder / "Containerfile").read_text())
    return dict(line.split(" ", 1) for line in text.splitlines() if line and line[0] != "#")
