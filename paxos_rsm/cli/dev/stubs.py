"""Generates the stubs for a ``paxos-rsm dev`` that has no ``--generate``.

``dev`` owns the stubs of two kinds of protos, and leaves all others to the user:

1. A proto directly in the working directory, whose ``_pb2.py`` exists nowhere below. ``dev`` creates its stubs.
2. A proto whose stubs lie beside it, and come from ``protoc -I .``. ``dev`` renews them when the proto changes.

protoc writes into a private folder, ``kept``, which also has a copy of each compiled proto. A stub in the project is
replaced only if it equals protoc's previous output, so an edited one is never lost.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Collection
from importlib.util import find_spec
from pathlib import Path

from paxos_rsm.cli.dev.sources import Sources, protos_in
from paxos_rsm.util.interpreter import python

MESSAGES_SUFFIX = "_pb2.py"
MODULE_SUFFIXES = (MESSAGES_SUFFIX, "_pb2_grpc.py")
STUB_SUFFIXES = (*MODULE_SUFFIXES, "_pb2.pyi")
"""The last is renewed if it exists, but never created."""


class OwnStubs:
    """The counterpart of ``StubCommand`` for a project without a command."""

    def __init__(self, kept: Path) -> None:
        self._kept = kept

    def renew(self, sources: Sources, saved: Collection[Path]) -> Sources:
        """Writes the stubs that are due. Returns the sources with those stubs."""
        written = renew_stubs(sources, saved, self._kept)
        if written:
            print(f"generated {', '.join(map(str, written))}")
        modules = [stub for stub in written if stub.suffix == ".py"]
        return sources | {module: module.stat().st_mtime_ns for module in modules}


def renew_stubs(sources: Collection[Path], saved: Collection[Path], kept: Path) -> list[Path]:
    """Returns the stubs that it has written. ``saved`` are the changed sources, and empty at the start."""
    is_start = not saved
    may_be_old = is_start or any(path.name.endswith((".proto", MESSAGES_SUFFIX)) for path in saved)
    written = []
    for proto in protos_in(sources):
        if _needs_first_stubs(proto, sources):
            written += _generate(proto, kept)
        elif may_be_old and _has_stubs_beside(proto):
            if _read(proto) != _read(kept / proto):
                written += _generate(proto, kept)
        elif proto in saved:
            print(f"warning: the stubs of {proto} are not renewed. Give your command to --generate")
    return written


def stub_of(proto: Path, suffix: str = MESSAGES_SUFFIX) -> Path:
    """Returns the file that ``protoc -I . --python_out=.`` writes."""
    name = str(proto.with_suffix(""))
    return Path(name.replace("-", "_").replace(".", "/") + suffix)


def ends_with(path: Path, end: Path) -> bool:
    return path.parts[-len(end.parts) :] == end.parts


def _needs_first_stubs(proto: Path, sources: Collection[Path]) -> bool:
    if proto.parent != Path():
        return False
    stub = stub_of(proto)
    return not any(ends_with(source, stub) for source in sources)


def _has_stubs_beside(proto: Path) -> bool:
    """Whether protoc has written them with ``-I .``, which their header shows."""
    stub = _read(stub_of(proto)) or b""
    return b"# source: %b\n" % bytes(proto) in stub


def _generate(proto: Path, kept: Path) -> list[Path]:
    """Compiles a proto into ``kept``, and copies the output into the project. Returns the copied stubs."""
    stubs = [stub_of(proto, suffix) for suffix in STUB_SUFFIXES]
    previous_output = {stub: _read(kept / stub) for stub in stubs}
    is_first_time = not stub_of(proto).exists()
    if not _compile(proto, kept):
        return []

    written = []
    for stub in stubs:
        output = _read(kept / stub)
        present = _read(stub)
        if output is None or output == present:
            continue
        if present is None:
            if is_first_time and stub.name.endswith(MODULE_SUFFIXES):
                written.append(_copy(kept / stub, stub))
        elif present == previous_output[stub]:
            written.append(_copy(kept / stub, stub))
        else:
            print(f"warning: {stub} is old or edited, and stays. Generate it again, or use --generate")
    return written


def _compile(proto: Path, kept: Path) -> bool:
    """Runs protoc, and keeps a copy of the proto that it has compiled. Warns and returns False if that fails."""
    if find_spec("grpc_tools") is None:
        print(f"warning: the stubs of {proto} are not generated. Run `pip install grpcio-tools`")
        return False
    text = _read(proto) or b""  # read first, because the user may save again while protoc runs
    copy = kept / proto
    copy.parent.mkdir(parents=True, exist_ok=True)
    # Installed protos lie beside their stubs, as google/api does in googleapis-common-protos.
    includes = [f"-I{folder}" for folder in (".", *sys.path) if os.path.isdir(folder)]
    outputs = [f"--{kind}_out={kept}" for kind in ("python", "grpc_python", "pyi")]
    command = [python(), "-P", "-m", "grpc_tools.protoc", *includes, *outputs, f"./{proto}"]
    if subprocess.run(command, check=False).returncode != 0:
        print(f"warning: protoc has failed on {proto}. If it needs other options, use --generate")
        return False
    copy.write_bytes(text)
    return True


def _copy(output: Path, stub: Path) -> Path:
    stub.parent.mkdir(parents=True, exist_ok=True)
    return shutil.copyfile(output, stub)


def _read(path: Path) -> bytes | None:
    """Returns None for a missing file. Line ends are normalized, because git may have converted them."""
    try:
        return path.read_bytes().replace(b"\r\n", b"\n")
    except (FileNotFoundError, NotADirectoryError):
        return None
