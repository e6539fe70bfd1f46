"""Lists the files that ``paxos-rsm dev`` watches: the Python modules and protos below the working directory."""

import os
from contextlib import suppress
from pathlib import Path
from typing import TypeAlias

WATCHED_SUFFIXES = (".py", ".proto")
SKIPPED_FOLDERS = ("__pycache__", "node_modules", "site-packages")

Sources: TypeAlias = dict[Path, int]
"""The time of each file's last change in nanoseconds, by its relative path."""


def find_sources() -> Sources:
    """Skips hidden files and folders, and Python environments."""
    sources = {}
    for folder, subfolders, names in os.walk("."):
        if folder != "." and _is_environment(subfolders, names):
            subfolders.clear()
            continue
        subfolders[:] = filter(_is_watched_folder, subfolders)
        for name in filter(_is_watched_file, names):
            with suppress(OSError):  # an editor is replacing the file
                sources[Path(folder, name)] = os.stat(f"{folder}/{name}").st_mtime_ns
    return sources


def changed_paths(before: Sources, after: Sources) -> set[Path]:
    """Returns the files that were created, changed or deleted."""
    return {path for path in before | after if before.get(path) != after.get(path)}


def _is_environment(subfolders: list[str], names: list[str]) -> bool:
    return "pyvenv.cfg" in names or "conda-meta" in subfolders


def _is_watched_folder(name: str) -> bool:
    return not name.startswith(".") and name not in SKIPPED_FOLDERS


def _is_watched_file(name: str) -> bool:
    return name.endswith(WATCHED_SUFFIXES) and not name.startswith(".")
