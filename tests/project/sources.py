"""Finds the source files of the package."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PACKAGE = "paxos_rsm"


def package_modules():
    """Returns the paths of the hand-written modules of the package, without those that only re-export names."""
    return [
        path.relative_to(ROOT).as_posix()
        for path in sorted((ROOT / PACKAGE).rglob("*.py"))
        if path.parent.name != "v1" and path.name not in ("__init__.py", "__main__.py")
    ]
