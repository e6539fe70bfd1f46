"""The version follows from the commit, however the source arrives. A small repository has the files that decide it."""

import re
import subprocess
import sys
import zipfile

import pytest
from packaging.specifiers import SpecifierSet
from packaging.version import Version

from paxos_rsm._version import RELEASE, source_of
from tests.compatibility.record import unpack
from tests.integration.conftest import ROOT
from tests.support.repository import NOON, repository, version_of  # noqa: F401 (fixture)
from tools.release import EXAMPLE_PAGES

pytestmark = pytest.mark.skipif(not (ROOT / ".gitattributes").exists(), reason="needs a clone, not an sdist")


def are_upgrades(*versions):
    """Whether pip, without --pre, takes each version over the one before."""
    offered = list(SpecifierSet().filter(map(Version, versions), prereleases=False))
    return len(set(offered)) == len(versions) and offered == sorted(offered)


def build(folder, kind):
    """Builds a wheel or an sdist. Returns its file."""
    command = [sys.executable, "-m", "hatchling", "build", "--clean", "--target", kind]
    subprocess.run(command, cwd=folder, check=True)
    (file,) = folder.glob("dist/*.whl" if kind == "wheel" else "dist/*.tar.gz")
    return file


def test_each_commit_is_an_upgrade_without_any_tag_and_within_one_second(repository):
    first = version_of(repository.folder)
    assert first == f"{RELEASE}.post20270115120000+g{repository.git('rev-parse', 'HEAD').decode()[:8]}"
    rebased = [repository.commit(NOON + 1) for _ in range(12)]
    assert are_upgrades("0.1.0", first, *rebased, repository.commit(NOON + 2))


def test_shallow_clones_and_archives_know_their_commit(repository, tmp_path):
    latest = repository.commit(NOON + 1)
    assert version_of(repository.shallow(tmp_path / "shallow")) == latest
    assert version_of(repository.archive(tmp_path / "archive")) == latest
    rebased = repository.commit(NOON + 1)
    assert source_of(version_of(repository.archive(tmp_path / "later"))) == source_of(rebased) != latest


def test_each_uncommitted_change_and_each_copy_gets_a_different_version(repository):
    versions = [version_of(repository.folder)]
    for number in range(2):
        with (repository.folder / "paxos_rsm" / "_version.py").open("a") as file:
            file.write("# changed\n")
        # The copy is inside the repository, whose commit says nothing about it.
        copy = version_of(repository.copy(repository.folder / "build" / str(number)))
        assert copy.startswith(f"{RELEASE}+copy.")
        versions += [version_of(repository.folder), copy]
    assert len({source_of(each) for each in versions}) == 5  # the commit, two changes, and their two copies


def test_without_git_a_checkout_gets_the_version_of_a_copy(repository, monkeypatch):
    monkeypatch.setenv("PATH", "")
    assert version_of(repository.folder).startswith(f"{RELEASE}+copy.")


@pytest.mark.parametrize("way", ["shallow", "archive", "copy", "sdist"])
def test_a_wheel_keeps_the_version_of_its_source(repository, tmp_path, way):
    pytest.importorskip("versioningit", reason="the build needs it: make setup")
    if way == "sdist":
        expected, sdist = version_of(repository.folder), build(repository.folder, "sdist")
        with sdist.open("rb") as archive:
            unpack(archive, tmp_path)
        source = tmp_path / sdist.name.removesuffix(".tar.gz")
        assert not repository.git("status", "--porcelain")
    else:
        source = getattr(repository, way)(tmp_path / way)
        expected = version_of(source)
    with zipfile.ZipFile(build(source, "wheel")) as wheel:
        wheel.extractall(tmp_path / "installed")
    assert (tmp_path / "installed" / f"paxos_rsm-{expected}.dist-info").exists()
    assert version_of(tmp_path / "installed") == expected


def test_a_release_has_its_number_and_later_commits_follow_it_without_the_tag(repository, tmp_path):
    before = version_of(repository.folder)
    assert repository.release("90.0.0").returncode == 0
    assert version_of(repository.folder) == version_of(repository.archive(tmp_path / "archive")) == "90.0.0"
    assert "## [Unreleased]\n\n## [90.0.0] - " in (repository.folder / "CHANGELOG.md").read_text()
    for page in EXAMPLE_PAGES:
        text = (repository.folder / page).read_text(encoding="utf-8")
        assert set(re.findall(r"(?:etcd:|imageTag: |paxos_rsm )(\d[\d.]+)", text)) == {"90.0.0"}
    assert "has nothing under ## [Unreleased]" in repository.release("90.0.1").stderr
    later = repository.commit(NOON + 1)
    assert are_upgrades(before, "90.0.0", later)
    assert version_of(repository.shallow(tmp_path / "shallow")) == later


def test_releases_are_ordered_by_their_numbers(repository):
    changelog = repository.folder / "CHANGELOG.md"
    for version, is_above in (("90.9.0", True), ("90.10.0", True), ("90.9.1", False), ("100.0.0", True)):
        changelog.write_text("## [Unreleased]\n\n- Something.\n")
        before = repository.commit()
        assert (repository.release(version).returncode == 0) == is_above
        assert are_upgrades(before, version) == is_above


def test_a_release_that_is_refused_changes_nothing(repository):
    before = version_of(repository.folder)
    for version in ("", "90.0", "90.00.0", RELEASE):
        assert f"name a version above {RELEASE}" in repository.release(version).stderr
    (repository.folder / "notes").touch()
    assert "uncommitted files" in repository.release("90.0.0").stderr
    repository.git("tag", "v90.0.0")
    assert "the tag v90.0.0 exists" in repository.release("90.0.0").stderr
    assert version_of(repository.folder) == before
