"""``make release-checks`` runs what is left, and ``make release`` refuses unless all of it has passed."""

import json
import os
import platform
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import get_args

import pytest

from tests.integration.waiting import eventually
from tests.support.repository import repository  # noqa: F401 (fixture)
from tools.checks.catalogue import PYTEST
from tools.checks.piece import Lane, Piece
from tools.checks.runner import may_start
from tools.checks.tree import RECORD

CHECKS = sys.executable, "-u", "-m", "tools.checks"
VERSION = "90.0.0"


@pytest.fixture(autouse=True)
def no_pyenv(monkeypatch, tmp_path):
    """Searching and timing its interpreters would take most of the time."""
    monkeypatch.setenv("PYENV_ROOT", str(tmp_path))
    monkeypatch.setenv("PATH", os.pathsep.join(each for each in os.get_exec_path() if "pyenv" not in each))


@pytest.fixture(autouse=True)
def own_temporary_folder(monkeypatch, tmp_path_factory):
    """An inner pytest would otherwise delete what earlier runs have left, which can take minutes."""
    monkeypatch.setenv("TMPDIR", str(tmp_path_factory.mktemp("inner")))


def piece(name, command="true", **options):
    """Returns a piece that logs its name and seed in a file that git ignores."""
    return Piece(name, f"echo {name} $SEED >>build/ran; {command}", **options)


def prepare(repository, *pieces, **files):
    repository.set_pieces(*pieces)
    for name, text in files.items():
        write(repository, f"tests/{name}.py", text)
    repository.commit()


def write(repository, name, text):
    (repository.folder / name).parent.mkdir(parents=True, exist_ok=True)
    (repository.folder / name).write_text(text)


def check(folder, *words, kind="release", **variables):
    """Returns the exit status, the output, and the seed of each piece that ran."""
    ran = folder / "build/ran"
    ran.unlink(missing_ok=True)
    done = subprocess.run(
        [*CHECKS, kind, *words], cwd=folder, env=os.environ | variables, capture_output=True, text=True
    )
    seeds = dict(map(str.split, ran.read_text().splitlines())) if ran.exists() else {}
    return done.returncode, done.stdout + done.stderr, seeds


def repeated(repository):
    status, output, seeds = check(repository.folder)
    assert status == 0, output
    return set(seeds)


def blocking(repository, waive=""):
    """Returns the pieces for which a release is refused. Checks that the refusal has changed nothing."""
    before = repository.git("rev-parse", "HEAD"), repository.git("status", "--porcelain")
    done = repository.release(VERSION, waive)
    assert done.returncode == 1
    assert (repository.git("rev-parse", "HEAD"), repository.git("status", "--porcelain")) == before
    assert not repository.git("tag")
    return dict(re.findall(r"^  (\S+): (.*)", done.stderr, re.MULTILINE))


def test_a_release_follows_the_checks_and_commits_their_record(repository):
    prepare(repository, piece("a"), piece("b/1", lane="background"))
    assert blocking(repository) == {"a": "not run", "b/1": "not run"}
    assert check(repository.folder, "b", "--seed=7")[::2] == (0, {"b/1": "7"})
    assert blocking(repository) == {"a": "not run"}
    assert repeated(repository) == {"a"}
    assert repository.release(VERSION).returncode == 0
    assert b"2 of 2" in repository.git("cat-file", "tag", f"v{VERSION}")
    recorded = json.loads(repository.git("show", f"v{VERSION}:{RECORD}"))["release"]["b/1"]
    assert (recorded["outcome"], recorded["seed"], recorded["python"]) == (
        "passed",
        7,
        platform.python_version(),
    )


@pytest.mark.parametrize(
    ("bad", "outcome", "status", "hint"),
    [
        (piece("bad", "echo the cause; false"), "failed", 1, "the cause"),
        (piece("bad", "kill -9 $$"), "failed", 1, "bad.log"),
        (piece("bad", "no-such-program"), "failed", 1, "no-such-program"),
        (piece("bad", missing="needs wine"), "incomplete", 4, "needs wine"),
        (piece("bad", python="3.999"), "incomplete", 4, "needs Python 3.999"),
        (piece("bad", "exit 9", incomplete_status=9), "incomplete", 4, "bad.log"),
        (piece("bad", f"{PYTEST} --color=yes tests/test_skips.py"), "incomplete", 4, "needs etcd"),
        (piece("bad", f"{PYTEST} -k nothing tests/test_skips.py"), "failed", 1, "deselected"),
    ],
    ids=["failure", "killed", "no command", "no program", "no Python", "in part", "skip", "no test"],
)
def test_only_a_complete_pass_counts(repository, bad, outcome, status, hint):
    skips = "import pytest\ndef test_a(): pass\ndef test_b(): pytest.skip('needs etcd')"
    prepare(repository, bad, piece("good"), test_skips=skips)
    ended, output, _ = check(repository.folder)
    assert ended == status
    assert hint in output
    assert blocking(repository) == {"bad": outcome}
    assert "good" not in check(repository.folder)[2]


