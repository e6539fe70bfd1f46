"""Counts how often each branch of some modules is reached.

Branches are each function, and each body of an ``if``, a loop, a ``match`` or an ``except``, except for those that
start with ``raise``: a simulation would fail if they were reached. The name of a branch is the place and the text of
the line that leads to it.

A comment ``# not simulated: REASON`` on or below that line marks a branch that no simulation reaches. It is not
counted, and neither are the branches in it. Unit tests cover it.
"""

import ast
import importlib
import inspect
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain
from types import CodeType, FunctionType, ModuleType
from typing import Any

HITS = "_hits"
"""The variable in which a module counts its branches."""
MARK = "# not simulated: "


class BranchCounter:
    """Counts how often each branch is reached while the context is open.

    Meanwhile, the functions have other code, in which each branch begins by counting itself.
    """

    def __init__(self, modules: Iterable[str]) -> None:
        self._modules = [_Counted(importlib.import_module(name)) for name in modules]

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
        """The names of all branches."""
        return [name for module in self._modules for name in module.names]

    @property
    def counts(self) -> Counter[str]:
        """Number of times that each branch was reached, including 0."""
        hits = chain.from_iterable(module.hits for module in self._modules)
        return Counter(dict(zip(self.branches, hits, strict=True)))


class _Counted:
    """The branches of a module."""

    def __init__(self, module: ModuleType) -> None:
        source = inspect.getsource(module)
        self._lines = source.splitlines()
        self._file = module.__name__.replace(".", "/") + ".py"
        self._marks = {number for number, line in enumerate(self._lines, 1) if MARK in line}
        self._not_simulated: set[int] = set()
        """Lines of marked branches."""
        self.names: list[str] = []
        tree = ast.parse(source)
        self._count_in(tree)
        if self._marks:
            raise ValueError(
                f"{self._file}: the marks in lines {sorted(self._marks)} belong to no branch to count"
            )
        self.hits = [0] * len(self.names)
        self._variables = vars(module)
        codes = dict(_codes_in(compile(tree, module.__file__ or "", "exec", dont_inherit=True)))
        self._others = [
            (each, codes[_place(each.__code__)])
            for each in _functions_of(module, module.__name__)
            if _place(each.__code__) in codes
        ]
        """Functions with their other code."""

    def swap(self) -> None:
        """Gives each function its other code."""
        self._variables[HITS] = self.hits
        others = [(function, function.__code__) for function, _ in self._others]
        for function, code in self._others:
            function.__code__ = code
        self._others = others

    def _count_in(self, node: ast.AST) -> None:
        for child in ast.iter_child_nodes(node):
            if isinstance(child, ast.ClassDef) and "Protocol" in map(ast.unparse, child.bases):
                continue
            for suite, head in self._suites(child):
                self._count(suite, head)
            self._count_in(child)

    def _suites(self, node: ast.AST) -> Iterator[tuple[list[ast.stmt], int]]:
        """Yields each branch that starts at this node, with the number of the line that leads to it."""
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ExceptHandler):
            yield node.body, node.lineno
        elif isinstance(node, ast.match_case):
            yield node.body, node.pattern.lineno
        elif isinstance(node, ast.If | ast.For | ast.While):
            if isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING":
                return
            yield node.body, node.lineno
            if node.orelse and not (len(node.orelse) == 1 and isinstance(node.orelse[0], ast.If)):
                head = node.orelse[0].lineno
                while not self._lines[head - 1].lstrip().startswith("else:"):
                    head -= 1
                yield node.orelse, head

    def _count(self, suite: list[ast.stmt], head: int) -> None:
        """Adds a statement that counts each run of these statements, unless they only raise or do nothing."""
        has_text = isinstance(suite[0], ast.Expr) and isinstance(suite[0].value, ast.Constant)
        first = suite[0].lineno
        if (
            (has_text and len(suite) == 1)
            or isinstance(suite[has_text], ast.Raise)
            or first in self._not_simulated
        ):
            return
        if marks := self._marks.intersection(range(head, max(first, head + 1))):
            self._marks -= marks
            self._not_simulated.update(range(first, (suite[-1].end_lineno or 0) + 1))
            return
        counts = ast.parse(f"{HITS}[{len(self.names)}] += 1").body[0]
        for part in ast.walk(counts):
            ast.copy_location(part, suite[has_text])
        suite.insert(has_text, counts)
        self.names.append(f"{self._file}:{head}: {self._lines[head - 1].strip()}")


def _place(code: CodeType) -> tuple[str, int]:
    return code.co_qualname, code.co_firstlineno


def _codes_in(code: CodeType) -> Iterator[tuple[tuple[str, int], CodeType]]:
    """Yields the code of the functions and classes of a module, each with its place."""
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield _place(each), each
            yield from _codes_in(each)


def _functions_of(owner: Any, module: str) -> Iterator[FunctionType]:
    for each in vars(owner).values():
        if isinstance(each, type) and each.__module__ == module:
            yield from _functions_of(each, module)
        for held in (each, *(getattr(each, wrapped, None) for wrapped in ("__func__", "fget", "func"))):
            if isinstance(held, FunctionType) and held.__module__ == module:
                yield held
