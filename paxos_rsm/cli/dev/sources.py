"""Lists the files that ``paxos-rsm dev`` watches: the Python modules and protos below the working directory."""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TypeAlias

WATCHED_SUFFIXES = (".py", ".proto")
SKIPPED_FOLDERS = ("__pycache__", "node_modules", "site-packages")

Sources: TypeAlias = dict[Path, int]
"""The time of each file's last change in nanoseconds, by its relative path."""


def find_sources() -> Sources:
    """Follows links to folders, but lists no folder twice. Skips hidden files and folders, and Python environments."""
    sources = {}
    roots = [Path.cwd()]  # the real paths of the watched trees
    for folder, subfolders, names in os.walk(".", followlinks=True):
        if folder != "." and _is_environment(subfolders, names):
            subfolders.clear()
            continue
        if os.path.islink(folder):
            target = Path(folder).resolve()
            if _overlaps(target, roots):
                subfolders.clear()
                continue
            roots.append(target)
        # Sorted, so that the same link wins in every scan if two lead to one folder.
        subfolders[:] = sorted(filter(_is_watched_folder, subfolders))
        for name in filter(_is_watched_file, names):
            with suppress(OSError):  # an editor is replacing the file
                sources[Path(folder, name)] = os.stat(f"{folder}/{name}").st_mtime_ns
    return sources


def protos_in(sources: Iterable[Path]) -> list[Path]:
    return sorted(path for path in sources if path.suffix == ".proto")


def changed_paths(before: Sources, after: Sources) -> set[Path]:
    """Returns the files that were created, changed or deleted."""
    return {path for path in before | after if before.get(path) != after.get(path)}


def _overlaps(target: Path, roots: list[Path]) -> bool:
    """Whether a link leads into a watched tree, or to a folder above one."""
    return any(target.is_relative_to(root) or root.is_relative_to(target) for root in roots)


def _is_environment(subfolders: list[str], names: list[str]) -> bool:
    return "pyvenv.cfg" in names or "conda-meta" in subfolders


def _is_watched_folder(name: str) -> bool:
    return not name.startswith(".") and name not in SKIPPED_FOLDERS


def _is_watched_file(name: str) -> bool:
    return name.endswith(WATCHED_SUFFIXES) and not name.startswith(".")