def test_a_skip_that_another_piece_makes_up_for_is_a_pass(repository):
    source = "from pytest import skip\ndef test_a(): pass\ndef test_b(): skip('needs Python 3.12')"
    prepare(repository, piece("a", f"{PYTEST} tests/test_newer_syntax.py"), test_newer_syntax=source)
    assert repeated(repository) == {"a"}


def test_only_another_python_may_lack_cpythons_tests(repository):
    source = "import pytest\ndef test_a(): pass\ndef test_b(): pytest.importorskip('test.absent')"
    command, version = f"{PYTEST} tests/test_lookalikes.py", platform.python_version().rpartition(".")[0]
    other = piece("other", command.replace('"$PYTHON"', sys.executable), python=version)
    prepare(repository, piece("own", command), other, test_lookalikes=source)
    check(repository.folder, PATH=os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"])))
    assert blocking(repository) == {"own": "incomplete"}


@pytest.mark.parametrize("variable", ["PYTEST_ADDOPTS", "PYTEST_ARGS"])
def test_the_environment_cannot_deselect_a_failing_test(repository, variable):
    source = "def test_good(): pass\ndef test_bad(): assert False"
    prepare(repository, piece("a", f"{PYTEST} tests/test_a.py"), test_a=source)
    assert check(repository.folder, **{variable: "-k good"})[0] == 1


def test_a_change_repeats_exactly_the_pieces_that_depend_on_it(repository):
    write(repository, "docs/a.md", "a")
    write(repository, "tests/interop/cases.py", "")
    prepare(
        repository,
        piece("plain"),
        piece("site", inputs=("docs",)),
        piece("reads", f"{PYTEST} -n 1 tests/test_reads.py"),
        piece("lists", f"{PYTEST} tests/test_lists.py"),
        test_reads="import tests.interop.cases\ndef test_a(): open('docs/a.md').close()",
        test_lists="import glob\ndef test_a(): glob.glob('docs/operate/*'); open('tools/checks/observer.py').close()",
    )
    everything = repeated(repository)
    assert len(everything) == 4
    assert repeated(repository) == set()
    for file, affected in {
        "CONTRIBUTING.md": set(),
        "docs/b.md": {"site"},
        "docs/a.md": {"site", "reads"},
        "docs/operate/new.md": {"site", "lists"},
        "tests/interop/service.proto": {"reads"},
        "tests/test_other.py": set(),
        "tools/checks/other.py": set(),
        "tests/helper.py": everything,
    }.items():
        write(repository, file, "# changed")
        repository.commit()
        if affected:
            assert blocking(repository) == dict.fromkeys(affected, "outdated"), file
        assert repeated(repository) == affected, file


def test_a_new_command_mode_or_deletion_is_a_change(repository):
    prepare(repository, piece("a"), piece("b"))
    repeated(repository)
    prepare(repository, piece("a", "true --more"), piece("b"))
    assert repeated(repository) == {"a"}
    (repository.folder / "LICENSE").chmod(0o755)
    assert repeated(repository) == {"a", "b"}
    (repository.folder / "LICENSE").unlink()
    assert repeated(repository) == {"a", "b"}


@pytest.mark.parametrize("undo", ["true", "git checkout LICENSE"])
def test_a_piece_whose_inputs_changed_under_it_has_not_passed(repository, undo):
    prepare(repository, piece("a", f"echo more >>LICENSE; {undo}"))
    assert check(repository.folder)[0] == 4
    repository.git("checkout", "LICENSE")
    assert blocking(repository) == {"a": "outdated"}


def test_a_failed_piece_keeps_its_seed_until_it_passes(repository):
    prepare(repository, piece("a", "test -e fixed"), piece("b"))
    assert check(repository.folder, "--seed=1")[::2] == (1, {"a": "1", "b": "1"})
    prepare(repository, piece("a", missing="needs wine"), piece("b"))
    check(repository.folder)
    assert blocking(repository) == {"a": "failed"}
    prepare(repository, piece("a", "test -e fixed"), piece("b"))
    write(repository, "fixed", "")
    assert check(repository.folder, "--seed=2")[::2] == (0, {"a": "1", "b": "2"})
    write(repository, "fixed", "again")
    assert check(repository.folder, "--seed=3")[::2] == (0, {"a": "3", "b": "3"})


def test_the_record_holds_in_another_clone(repository, tmp_path):
    prepare(
        repository, piece("a", f"{PYTEST} tests/test_a.py"), piece("b", "false"), test_a="def test_a(): pass"
    )
    check(repository.folder)
    repository.commit()
    assert str(tmp_path) not in (repository.folder / RECORD).read_text()
    assert set(check(repository.shallow(tmp_path / "elsewhere"))[2]) == {"b"}


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_run_stops_its_pieces_and_resumes(repository, number):
    def endless(name, **options):
        return piece(
            name, f"test -e build/{name} || {{ echo $$ >build/{name}; exec tail -f LICENSE; }}", **options
        )

    prepare(repository, piece("done"), endless("front"), piece("later"), endless("back", lane="background"))
    files = [repository.folder / "build" / name for name in ("front", "back")]
    with subprocess.Popen([*CHECKS, "release", "--seed=1"], cwd=repository.folder) as first:
        try:
            eventually(
                lambda: all(each.exists() and each.read_text() for each in files), "two running pieces"
            )
            pids = [int(each.read_text()) for each in files]
            assert os.getpriority(os.PRIO_PROCESS, pids[1]) == 19
            assert "already running" in check(repository.folder)[1]
        finally:
            first.send_signal(number)
    assert first.returncode == 130
    assert not any(Path(f"/proc/{pid}").exists() for pid in pids)
    assert blocking(repository) == {"front": "unfinished", "later": "not run", "back": "unfinished"}
    assert check(repository.folder, "--seed=2")[::2] == (0, {"front": "1", "later": "2", "back": "1"})


def test_no_run_starts_beside_the_piece_of_a_killed_one(repository):
    prepare(repository, piece("a", "echo $$ >build/pid; kill -9 $PPID; exec tail -f LICENSE"))
    assert check(repository.folder)[0] == -signal.SIGKILL
    try:
        assert "already running" in check(repository.folder)[1]
    finally:
        os.kill(int((repository.folder / "build/pid").read_text()), signal.SIGKILL)


def test_only_pieces_of_different_lanes_run_side_by_side():
    lanes = get_args(Lane)
    pairs = {(new, old) for new in lanes for old in lanes if may_start(new, [old])}
    assert {each for each in pairs if "background" not in each} == {
        ("servers", "compute"),
        ("compute", "servers"),
    }
    assert all(may_start(each, ["background"] * 2) == (each != "background") for each in lanes)


def test_a_waiver_names_a_piece_and_a_reason_and_reaches_the_tag(repository):
    prepare(repository, piece("good"), piece("a/1", "false"), piece("a/2", missing="needs wine"))
    check(repository.folder)
    assert blocking(repository, "a/1: known") == {"a/2": "incomplete"}
    both = "a/1: a bug of the test; see #7; a/2: Wine is missing: ask Zoë;"
    for waive, word in {
        "a/1; a/2: why": "no reason",
        "a/1:": "no reason",
        "a: why": "no such",
        "a/1: x; a/1: y": "twice",
    }.items():
        assert word in repository.release(VERSION, waive).stderr
    assert "has passed" in repository.release(VERSION, f"{both} good: why").stderr
    assert repository.release(VERSION, both).returncode == 0
    for kind in ("tag", "commit"):
        message = repository.git("cat-file", kind, f"v{VERSION}").decode()
        assert "1 of 3" in message
        assert "a/1 (failed): a bug of the test; see #7\n" in message
        assert "a/2 (incomplete): Wine is missing: ask Zoë\n" in message


def test_a_nightly_part_is_dated_only_if_all_its_pieces_pass(repository):
    prepare(repository, piece("whole"), piece("half/1"), piece("half/2", missing="needs wine"))
    commit = repository.git("rev-parse", "--short=8", "HEAD").decode().strip()
    assert check(repository.folder, "half/1", kind="nightly")[0] == 0
    status, _, seeds = check(repository.folder, "--seed=5", kind="nightly")
    assert (status, seeds) == (4, {"whole": "5", "half/1": "5"})
    assert set(blocking(repository)) == {"whole", "half/1", "half/2"}
    prepare(repository, piece("whole", "false"), piece("half/1"))
    assert check(repository.folder, "whole", "--seed=6", kind="nightly")[0] == 1
    output = check(repository.folder)[1]
    assert re.search(rf"whole +\d{{4}}-\d\d-\d\d, on {commit}; FAILED .*SEED=6\n +half +none", output)


def test_mistakes_are_refused_with_their_cause(repository):
    prepare(repository, piece("sim/1"))
    status, output, seeds = check(repository.folder, "sim,mutant")
    assert (status, seeds) == (2, {})
    assert "'mutant'" in output
    write(repository, RECORD, "<<<<<<< HEAD")
    assert "damaged" in check(repository.folder)[1]
    assert "damaged" in repository.release(VERSION).stderr
