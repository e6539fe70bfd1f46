"""Finds the syntax of functions in their source."""

import ast
import linecache
from functools import lru_cache
from types import CodeType, FunctionType

from paxos_rsm.objects.state.source_code import with_inner

IGNORE = "# paxos_rsm: ignore"
"""Marks lines that ``determinism.py`` skips."""
ANNOTATING = ("__annotate__", "__annotate_func__")
"""Names of the functions into which Python compiles annotations since 3.14. They have no source."""


def node_of(function: FunctionType) -> ast.FunctionDef | ast.Lambda | None:
    """Returns the syntax of a function, with the lines of its file. None: there is no source of it."""
    code = function.__code__
    linecache.checkcache(code.co_filename)
    source = "".join(linecache.getlines(code.co_filename, function.__globals__))
    node, compiled = _functions_in(source).get((code.co_firstlineno, code.co_name), (None, None))
    # Otherwise the file has changed since the import, or another program has changed the code.
    return node if compiled == code else None


def is_ignored(function: FunctionType, node: ast.expr | ast.stmt) -> bool:
    """Whether the author says that the lines of a node are right."""
    lines = linecache.getlines(function.__code__.co_filename, function.__globals__)
    return any(IGNORE in line for line in lines[node.lineno - 1 : node.end_lineno])


@lru_cache(8)
def _functions_in(source: str) -> dict[tuple[int, str], tuple[ast.FunctionDef | ast.Lambda, CodeType]]:
    """Returns the syntax and the code of all functions in a module, by first line and name."""
    try:
        tree = ast.parse(source)
        module = compile(source, "", "exec", dont_inherit=True)
    except (SyntaxError, ValueError):
        return {}
    codes: dict[tuple[int, str], list[CodeType]] = {}
    for code in with_inner(module):
        codes.setdefault((code.co_firstlineno, code.co_name), []).append(code)
    found: dict[tuple[int, str], tuple[ast.FunctionDef | ast.Lambda, CodeType]] = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.Lambda):
            first = min([node.lineno, *(each.lineno for each in getattr(node, "decorator_list", ()))])
            key = first, getattr(node, "name", "<lambda>")
            if len(codes.get(key, ())) == 1:  # not two functions in a line
                found[key] = node, codes[key][0]
    return found
