"""The version of the package, which follows from its source.

====================================== ====================================================================
``0.2.0``                              the commit with the tag ``v0.2.0``
``0.2.0.post20270105093000+g1a2b3c4d`` any other commit: the last release, its time in UTC, and its hash
``…+2.g1a2b3c4d``                      the same after two other commits of that second, as a rebase makes them
``…+g1a2b3c4d.d5e6f7a8b``              the same with uncommitted changes, and their checksum
``0.2.0+copy.d5e6f7a8b``               files whose commit is unknown, and their checksum
====================================== ====================================================================

The time orders the commits, because shallow clones and archives cannot count them and may have no tag. They are
post-releases, because pip does not upgrade to a pre-release.

A build replaces the last line by its result. Only a checkout asks git, so its version is never out of date.
"""

import os
import re
import time
from collections.abc import Iterable

RELEASE = "0.13.0"
"""The last release. `make release` changes it."""

ARCHIVED = "$Format:%ct %H %D$"
"""`git archive` replaces this by the time, hash and tags of its commit (.gitattributes)."""
SAME_SECOND_MAX = 500
"""Maximum number of commits of one second that get ascending versions."""


def source_of(version: str) -> str:
    """Returns what all builds of one source have in common. Only a full clone counts the commits of a second."""
    public, _, local = version.partition("+")
    count, _, rest = local.partition(".")
    return f"{public}+{rest}" if count.isdigit() else version


def sorted_versions(versions: Iterable[str]) -> list[str]:
    """Sorts texts by the values of their numbers, so that 0.9.0 comes before 0.10.0."""
    return sorted(versions, key=lambda text: re.sub(r"[0-9]+", lambda number: number[0].zfill(20), text))


def describe_versions(servers: Iterable[tuple[str, str]]) -> str:
    """Returns a text such as ``n3: 0.1.0; n1, n2: 0.2.0`` for the names and versions of servers."""
    names: dict[str, list[str]] = {}
    for name, version in servers:
        names.setdefault(version, []).append(name)
    return "; ".join(f"{', '.join(names[version])}: {version}" for version in sorted_versions(names))


def _of_source() -> str:
    """Returns the version from git, or else from the data that `git archive` left, or else from a checksum."""
    package = os.path.dirname(os.path.realpath(__file__))
    root = os.path.dirname(package)
    log = _git(root, "log", f"-{SAME_SECOND_MAX}", "--no-show-signature", "--format=%ct %H %D")
    if log:
        changes = _git(root, "diff-index", "--patch", "HEAD", "--", "paxos_rsm", "deploy", "pyproject.toml")
        return _of_commits(log.decode(errors="replace").splitlines(), changes)
    if not ARCHIVED.startswith("$"):
        return _of_commits([ARCHIVED], b"")
    from pathlib import Path

    files = sorted(
        each for each in Path(package).rglob("*") if each.is_file() and "__pycache__" not in each.parts
    )
    return f"{RELEASE}+copy.{_checksum(b''.join(map(Path.read_bytes, files)))}"


def _of_commits(log: list[str], changes: bytes) -> str:
    """``log`` describes the commit of the source, and then its ancestors."""
    seconds, commit, *names = log[0].replace(",", "").split()
    if f"v{RELEASE}" in names and not changes:
        return RELEASE
    earlier = sum(line.startswith(f"{seconds} ") for line in log[1:])
    local = [str(earlier)] * bool(earlier) + [f"g{commit[:8]}"] + [_checksum(changes)] * bool(changes)
    return f"{RELEASE}.post{time.strftime('%Y%m%d%H%M%S', time.gmtime(int(seconds)))}+{'.'.join(local)}"


def _checksum(data: bytes) -> str:
    import zlib

    return f"d{zlib.crc32(data):08x}"


def _git(root: str, *arguments: str) -> bytes:
    """Returns the output of a command, or nothing if ``root`` is no repository or git is missing."""
    import subprocess

    # The repository is named, so that git does not find another one that contains this copy.
    command = ["git", "--git-dir=.git", "--work-tree=.", *arguments]
    try:
        return subprocess.run(command, cwd=root, stdin=subprocess.DEVNULL, capture_output=True).stdout
    except OSError:
        return b""


__version__ = _of_source()
