"""Tells versioningit, the plugin of the build, which version the source has.

Its own methods count the commits since a tag. That fails in shallow clones, and in archives without a tag.
"""

import runpy
from pathlib import Path
from typing import Any

from versioningit import VCSDescription


def describe(*, project_dir: str | Path, params: dict[str, Any]) -> VCSDescription:
    version = runpy.run_path(str(Path(project_dir, "paxos_rsm", "_version.py")))["__version__"]
    return VCSDescription(tag=version, state="exact", branch=None, fields={})
