"""Tells libraries from a user's files. Libraries are no part of a program, because they differ between hosts."""

import ast
import os
import re
from collections.abc import Iterable, Iterator

from paxos_rsm.machines.user_code.programs.modules import FoundModule, is_within, parent_of

INSTALLATION = r".*[/\\](?:site|dist)-packages(?=[/\\])"
"""Matches the folder into which a file was installed."""
STANDARD_LIBRARY = os.path.join(os.path.dirname(ast.__file__), "")


class Libraries:
    """Python, and all that is installed in ``site-packages``, except by the wheels of the modules ``own``."""

    def __init__(self, own: Iterable[FoundModule]) -> None:
        self._own_names: set[str] = set()
        """The installed modules and packages that are no libraries."""
        for module in own:
            installation = re.match(INSTALLATION, module.path)
            if installation and not self._is_own(module.name):
                self._own_names |= _installed_with(module.name, installation[0])

    def contain(self, module: FoundModule) -> bool:
        if re.match(INSTALLATION, module.path):
            return not self._is_own(module.name)
        return module.path.startswith(STANDARD_LIBRARY)

    def _is_own(self, name: str) -> bool:
        while name and name not in self._own_names:
            name = parent_of(name)
        return bool(name)


def _installed_with(name: str, folder: str) -> set[str]:
    """Returns the modules and packages that were installed into ``folder`` together with the module ``name``."""
    from importlib.metadata import distributions  # its import is slow

    top_level = name.partition(".")[0]
    without_record = {top_level}
    for distribution in distributions(path=[folder]):
        record = distribution.read_text("RECORD")
        if record is None:  # the packages of an operating system lack it
            names = set((distribution.read_text("top_level.txt") or "").split())
            if any(is_within(name, each) for each in names):
                without_record |= names
        elif top_level in record:
            names = set(_modules_in(record))
            if name in names:
                return names
    return without_record


def _modules_in(record: str) -> Iterator[str]:
    for path in re.findall(r"(?m)^([\w/]+)\.py,", record):
        yield path.removesuffix("/__init__").replace("/", ".")
