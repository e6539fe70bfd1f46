"""Generates paxos_rsm/v1/ from protos/: messages, gRPC stubs and type stubs.

    python tools/gen_protos.py            writes the files and deletes those without a proto
    python tools/gen_protos.py --check    writes nothing; lists files that differ and exits with 1

protoc and its plugins are installed in a separate environment, so the output only depends on the protos.

An application may also import other modules for gRPC's standard services (`protos/grpc/`), and a descriptor pool does
not accept two files with the same name. So each of our modules for them has its own pool, and lies in
`paxos_rsm/v1/`, too. All others are exactly what protoc writes.
"""

import argparse
import difflib
import os
import re
import subprocess
import sys
import tempfile
import venv
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PROTO_ROOT = ROOT / "protos"
PROTO_PACKAGE = "paxos_rsm/v1"
OUT_DIR = ROOT / PROTO_PACKAGE
ENVIRONMENT = ROOT / "build" / "generators"

GENERATORS = ("grpcio-tools==1.76.0", "protobuf==6.33.6", "mypy-protobuf==5.1.0")
"""Generated code needs at least the grpcio and protobuf of its generator, so these are the oldest versions that we
support. Change them together with the lower bounds in pyproject.toml.
"""

# The first lines of a difference are enough to recognize it. Serialized descriptors are long and unreadable.
DIFF_LINES_MAX = 12


class GenerationError(Exception):
    """protoc is missing or rejected a proto. The message is shown to the user."""


def find_protos(proto_root: Path) -> list[str]:
    """Returns the sorted proto paths, as used by protoc and the descriptor pool: `paxos_rsm/v1/admin.proto`, ..."""
    return sorted(path.relative_to(proto_root).as_posix() for path in proto_root.rglob("*.proto"))


