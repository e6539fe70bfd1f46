"""Finds the file of a module as an import would, but executes neither the module nor its packages."""

import os
import sys
from importlib.machinery import ModuleSpec, SourceFileLoader
from typing import Any, NamedTuple

SCRIPT_NAMES = ("__main__", "__mp_main__")
"""The names of the main module in a program, and in a child that ``multiprocessing`` has spawned."""
COMPILED = (".pyc", ".so", ".pyd")


class FoundModule(NamedTuple):
    name: str
    """A script has the name that an import would give it."""
    path: str
    """Empty if it has no file, like a namespace package."""
    folders: list[str]
    """Where its submodules are. Empty unless it is a package."""
    loader: Any

    @property
    def package(self) -> str:
        """Where its relative imports start."""
        return self.name if self.folders else parent_of(self.name)

    def read_source(self) -> bytes | None:
        if not self.path or self.path.endswith(COMPILED):
            return None
        try:
            source: bytes = self.loader.get_data(self.path)
        except OSError:  # frozen, or generated into a temporary folder
            return None
        return source


class ModuleFinder:
    """Remembers its answers, because most names share their packages."""

    def __init__(self) -> None:
        self._found: dict[str, FoundModule | None] = {}

    def find(self, name: str) -> FoundModule | None:
        """Returns None unless ``name`` is a module."""
        if name not in self._found:
            self._found[name] = _imported(name) or self._not_imported(name)
        return self._found[name]

    def _not_imported(self, name: str) -> FoundModule | None:
        if name in SCRIPT_NAMES:
            return None
        folders = None
        if parent := parent_of(name):
            package = self.find(parent)
            if package is None or not package.folders:
                return None
            folders = package.folders
        for finder in sys.meta_path:
            if spec := _ask(finder, name, folders):
                return _described_by(spec, name)
        return None


def parent_of(name: str) -> str:
    return name.rpartition(".")[0]


def is_within(name: str, package: str) -> bool:
    """Returns whether ``name`` is ``package``, or something in it."""
    return name == package or name.startswith(f"{package}.")


def _imported(name: str) -> FoundModule | None:
    module = sys.modules.get(name)
    if module is None:
        return None
    if spec := getattr(module, "__spec__", None):
        return _described_by(spec, spec.name if name in SCRIPT_NAMES else name)
    path = getattr(module, "__file__", None)
    if not isinstance(path, str):
        return None
    if name in SCRIPT_NAMES:
        name = os.path.basename(path).removesuffix(".py")
    return FoundModule(name, path, list(getattr(module, "__path__", ())), SourceFileLoader(name, path))


def _ask(finder: Any, name: str, folders: list[str] | None) -> ModuleSpec | None:
    if not hasattr(finder, "find_spec"):  # Python 3.11 still allows an older protocol
        return None
    spec: ModuleSpec | None
    try:
        spec = finder.find_spec(name, folders)
    except (KeyError, ModuleNotFoundError):  # a namespace package looks for its parent in sys.modules
        spec = finder.find_spec(name.rpartition(".")[2], folders)
    return spec


def _described_by(spec: ModuleSpec, name: str) -> FoundModule:
    path = spec.origin if spec.origin and hasattr(spec.loader, "get_data") else ""
    return FoundModule(name, path, list(spec.submodule_search_locations or ()), spec.loader)
