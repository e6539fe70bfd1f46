"""Tells the user of ``paxos-rsm dev`` how to get a stub that cannot be imported.

It guesses the project's layout from the failed import. A guess decides only the words of a message, never a write.
"""

import ast
import linecache
import re
import shlex
import sys
import sysconfig
from pathlib import Path
from traceback import FrameSummary, extract_tb

from paxos_rsm.cli.dev.sources import Sources, find_sources, protos_in
from paxos_rsm.cli.dev.stubs import ends_with, stub_of
from paxos_rsm.util.tracebacks import users_frames

STUB_MODULE = re.compile(r"[\w.]+?_pb2(?=(_grpc)?\b)")
"""Finds ``shop.stock_pb2`` at the start of ``shop.stock_pb2_grpc.StockStub``."""


def advice_for(error: ImportError, *, has_stub_command: bool) -> str | None:
    """Returns one line of advice, or None if the failed import is not that of a stub."""
    frames = users_frames(extract_tb(error.__traceback__))
    if not frames:
        return None
    importer = frames[-1]
    sources = find_sources()
    root = _import_root(Path(importer.filename), sources)
    module = _missing_stub(error, _names_imported_at(importer, root))
    if module is None:
        return None
    if has_stub_command:
        return f"The command of --generate must write {module} where this import finds it"

    protos = protos_in(sources)
    stub = Path(module.replace(".", "/") + ".py")
    for proto in protos:
        if ends_with(stub_of(proto), stub):
            include = Path(*proto.parts[: -len(stub.parts)])
            command = _protoc_command(protos, include, output=root)
            return f"{module} comes from {proto}. Try --generate {shlex.quote(command)}"
    return (
        f"{module} comes from protoc. Install the package that has it, or start `dev` in a folder "
        "above your code and your protos, and give your command to --generate"
    )


# ---- which stub is missing ---------------------------------------------------------------------------------


def _import_root(importer: Path, sources: Sources) -> Path:
    """Returns the project's folder in which Python has found a file, such as ``src``. It is ``.`` if in doubt."""
    project = Path.cwd()
    searched = {Path(folder).absolute() for folder in sys.path}
    for source in sources:
        if project / source == importer:
            for folder in source.parents:
                if project / folder in searched:
                    return folder
    return Path()


def _names_imported_at(frame: FrameSummary, root: Path) -> list[str]:
    """Returns the full names that a frame's import asks for. The error lacks them if a whole package is missing."""
    match _statement_at(frame):
        case ast.Import(names=aliases):
            return [alias.name for alias in aliases]
        case ast.ImportFrom(module=module, names=aliases, level=dots):
            package = _package_above(Path(frame.filename), dots, root)
            if module is not None:
                package.append(module)
            return [".".join([*package, alias.name]) for alias in aliases]
        case _:
            return []


def _statement_at(frame: FrameSummary) -> ast.stmt | None:
    first = frame.lineno or 1
    last = frame.end_lineno or first
    lines = linecache.getlines(frame.filename)[first - 1 : last]
    try:
        return ast.parse("".join(lines).strip()).body[0]
    except (SyntaxError, IndexError):  # the lines are only a part of a statement, or the file is gone
        return None


def _package_above(importer: Path, dots: int, root: Path) -> list[str]:
    """Returns the words of the package that the leading dots of a relative import stand for."""
    if dots == 0 or not importer.is_relative_to(root.absolute()):
        return []
    words = importer.relative_to(root.absolute()).parts
    return list(words[:-dots])


def _missing_stub(error: ImportError, imported_names: list[str]) -> str | None:
    """Returns a ``_pb2`` module that the error or the statement names. One that the error mentions comes first."""
    stubs = []
    for name in (error.name or "", *imported_names):
        found = STUB_MODULE.match(name)
        if found is not None:
            stubs.append(found[0])
    mentioned = [stub for stub in stubs if stub.rpartition(".")[2] in str(error)]
    return next(iter(mentioned + stubs), None)


# ---- the command that writes it ----------------------------------------------------------------------------


def _protoc_command(protos: list[Path], include: Path, output: Path) -> str:
    """Returns a shell command that compiles all protos below ``include``."""
    protos = [proto for proto in protos if proto.is_relative_to(include)]
    protoc = ["python", "-m", "grpc_tools.protoc", "-I", str(include)]
    if any(b'"google/api/' in proto.read_bytes() for proto in protos):
        protoc += ["-I", sysconfig.get_path("purelib")]  # where pip installs googleapis-common-protos
    protoc += [f"--python_out={output}", f"--grpc_python_out={output}"]

    if include == Path():  # `find .` would also search a virtual environment
        places = sorted({proto.parts[0] for proto in protos})
    else:
        places = [str(include)]
    find = ["find", "-H"] if any(Path(place).is_symlink() for place in places) else ["find"]
    return f'{shlex.join(protoc)} $({shlex.join([*find, *places])} -name "*.proto")'