def generators() -> Path:
    """Returns the directory with the programs of `GENERATORS`. Installs them on first use."""
    programs, stamp = ENVIRONMENT / "bin", ENVIRONMENT / "made-of.txt"
    wanted = "\n".join(GENERATORS)
    if not stamp.exists() or stamp.read_text() != wanted:
        print(f"gen_protos: installing {', '.join(GENERATORS)} into {ENVIRONMENT}", file=sys.stderr)
        venv.create(ENVIRONMENT, clear=True, with_pip=True)
        install = [str(programs / "python"), "-m", "pip", "install", "-q", *GENERATORS]
        done = subprocess.run(install, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise GenerationError(f"the generators cannot be installed:\n{done.stderr.strip()}")
        stamp.write_text(wanted)
    return programs


def run_protoc(proto_root: Path, protos: list[str], out: Path) -> None:
    programs = generators()
    command = [
        str(programs / "python"),
        "-m",
        "grpc_tools.protoc",
        f"--proto_path={proto_root}",
        f"--plugin=protoc-gen-mypy={programs / 'protoc-gen-mypy'}",
        f"--plugin=protoc-gen-mypy_grpc={programs / 'protoc-gen-mypy_grpc'}",
        f"--python_out={out}",
        f"--grpc_python_out={out}",
        f"--mypy_out=quiet:{out}",
        f"--mypy_grpc_out=quiet:{out}",
        *protos,
    ]
    # A fixed hash seed, because a plugin might order its output by the hashes of strings.
    environment = os.environ | {"PYTHONHASHSEED": "0", "PYTHONWARNINGS": "ignore"}
    done = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
    if done.returncode != 0:
        raise GenerationError(f"protoc rejected the protos:\n{done.stderr.strip()}")
    if done.stderr.strip():
        print(done.stderr.strip(), file=sys.stderr)  # protoc's warnings, such as an unused import


def with_own_pool(text: str) -> str:
    """Keeps a module's messages out of the default descriptor pool.

    On pure-Python protobuf, protoc's builder registers each class there, whichever pool its file is in. The message
    factory does not.
    """
    text = text.replace("_descriptor_pool.Default()", "_descriptor_pool.DescriptorPool()")
    text = text.replace(".internal import builder as _builder", " import message_factory as _message_factory")
    classes = (
        "for _name, _message in DESCRIPTOR.message_types_by_name.items():\n"
        "  _globals[_name] = _message_factory.GetMessageClass(_message)\n"
        "  _globals[_name].__module__ = __name__\n"
    )
    return re.sub(r"^_builder\..*(?=^# @@protoc_insertion_point)", classes, text, flags=re.M | re.S)


def generate(proto_root: Path) -> dict[str, str]:
    protos = find_protos(proto_root)
    if not protos:
        return {}
    generated: dict[str, str] = {}
    with tempfile.TemporaryDirectory(prefix="paxos-rsm-gen-") as scratch:
        run_protoc(proto_root, protos, Path(scratch))
        for path in sorted(Path(scratch).rglob("*.py*")):
            text = path.read_text(encoding="utf-8")
            is_ours = path.is_relative_to(Path(scratch) / PROTO_PACKAGE)
            # protoc also writes an empty stub module for a proto without services. We do not need it.
            if path.stem.endswith("_pb2_grpc") and ("_to_server(" not in text or not is_ours):
                continue
            if not is_ours:
                text = with_own_pool(text)
            generated[path.name] = text
    return generated


def committed(out_dir: Path) -> dict[str, str]:
    files = [path for pattern in ("*_pb2*.py", "*_pb2*.pyi") for path in out_dir.glob(pattern)]
    return {path.name: path.read_text(encoding="utf-8") for path in sorted(files)}


def describe_drift(wanted: dict[str, str], found: dict[str, str]) -> list[str]:
    report = []
    for name in sorted(wanted.keys() | found.keys()):
        if name not in found:
            report.append(f"{name}: missing")
        elif name not in wanted:
            report.append(f"{name}: no longer generated, because its proto or service was removed")
        elif wanted[name] != found[name]:
            report.append("\n    ".join([f"{name}: differs", *first_differences(found[name], wanted[name])]))
    return report


def first_differences(found: str, wanted: str) -> list[str]:
    unified = difflib.unified_diff
    lines = list(unified(found.splitlines(), wanted.splitlines(), "committed", "wanted", n=0, lineterm=""))
    shown = [line if len(line) <= 140 else line[:137] + "..." for line in lines[:DIFF_LINES_MAX]]
    return shown if len(lines) == len(shown) else [*shown, f"({len(lines) - len(shown)} more lines)"]


def write(wanted: dict[str, str], found: dict[str, str], out_dir: Path) -> int:
    """Returns the number of changed files. Unchanged files keep their time stamps."""
    out_dir.mkdir(parents=True, exist_ok=True)
    changed = [name for name, text in wanted.items() if found.get(name) != text]
    for name in changed:
        # Renames the file, so that a process that imports the package sees either the old or the new one.
        scratch = out_dir / f".{name}.tmp"
        scratch.write_text(wanted[name], encoding="utf-8", newline="\n")
        scratch.replace(out_dir / name)
    stale = found.keys() - wanted.keys()
    for name in stale:
        (out_dir / name).unlink()
    return len(changed) + len(stale)


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Generate paxos_rsm/v1/ from protos/.")
    parser.add_argument("--check", action="store_true", help="write nothing; exit with 1 if a file differs")
    parser.add_argument("--proto-root", type=Path, default=PROTO_ROOT, help="default: %(default)s")
    parser.add_argument("--out", type=Path, default=OUT_DIR, help="default: %(default)s")
    options = parser.parse_args(arguments)
    try:
        wanted = generate(options.proto_root.resolve())
    except GenerationError as error:
        print(f"gen_protos: {error}", file=sys.stderr)
        return 1
    found = committed(options.out)
    if options.check:
        drift = describe_drift(wanted, found)
        if drift:
            print("\n".join(drift), file=sys.stderr)
            print(
                f"gen_protos: {len(drift)} files differ: run `make gen` and commit the result",
                file=sys.stderr,
            )
            return 1
        print(f"gen_protos: {len(wanted)} generated files match the protos")
        return 0
    changed = write(wanted, found, options.out)
    print(f"gen_protos: {len(wanted)} files, {changed} changed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
