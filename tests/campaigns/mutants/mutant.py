"""Describes a planted bug and inserts it without changing a file.

A :class:`Mutant` replaces a piece of a function of the product. :func:`plant` does so in this process, for modules that
are not imported yet: a finder on ``sys.meta_path`` compiles the changed text. So the real code runs with one bug, in
a separate process, and nothing has to be restored.

The piece is as small as the bug, so that changes of the code around it do not matter. It must occur exactly once in its
function. If it has changed, the mutant raises an error instead of doing nothing.
"""

import ast
import importlib.util
import re
import sys
import textwrap
from dataclasses import dataclass
from importlib.abc import MetaPathFinder
from importlib.machinery import PathFinder, SourceFileLoader
from pathlib import Path


class DoesNotApply(Exception):
    """The function or the piece that a mutant replaces is missing, or the piece occurs more than once."""


@dataclass(frozen=True)
class Edit:
    """Replaces ``old`` by ``new`` in a function, which ``at`` names: ``"paxos.node:Node.tick"``.

    Spaces and line breaks in ``old`` match any others. Further lines of ``new`` are indented like the changed one.
    """

    at: str
    old: str
    new: str

    @property
    def module(self):
        """The module of the function."""
        return f"paxos_rsm.{self.at.partition(':')[0]}"

    @property
    def function(self):
        """The name of the function within its module."""
        return self.at.partition(":")[2]

    def applied_to(self, source):
        """Returns the changed source of the module. Raises DoesNotApply."""
        first, end = lines_of(self.function, ast.parse(source))
        lines = source.splitlines(keepends=True)
        function = "".join(lines[first:end])
        found = re.findall(r"\s+".join(map(re.escape, self.old.split())), function)
        if len(found) != 1:
            raise DoesNotApply(f"{self.at} has this {len(found)} times, and must have it once:\n{self.old}")
        before, _, after = function.partition(found[0])
        line = before.rpartition("\n")[2]
        new = textwrap.indent(
            textwrap.dedent(self.new).strip(), line[: len(line) - len(line.lstrip())]
        ).lstrip()
        return "".join([*lines[:first], before, new, after, *lines[end:]])


def lines_of(function, tree):
    """Returns the indexes of the first line of a function or class, and of the line after it."""
    for name in function.split("."):
        tree = next((node for node in ast.walk(tree) if getattr(node, "name", None) == name), None)
        if tree is None:
            raise DoesNotApply(f"there is no {function}")
    return tree.lineno - 1, tree.end_lineno


@dataclass(frozen=True)
class Mutant(Edit):
    """One planted bug.

    ``rule`` is the broken rule of docs/internals/protocol.md, or another promise. ``why`` explains the bug.
    ``also`` has further edits.

    ``hash_seeds``: the bug only shows between two processes with different PYTHONHASHSEED. ``core``: the fuzz of
    the protocol's core finds it (tests/unit/paxos/fuzz.py), because the simulator does not play the situation.
    ``program``: this whole program finds it (tests/campaigns/worlds.py), because it is in the server's services or in
    the client library. ``world``: parameters of all its worlds (fields of testing/protocol_sim/scenario.py, rates of
    faults), for bugs that random worlds rarely trigger. ``tests``: pytest's ids of tests that find it, for what is
    never simulated. ``fast``: they count only if `make test` runs them.
    """

    name: str
    rule: str
    why: str
    also: tuple[Edit, ...] = ()
    hash_seeds: bool = False
    core: bool = False
    program: str = ""
    world: tuple[tuple[str, float], ...] = ()
    tests: tuple[str, ...] = ()
    fast: bool = False

    @property
    def way(self):
        """How seeds are played to find it."""
        return self.hash_seeds, self.core, self.program, self.world, self.tests, self.fast

    @property
    def edits(self):
        """All edits."""
        return (self, *self.also)

    @property
    def modules(self):
        """The changed modules, each once."""
        return tuple(dict.fromkeys(edit.module for edit in self.edits))


def source_of(module):
    """Returns the source of a module. Imports only the packages around it."""
    spec = importlib.util.find_spec(module)
    if spec is None or spec.origin is None:
        raise DoesNotApply(f"there is no module {module}")
    return Path(spec.origin).read_text(encoding="utf-8")


def mutated(mutant, module, source):
    """Returns the source of ``module`` with the bug. Raises DoesNotApply."""
    for edit in mutant.edits:
        if edit.module == module:
            source = edit.applied_to(source)
    return source


class _Loader(SourceFileLoader):
    """Loads a module with the bug. It neither reads nor writes cached bytecode."""

    def __init__(self, fullname, path, mutant):
        super().__init__(fullname, path)
        self._mutant = mutant

    def get_source(self, fullname):
        return mutated(self._mutant, fullname, super().get_source(fullname) or "")

    def get_code(self, fullname):
        return compile(self.get_source(fullname), self.get_filename(fullname), "exec", dont_inherit=True)


class _Finder(MetaPathFinder):
    def __init__(self, mutant):
        self._mutant = mutant

    def find_spec(self, fullname, path, target=None):
        if fullname not in self._mutant.modules:
            return None
        spec = PathFinder.find_spec(fullname, path, target)
        if spec is None or spec.origin is None:
            return None
        return importlib.util.spec_from_file_location(
            fullname, spec.origin, loader=_Loader(fullname, spec.origin, self._mutant)
        )


def plant(mutant):
    """Plants the bug in all later imports of this process. Raises DoesNotApply if a module is already imported."""
    late = [module for module in mutant.modules if module in sys.modules]
    if late:
        raise DoesNotApply(f"{mutant.name}: imported already, without the bug: {', '.join(late)}")
    sys.meta_path.insert(0, _Finder(mutant))
