"""A small git repository in which the release tools run."""

import os
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from packaging.version import Version

from tests.compatibility.record import ROOT, unpack
from tools.release import EXAMPLE_PAGES

FILES = (
    *("pyproject.toml", ".gitignore", "LICENSE", "README.md", "protos/paxos_rsm/v1/kv.proto"),
    *("paxos_rsm/_version.py", "tools/build_version.py", "tools/release.py", "tools/pythons.py"),
)
NOON = 1_800_014_400
"""2027-01-15 12:00:00 UTC."""

CATALOGUE = """
from tools.checks.piece import Piece
check_machine = lambda: None
release_pieces = nightly_pieces = lambda tree: {}
"""


class Repository:
    """A git repository with the files that decide the version, and one commit at NOON."""

    def __init__(self, folder):
        self.folder = folder
        for name in (*FILES, *EXAMPLE_PAGES, ".gitattributes"):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, folder / name)
        (folder / "CHANGELOG.md").write_text("# Changelog\n\n## [Unreleased]\n\n- Something.\n")
        shutil.copytree(
            ROOT / "tools/checks", folder / "tools/checks", ignore=shutil.ignore_patterns("__pycache__")
        )
        (folder / "tests").mkdir()
        self.set_pieces()
        self.git("init")
        self.commit(NOON)

    def set_pieces(self, *pieces):
        """Replaces the catalogue of the checks."""
        (self.folder / "tools/checks/catalogue.py").write_text(CATALOGUE.format(list(pieces)))

    def git(self, *arguments, **variables):
        command, environment = ["git", *arguments], os.environ | variables
        return subprocess.run(
            command, cwd=self.folder, env=environment, check=True, capture_output=True
        ).stdout

    def commit(self, seconds=None):
        """Commits everything at this Unix time. Returns the new version."""
        self.git("add", "--all")
        date = {"GIT_COMMITTER_DATE": f"{seconds} +0200"} if seconds else {}
        self.git("commit", "--allow-empty", "--message", "Change", **date)
        return version_of(self.folder)

    def shallow(self, folder):
        self.git("clone", "--depth=1", "--no-tags", self.folder.as_uri(), folder)
        return folder

    def archive(self, folder):
        self.git("archive", "--output", f"{folder}.tar", "HEAD")
        with open(f"{folder}.tar", "rb") as archive:
            unpack(archive, folder)
        return folder

    def copy(self, folder):
        return shutil.copytree(self.folder, folder, ignore=shutil.ignore_patterns(".git", "build"))

    def release(self, version, waive=""):
        """Runs the release script. Returns the finished process."""
        command = [sys.executable, "-m", "tools.release", version]
        return subprocess.run(
            command, cwd=self.folder, env=os.environ | {"WAIVE": waive}, capture_output=True, text=True
        )


@pytest.fixture
def repository(tmp_path, monkeypatch):
    """A new Repository, isolated from the user's git settings."""
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)
    (tmp_path / "gitconfig").write_text("[user]\nname = Anna\nemail = anna@example.org\n")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")  # a catalogue may change twice within one second
    return Repository(tmp_path / "repository")


def version_of(folder):
    """Returns the version that the source in this folder reports."""
    version = runpy.run_path(str(Path(folder, "paxos_rsm", "_version.py")))["__version__"]
    assert str(Version(version)) == version, "pip spells it in the same way"
    return version
