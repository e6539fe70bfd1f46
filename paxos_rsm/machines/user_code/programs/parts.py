"""Decides which parts make up the program of a class.

They are the source files of the class, of its bases, and of all that their ``import`` statements name, also inside
functions. These do not count:

- Python, paxos_rsm and installed libraries.
- The packages that contain the class, unless it imports a name from them. They wire up the rest of an application.
- The modules in the class's ``local_modules``.
"""

import sys
import time
from collections.abc import Collection, Iterator
from functools import cache

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.user_code.programs.format import (
    CLASS_NAME,
    CODE_VERSION,
    OPTIMIZATION,
    TIME_ZONE,
    encode_program,
    short_hash,
)
from paxos_rsm.machines.user_code.programs.libraries import Libraries
from paxos_rsm.machines.user_code.programs.modules import (
    SCRIPT_NAMES,
    FoundModule,
    ModuleFinder,
    is_within,
    parent_of,
)
from paxos_rsm.machines.user_code.programs.source_text import exported_names, hash_of, imported_names

HOURS_OF_2024 = range(1_704_067_200, 1_735_689_600, 3600)
"""The moments at which time zones are compared. Updates of the zone database rarely change the past."""


@cache
def program_of(cls: type, version: int) -> bytes:
    """Returns the program of a class with this ``code_version``. Raises ConfigError for bad ``local_modules``.

    The first call for a class reads its files, so make it before an installation can replace them.
    """
    parts = sources_of(cls).hashes | {CLASS_NAME: cls.__name__, CODE_VERSION: str(version)}
    offsets_s = [time.localtime(moment).tm_gmtoff for moment in HOURS_OF_2024]
    if any(offsets_s):
        parts[TIME_ZONE] = short_hash(" ".join(map(str, offsets_s)).encode())
    if sys.flags.optimize:
        parts[OPTIMIZATION] = str(sys.flags.optimize)
    return encode_program(parts)


def source_hash(cls: type) -> str:
    """Returns the short name of a class's code in ``status`` and ``doctor``. Empty if it has no files of a user."""
    if not sources_of(cls).hashes:
        return ""
    return short_hash(program_of(cls, 0))[:8]


@cache
def sources_of(cls: type) -> "ProgramSources":
    return ProgramSources(cls)


class ProgramSources:
    """The source files of a class's program, as they were when this object was created."""

    def __init__(self, cls: type) -> None:
        self.hashes: dict[str, str] = {}
        self.sources: dict[str, tuple[FoundModule, bytes]] = {}
        """By the name under which a module is imported."""
        self.not_imported: dict[str, tuple[FoundModule, bytes]] = {}
        """The modules that a function may import later, with their source."""
        self._title = cls.__qualname__
        self._finder = ModuleFinder()
        self._home = self._finder.find(cls.__module__)
        self._local = set(local_modules_of(cls))
        self._local_script = ""
        """Only a script may be local although it defines the class, because hosts often have one each."""
        if self._home and cls.__module__ in SCRIPT_NAMES and self._local & {"__main__", self._home.name}:
            self._local_script = self._home.name
        self._local -= {"__main__", self._local_script}
        names = [each.__module__ for each in cls.__mro__ if not is_within(each.__module__, "paxos_rsm")]
        self._libraries = Libraries(filter(None, map(self._finder.find, names)))
        self._refuse_local_class()
        self._refuse_unknown_local_modules(self._visit_all(names))

    def _visit_all(self, names: list[str]) -> set[str]:
        """Visits ``names`` and all that they lead to. Returns every name that it has met."""
        seen = set()
        while names:
            name = names.pop()
            if name and name not in seen:
                seen.add(name)
                names += self._visit(name)
        return seen

    def _visit(self, name: str) -> Iterator[str]:
        """Hashes ``name`` if it is a module that counts. Yields the names that it leads to."""
        if is_within(name, "paxos_rsm"):
            return
        parent = parent_of(name)
        module = self._finder.find(name)
        if module is None:
            yield parent  # the name is one of its attributes
            if name.endswith(".*"):
                yield from self._exported_by(parent)
            return
        if not self._contains_class(parent):
            yield parent
        if not self._is_local(name):
            yield from self._read(module, name)

    def _read(self, module: FoundModule, name: str) -> Iterator[str]:
        source = self._users_source(module)
        if source is None:
            return
        if module.name != self._local_script:
            self.hashes[module.name] = hash_of(module.name, source)
        self.sources[name] = module, source
        if name not in sys.modules:
            self.not_imported[name] = module, source
        for imported in imported_names(source, module.package):
            if not imported.startswith(SCRIPT_NAMES):  # the script depends on how the server was started
                yield imported

    def _exported_by(self, name: str) -> Iterator[str]:
        package = self._finder.find(name)
        if package is None or not package.folders or self._is_local(name):
            return
        for exported in exported_names(self._users_source(package) or b""):
            yield f"{name}.{exported}"

    def _users_source(self, module: FoundModule) -> bytes | None:
        return None if self._libraries.contain(module) else module.read_source()

    def _contains_class(self, package: str) -> bool:
        return self._home is not None and is_within(self._home.package, package)

    # ---- local_modules -------------------------------------------------------------------------------------

    def _is_local(self, name: str) -> bool:
        return any(is_within(name, local) for local in self._local)

    def _refuse_local_class(self) -> None:
        for local in self._local:
            if self._home and is_within(self._home.name, local):
                raise ConfigError(
                    f"{self._title}.local_modules lists {local}, which contains the class, so changed commands would "
                    "go unnoticed. Move each host's settings into a separate module, and list that one"
                )

    def _refuse_unknown_local_modules(self, imported: set[str]) -> None:
        """A module may be missing on this host, as long as the code tries to import it."""
        for local in self._local:
            if any(is_within(name, local) for name in imported) or self._finder.find(local):
                continue
            raise ConfigError(
                f"{self._title}.local_modules lists {local}, but there is no such module. Write its full name as in "
                "an import statement, or remove it"
            )


def local_modules_of(cls: type) -> Collection[str]:
    names = getattr(cls, "local_modules", ())
    if isinstance(names, str):
        return [names]
    if not isinstance(names, Collection) or not all(isinstance(name, str) and name for name in names):
        raise ConfigError(
            f"{cls.__qualname__}.local_modules must be a list of names, such as ['app.settings'], not {names!r}"
        )
    return names
