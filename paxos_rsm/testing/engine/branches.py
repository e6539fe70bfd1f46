"""Counts how often each branch of some modules is reached.

Branches are each function, and each body of an ``if``, a loop, a ``match`` or an ``except``, except for those that
start with ``raise``: a simulation would fail if they were reached. The name of a branch is the location and the text
of the line that leads to it.

``not_simulated.toml`` lists the branches that no simulation reaches. They are not counted.
"""

import ast
import importlib
import inspect
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from importlib.resources import files
from itertools import chain
from types import CodeType, FunctionType, ModuleType
from typing import Any

HITS = "_hits"
"""The variable in which a module counts its branches."""


def not_simulated() -> dict[str, dict[str, str]]:
    """Returns the branches that no simulation reaches: the reason, by module and key of the branch."""
    return tomllib.loads((files(__package__) / "not_simulated.toml").read_text("utf-8"))


class BranchCounter:
    """Counts how often each branch is reached while the context is open.

    Meanwhile, the functions run instrumented code, in which each branch begins by counting itself. ``exempt``
    replaces :func:`not_simulated`. Raises ValueError if an exemption of one of the modules matches no branch.
    """

    def __init__(self, modules: Iterable[str], exempt: Mapping[str, Iterable[str]] | None = None) -> None:
        exempt = not_simulated() if exempt is None else exempt
        self._modules = [_Counted(importlib.import_module(name), exempt.get(name, ())) for name in modules]

    def __enter__(self) -> "BranchCounter":
        self._swap()
        return self

    def __exit__(self, *exception: object) -> None:
        self._swap()

    def _swap(self) -> None:
        for module in self._modules:
            module.swap()

    @property
    def branches(self) -> list[str]:
        return [name for module in self._modules for name in module.names]

    @property
    def counts(self) -> Counter[str]:
        """Number of times that each branch was reached, including 0."""
        hits = chain.from_iterable(module.hits for module in self._modules)
        return Counter(dict(zip(self.branches, hits, strict=True)))


class _Counted:
    """A module with an instrumented copy of its code, and the counters of its branches."""

    def __init__(self, module: ModuleType, exempt: Iterable[str]) -> None:
        source = inspect.getsource(module)
        self._lines = source.splitlines()
        self._file = module.__name__.replace(".", "/") + ".py"
        self._unmatched = set(exempt)
        """Keys of the exempt branches that have not been found yet."""
        self._key_counts = Counter[str]()
        self._exempt_lines: set[int] = set()
        self.names: list[str] = []
        tree = ast.parse(source)
        self._instrument(tree, scope="")
        if self._unmatched:
            raise ValueError(
                f"{self._file} has no branch to count for {sorted(self._unmatched)}: update not_simulated.toml"
            )
        self.hits = [0] * len(self.names)
        self._variables = vars(module)
        codes = dict(_codes_in(compile(tree, module.__file__ or "", "exec", dont_inherit=True)))
        located = ((each, _location(each.__code__)) for each in _functions_of(module, module.__name__))
        self._inactive = [(function, codes[location]) for function, location in located if location in codes]
        """Each function, with the version of its code that it does not run now."""

    def swap(self) -> None:
        """Switches all functions from their original code to the instrumented code, or back."""
        self._variables[HITS] = self.hits
        active = [(function, function.__code__) for function, _ in self._inactive]
        for function, code in self._inactive:
            function.__code__ = code
        self._inactive = active

    def _instrument(self, node: ast.AST, scope: str) -> None:
        """Adds counters to all branches below the node. ``scope`` is the qualified name of the code around them."""
        for child in ast.iter_child_nodes(node):
            if isinstance(child, ast.ClassDef) and "Protocol" in map(ast.unparse, child.bases):
                continue
            inner = scope
            if isinstance(child, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
                inner = f"{scope}.{child.name}" if scope else child.name
            for body, line, condition in self._branches_of(child):
                self._add_counter(body, line, f"{inner}: {condition}" if condition else inner)
            self._instrument(child, inner)

    def _branches_of(self, node: ast.AST) -> Iterator[tuple[list[ast.stmt], int, str]]:
        """Yields the body, the first line and the condition of each branch that starts at this node."""
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node.body, node.lineno, ""
        elif isinstance(node, ast.ExceptHandler):
            yield node.body, node.lineno, f"except {self._text(node.type)}" if node.type else "except"
        elif isinstance(node, ast.match_case):
            yield node.body, node.pattern.lineno, f"case {self._text(node.pattern)}"
        elif isinstance(node, ast.If | ast.For | ast.While):
            if isinstance(node, ast.For):
                condition = f"for {self._text(node.target)} in {self._text(node.iter)}"
            else:
                condition = f"{'if' if isinstance(node, ast.If) else 'while'} {self._text(node.test)}"
            if condition == "if TYPE_CHECKING":
                return
            yield node.body, node.lineno, condition
            is_elif = len(node.orelse) == 1 and isinstance(node.orelse[0], ast.If)
            if node.orelse and not is_elif:
                line = node.orelse[0].lineno  # the AST has no line for "else:", so search upwards
                while not self._lines[line - 1].lstrip().startswith("else:"):
                    line -= 1
                yield node.orelse, line, f"else of {condition}"

    def _text(self, node: ast.expr | ast.pattern) -> str:
        """Returns the source of the node on one line. The output of ``ast.unparse`` depends on Python's version."""
        text = "\n".join(self._lines[node.lineno - 1 : node.end_lineno])
        last_line_start = text.encode().rfind(b"\n") + 1  # columns count bytes
        segment = text.encode()[node.col_offset : last_line_start + (node.end_col_offset or 0)].decode()
        return " ".join(segment.split()).replace("( ", "(").replace(" )", ")")

    def _add_counter(self, body: list[ast.stmt], line: int, key: str) -> None:
        """Makes the body count its runs, unless it is exempt, only raises or does nothing."""
        self._key_counts[key] += 1
        if self._key_counts[key] > 1:
            key += f" #{self._key_counts[key]}"
        has_docstring = isinstance(body[0], ast.Expr) and isinstance(body[0].value, ast.Constant)
        start = int(has_docstring)
        if start == len(body) or isinstance(body[start], ast.Raise) or body[0].lineno in self._exempt_lines:
            return
        if key in self._unmatched:
            self._unmatched.remove(key)
            self._exempt_lines.update(range(body[0].lineno, (body[-1].end_lineno or 0) + 1))
            return
        increment = ast.parse(f"{HITS}[{len(self.names)}] += 1").body[0]
        for part in ast.walk(increment):
            ast.copy_location(part, body[start])
        body.insert(start, increment)
        self.names.append(f"{self._file}:{line}: {self._lines[line - 1].strip()}")


def _location(code: CodeType) -> tuple[str, int]:
    return code.co_qualname, code.co_firstlineno


def _codes_in(code: CodeType) -> Iterator[tuple[tuple[str, int], CodeType]]:
    """Yields the location and the code of all functions and classes in a compiled module."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield _location(constant), constant
            yield from _codes_in(constant)


def _functions_of(owner: Any, module: str) -> Iterator[FunctionType]:
    """Yields the functions of a module or class, also those inside classes, properties and static methods."""
    for member in vars(owner).values():
        if isinstance(member, type) and member.__module__ == module:
            yield from _functions_of(member, module)
        for candidate in (member, *(getattr(member, name, None) for name in ("__func__", "fget", "func"))):
            if isinstance(candidate, FunctionType) and candidate.__module__ == module:
                yield candidate
