"""Lists the versions of Python on this machine that ``requires-python`` allows, from pyenv and from PATH.

Each line has a version and an interpreter, such as ``313 /usr/bin/python3.13``. Of each version it is the newest
release that can make a virtual environment. The version that runs this program is left out.
"""

import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

PROJECT = Path(__file__).resolve().parent.parent / "pyproject.toml"
NAME = re.compile(r"python3(\.\d+)?")
PROBE = (
    "import ensurepip, sys, sysconfig, venv; "
    "print(sys.implementation.name, *sys.version_info[:4], sysconfig.get_config_var('Py_GIL_DISABLED') or 0)"
)
RELEASE = re.compile(r"cpython (\d+) (\d+) (\d+) final 0\n")
"""What PROBE prints for a released CPython with the global interpreter lock."""


def lowest_version() -> tuple[int, ...]:
    """Returns the lower bound of ``requires-python``."""
    required = tomllib.loads(PROJECT.read_text(encoding="utf-8"))["project"]["requires-python"]
    return tuple(map(int, required.removeprefix(">=").split(".")))


def candidates() -> Iterator[Path]:
    """Yields the files that may be interpreters."""
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv")
    yield from sorted(pyenv.glob("versions/*/bin/python3"))
    for folder in map(Path, os.get_exec_path()):
        if folder != pyenv / "shims":  # they only start one of the above
            yield from sorted(each for each in folder.glob("python3*") if NAME.fullmatch(each.name))


def release_of(python: Path) -> tuple[int, ...]:
    """Returns the three numbers of an interpreter's release. Empty: the tests cannot use it."""
    try:
        said = subprocess.run([python, "-I", "-c", PROBE], capture_output=True, text=True, check=False).stdout
    except OSError:
        return ()
    found = RELEASE.fullmatch(said)
    return tuple(map(int, found.groups())) if found else ()


def other_pythons() -> dict[str, Path]:
    """Returns the interpreters by their versions, such as ``313``."""
    lowest = lowest_version()
    releases = sorted((release_of(each), each) for each in candidates())
    newest = {release[:2]: python for release, python in releases if release >= lowest}
    newest.pop(sys.version_info[:2], None)
    return {f"{major}{minor}": python for (major, minor), python in newest.items()}


def main() -> None:
    for version, python in other_pythons().items():
        print(version, python)


if __name__ == "__main__":
    main()
