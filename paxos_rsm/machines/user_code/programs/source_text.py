"""Reads the hash and the ``import`` statements of one source file.

Parsing whole files would add seconds to the start of a large project, and would depend on the version of Python. But
``import`` is a keyword, so each one outside strings and comments belongs to a statement. Only those are parsed.
"""

import ast
import re
from collections.abc import Iterator
from functools import lru_cache
from importlib.util import decode_source

from paxos_rsm.machines.user_code.programs.format import short_hash

COMMENT_OR_STRING = "|".join(
    [
        r"#[^\n]*",
        r'"""(?:[^"\\]++|\\[\s\S]|"(?!""))*+"""',
        r"'''(?:[^'\\]++|\\[\s\S]|'(?!''))*+'''",
        r'"(?:[^"\\\n]++|\\[\s\S])*+"',
        r"'(?:[^'\\\n]++|\\[\s\S])*+'",
    ]
)
FROM_KEYWORD_ON = r"import(?<!\wimport)\b[ \t]*(?:\([^)]*\)|[^;\n]*)"
"""The rest of a statement. A pattern that begins with a plain word is much faster than one that begins with ``\\b``."""
STUB_HEADER_BYTES = 300
"""Bytes at the start of a stub within which protoc says that it has generated the file."""


def hash_of(name: str, source: bytes) -> str:
    """Hashes the bytes, except line ends. A stub counts by its descriptor, which all versions of protoc share."""
    if b"DO NOT EDIT" in source[:STUB_HEADER_BYTES]:
        if name.endswith("_pb2_grpc"):
            return short_hash(b"")  # it follows from the descriptor in the module that it imports
        if name.endswith("_pb2") and (descriptor := _descriptor_in(source)):
            return short_hash(descriptor)
    return short_hash(source.replace(b"\r\n", b"\n"))


def _descriptor_in(stub: bytes) -> bytes:
    for statement in _parse(stub):
        match statement:
            case ast.Assign(
                value=ast.Call(ast.Attribute(attr="AddSerializedFile"), [ast.Constant(bytes(data))])
            ):
                return data
    return b""


def imported_names(source: bytes, package: str) -> Iterator[str]:
    """Yields the absolute names in all ``import`` statements. ``from a import b`` gives ``a.b``, and a star ``a.*``."""
    packages = package.split(".") if package else []
    for statement in _import_statements(source):
        level, names = _names_in(statement)
        if not level:
            yield from names
        elif level <= len(packages):  # otherwise the import fails
            origin = ".".join(packages[: len(packages) - level + 1])
            yield from (f"{origin}.{name}" for name in names)


@lru_cache(maxsize=1024)  # many files have the same statements
def _names_in(statement: str) -> tuple[int, list[str]]:
    """Returns the number of leading dots, and the names after them."""
    match _parse(statement):
        case [ast.Import(aliases)]:
            return 0, [alias.name for alias in aliases]
        case [ast.ImportFrom(module, aliases, level)]:
            prefix = f"{module}." if module else ""
            return level, [prefix + alias.name for alias in aliases]
    return 0, []


def _import_statements(source: bytes) -> Iterator[str]:
    try:
        text = decode_source(source)
    except (SyntaxError, UnicodeError):  # its import fails too
        return
    code = re.sub(COMMENT_OR_STRING, " ", text).replace("\\\n", " ")
    for rest in re.finditer(FROM_KEYWORD_ON, code):
        line_start = code.rfind("\n", 0, rest.start()) + 1
        from_clause = code[line_start : rest.start()].replace(":", ";").rpartition(";")[2]
        yield from_clause.lstrip() + rest[0]


def exported_names(source: bytes) -> Iterator[str]:
    """Yields the strings in ``__all__``. A star imports the submodules of a package that have these names."""
    for statement in _parse(source):
        nodes = list(ast.walk(statement))
        if any(isinstance(node, ast.Name) and node.id == "__all__" for node in nodes):
            for node in nodes:
                if (
                    isinstance(node, ast.Constant)
                    and isinstance(node.value, str)
                    and node.value.isidentifier()
                ):
                    yield node.value


def _parse(source: str | bytes) -> list[ast.stmt]:
    try:
        return ast.parse(source).body
    except (SyntaxError, ValueError):  # its import fails too
        return []
