"""Generates the stubs of the protos for ``paxos-rsm dev``, and never overwrites a stub that it does not know.

It runs the manual's ``protoc`` command into its own folder, ``kept``, which also has a copy of each compiled proto. A
stub in the project is replaced only if it equals the previous output.
"""

import shutil
import subprocess
from collections.abc import Collection
from enum import Enum, auto
from importlib.util import find_spec
from pathlib import Path

from paxos_rsm.util.interpreter import python

MESSAGES_SUFFIX = "_pb2.py"
STUB_SUFFIXES = (MESSAGES_SUFFIX, "_pb2_grpc.py", "_pb2.pyi")


class _CompileReason(Enum):
    NEW = auto()
    """The proto is directly in the working directory, and has no stubs anywhere."""
    SAVED = auto()
    """The user has just changed the proto."""
    OUTDATED = auto()
    """The proto differs from the copy that was last compiled."""
    TRIAL = auto()
    """The proto has never compiled here, and may need other options. It gets one quiet try at the start."""


def renew_stubs(sources: Collection[Path], saved: Collection[Path], kept: Path) -> list[Path]:
    """Returns the stubs that it has written. ``saved`` are the changed sources, and empty at the start."""
    source_names = {path.name for path in sources}
    protos = sorted(path for path in sources if path.suffix == ".proto")
    written = []
    for proto in protos:
        reason = _reason_to_compile(proto, source_names, saved, kept)
        if reason is not None and _may_compile(proto, reason):
            written += _generate(proto, reason, kept)
    return written


def _stub_of(proto: Path, suffix: str = MESSAGES_SUFFIX) -> Path:
    return proto.with_name(proto.stem.replace("-", "_") + suffix)


def _reason_to_compile(
    proto: Path, source_names: set[str], saved: Collection[Path], kept: Path
) -> _CompileReason | None:
    is_in_working_directory = len(proto.parts) == 1
    if is_in_working_directory and _stub_of(proto).name not in source_names:
        return _CompileReason.NEW
    last_compiled = _read(kept / proto)
    if last_compiled == _read(proto):
        return None
    if proto in saved:
        return _CompileReason.SAVED
    if last_compiled:
        return _CompileReason.OUTDATED
    is_start = not saved
    return _CompileReason.TRIAL if is_start else None


def _may_compile(proto: Path, reason: _CompileReason) -> bool:
    """Whether our command is the right one for a proto, and is installed. If not, warns a user who expects stubs."""
    if reason is not _CompileReason.NEW and not _has_stubs_beside(proto):
        if reason is _CompileReason.SAVED:
            print(f"warning: {proto} has no stubs from `protoc -I .` beside it, so generate them yourself")
        return False
    if find_spec("grpc_tools") is None:
        if reason in (_CompileReason.NEW, _CompileReason.SAVED):
            print(f"warning: the stubs of {proto} are not generated. Run `pip install grpcio-tools`")
        return False
    return True


def _has_stubs_beside(proto: Path) -> bool:
    """Whether protoc has written them with ``-I .``, which their header shows."""
    stub = _read(_stub_of(proto)) or b""
    return f"# source: {proto}\n".encode() in stub


def _generate(proto: Path, reason: _CompileReason, kept: Path) -> list[Path]:
    """Compiles a proto into ``kept``, and copies the output into the project. Returns the copied stubs."""
    stubs = [_stub_of(proto, suffix) for suffix in STUB_SUFFIXES]
    previous_output = {stub: _read(kept / stub) for stub in stubs}
    compiled_text = _read(proto) or b""  # read first, because the user may save again while protoc runs
    if not _run_protoc(proto, reason, kept):
        return []
    (kept / proto).write_bytes(compiled_text)

    written = []
    for stub in stubs:
        present = _read(stub)
        if present == _read(kept / stub):
            continue
        if present is None:
            if reason is _CompileReason.NEW and stub.suffix == ".py":
                written.append(shutil.copyfile(kept / stub, stub))
        elif present == previous_output[stub]:
            written.append(shutil.copyfile(kept / stub, stub))
        else:
            _warn_of_foreign_stub(stub, proto, reason)
    return written


def _run_protoc(proto: Path, reason: _CompileReason, kept: Path) -> bool:
    """Returns whether protoc has succeeded."""
    kept.mkdir(exist_ok=True)
    outputs = [f"--{kind}_out={kept}" for kind in ("python", "grpc_python", "pyi")]
    command = [python(), "-P", "-m", "grpc_tools.protoc", "-I.", *outputs, f"./{proto}"]
    if reason is _CompileReason.TRIAL:
        return subprocess.run(command, check=False, stderr=subprocess.DEVNULL).returncode == 0
    if subprocess.run(command, check=False).returncode != 0:
        print(f"warning: protoc has failed, so the stubs of {proto} are not renewed")
        return False
    return True


def _warn_of_foreign_stub(stub: Path, proto: Path, reason: _CompileReason) -> None:
    if reason is _CompileReason.TRIAL and stub.stat().st_mtime >= proto.stat().st_mtime:
        return  # the stub is up to date, and probably comes from another version of protoc
    print(f"warning: {stub} is old or edited, and stays as it is. Generate it yourself, or delete the stubs")


def _read(path: Path) -> bytes | None:
    return path.read_bytes() if path.exists() else None
