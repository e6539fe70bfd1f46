"""Renews the Python modules of the protos for ``paxos-rsm dev``, and never overwrites a module that it does not know.

It runs the manual's ``protoc`` command into its own folder, which also keeps a copy of each compiled proto. A module is
replaced only if it equals the previous output.
"""

import shutil
import subprocess
from collections.abc import Collection, Iterator
from importlib.util import find_spec
from pathlib import Path

from paxos_rsm.util.interpreter import python

SUFFIXES = "_pb2.py", "_pb2_grpc.py", "_pb2.pyi"


def renew_stubs(sources: Collection[Path], saved: Collection[Path], kept: Path) -> Iterator[Path]:
    """Yields the modules that it has written. ``saved`` are the changed sources, and empty at the start."""
    names = {each.name for each in sources}
    for proto in sorted(each for each in sources if each.suffix == ".proto"):
        stubs = [proto.with_name(proto.stem.replace("-", "_") + each) for each in SUFFIXES]
        is_new = len(proto.parts) == 1 and stubs[0].name not in names
        compiled, is_saved = _read(kept / proto), proto in saved
        # A proto that has never compiled may need other options. It gets no second try unless it is saved.
        if not is_new and (compiled == _read(proto) or not (compiled or is_saved or not saved)):
            continue
        if not (is_new or f"# source: {proto}\n".encode() in (_read(stubs[0]) or b"")):
            if is_saved:
                print(
                    f"warning: {proto} has no stubs from `protoc -I .` beside it, so generate them yourself"
                )
        elif find_spec("grpc_tools") is None:
            if is_new or is_saved:
                print(f"warning: the stubs of {proto} are not generated. Run `pip install grpcio-tools`")
        else:
            yield from _generate(proto, stubs, kept, is_new, is_loud=bool(is_new or is_saved or compiled))


def _generate(proto: Path, stubs: list[Path], kept: Path, is_new: bool, *, is_loud: bool) -> Iterator[Path]:
    previous, text = {each: _read(kept / each) for each in stubs}, _read(proto) or b""
    kept.mkdir(exist_ok=True)
    outputs = [f"--{each}_out={kept}" for each in ("python", "grpc_python", "pyi")]
    protoc = [python(), "-P", "-m", "grpc_tools.protoc", "-I.", *outputs, f"./{proto}"]
    if subprocess.run(protoc, check=False, stderr=None if is_loud else subprocess.DEVNULL).returncode:
        if is_loud:
            print(f"warning: protoc has failed, so the stubs of {proto} are not renewed")
        return
    (kept / proto).write_bytes(text)
    for stub in stubs:
        old = _read(stub)
        if old == _read(kept / stub) or (old is None and not (is_new and stub.suffix == ".py")):
            continue
        if old in (None, previous[stub]):
            yield shutil.copyfile(kept / stub, stub)
        elif is_loud or stub.stat().st_mtime < proto.stat().st_mtime:
            print(
                f"warning: {stub} is old or edited, and stays as it is. Generate it yourself, or delete the stubs"
            )


def _read(path: Path) -> bytes | None:
    return path.read_bytes() if path.exists() else None
