"""The import hook that gives a running server the source that it has hashed.

Without it, an ``import`` inside a function would read the next release once that is installed, and the member would
execute commands with a mixture of two programs.
"""

import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType
from typing import Any

from paxos_rsm.machines.user_code.programs.modules import FoundModule
from paxos_rsm.machines.user_code.programs.parts import sources_of


@contextmanager
def pinned_sources(cls: type) -> Iterator[None]:
    """Lets imports within the block get the source in the program of ``cls``, even if the files have been replaced."""
    finder = _PinnedFinder(sources_of(cls).not_imported)
    sys.meta_path.insert(0, finder)
    try:
        yield
    finally:
        with suppress(ValueError):  # the program has replaced the list
            sys.meta_path.remove(finder)


class _PinnedFinder:
    def __init__(self, sources: Mapping[str, tuple[FoundModule, bytes]]) -> None:
        self._sources = sources

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in self._sources:
            return None
        module, source = self._sources[name]
        loader = _PinnedLoader(module, source)
        folders = list(module.folders) or None
        return spec_from_file_location(name, module.path, loader=loader, submodule_search_locations=folders)


class _PinnedLoader(SourceFileLoader):
    """Leaves data files to the module's usual loader, which may read an archive."""

    def __init__(self, module: FoundModule, source: bytes) -> None:
        super().__init__(module.name, module.path)
        self._usual = module.loader
        self._source = source

    def get_code(self, fullname: str) -> CodeType:
        return self.source_to_code(self._source, self.path)  # cached bytecode may be that of the next release

    def get_data(self, path: str) -> Any:
        return self._source if path == self.path else self._usual.get_data(path)

    def get_resource_reader(self, name: str | None = None) -> Any:
        return self._usual.get_resource_reader(name)
