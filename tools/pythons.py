"""Finds the versions of Python on this machine, from pyenv and from PATH."""

import os
import platform
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

PROJECT = Path(__file__).resolve().parent.parent / "pyproject.toml"
NAME = re.compile(r"python3(\.\d+)?")
PROBE = (
    "import ensurepip, sys, sysconfig, venv; "
    "print(sys.implementation.name, *sys.version_info[:4], sysconfig.get_config_var('Py_GIL_DISABLED') or 0)"
)
RELEASE = re.compile(r"cpython (\d+) (\d+) (\d+) final 0\n")
"""What PROBE prints for a released CPython with the global interpreter lock."""
STOPWATCH = (
    "import time, timeit; work = lambda: sorted({str(n): [n] for n in range(500)}.items(), key=lambda each: each[1]); "
    "print(min(timeit.repeat(work, timer=time.process_time, number=50, repeat=9)))"
)
"""Prints the CPU time of some work. A build's settings do not tell whether it is optimized: Debian's hide it."""
FASTER_BY = 1.15


@dataclass(frozen=True)
class Interpreter:
    release: str
    """Such as ``3.13.2``."""
    path: Path

    @property
    def version(self) -> str:
        return self.release.rpartition(".")[0]


def this_python() -> Interpreter:
    return Interpreter(platform.python_version(), Path(sys.executable))


def supported_versions() -> list[str]:
    """Returns the versions that pyproject.toml names, the oldest first."""
    return re.findall(r"Programming Language :: Python :: (3\.\d+)", PROJECT.read_text(encoding="utf-8"))


def installed_pythons() -> dict[str, Interpreter]:
    """Returns the newest release of each version."""
    releases = sorted(_interpreters(), key=lambda each: list(map(int, each.release.split("."))))
    return {each.version: each for each in releases}


def faster_python() -> Path | None:
    """Returns an interpreter of the running version that is clearly faster, if there is one."""
    this = this_python()
    others = [each.path for each in _interpreters() if each.version == this.version]
    seconds = {path: float(_output(path, STOPWATCH) or "inf") for path in (this.path, *others)}
    fastest = min(seconds, key=seconds.__getitem__)
    is_other_build = fastest.resolve() != this.path.resolve()
    return fastest if is_other_build and seconds[fastest] * FASTER_BY < seconds[this.path] else None


def _interpreters() -> Iterator[Interpreter]:
    """Yields those that can make a virtual environment."""
    for path in {each.resolve(): None for each in _candidates()}:
        if found := RELEASE.fullmatch(_output(path, PROBE)):
            yield Interpreter(".".join(found.groups()), path)


def _candidates() -> Iterator[Path]:
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv")
    yield from sorted(pyenv.glob("versions/*/bin/python3"))
    for folder in map(Path, os.get_exec_path()):
        if folder != pyenv / "shims":  # they only start one of the above
            yield from sorted(each for each in folder.glob("python3*") if NAME.fullmatch(each.name))


def _output(python: Path, program: str) -> str:
    try:
        return subprocess.run([python, "-I", "-c", program], capture_output=True, text=True).stdout
    except OSError:
        return ""
