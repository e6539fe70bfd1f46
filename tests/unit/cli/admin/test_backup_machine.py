"""``paxos-rsm backup --machine``: its verdicts in real processes, and their effects on simulated servers."""

import asyncio
import itertools
import os
import socket
import subprocess
import time
from pathlib import Path

import pytest

from paxos_rsm.cli.admin import backup, load_test
from paxos_rsm.cli.admin.load_test import LoadVerdict, try_to_load
from tests.support import shelves
from tests.support.shelves import Shelf, filled, write_backup_of
from tests.unit.cli.helpers import ROOT, run, shown

pytestmark = pytest.mark.slow

SHELVES = shelves.__name__
LOADED, UNLOADABLE, NOT_TESTED, UNUSABLE_CLASS = LoadVerdict
CHILD_CODE = """
import os, sys, threading
from tests.support.shelves import Shelf

class Unborn(Shelf):
    def __init__(self): raise KeyError
class Crashing(Shelf):
    def load(self, state): os._exit(0)
class Exiting(Shelf):
    def load(self, state): sys.exit(0)
class Hungry(Shelf):
    def load(self, state): raise MemoryError
class Hanging(Shelf):
    def load(self, state): threading.Event().wait()
class Threaded(Shelf):
    def load(self, state): super().load(state); threading.Thread(target=threading.Event().wait).start()
"""


@pytest.fixture
def saved(tmp_path, monkeypatch):
    """A backup of version 1. The child finds the user's code in its working directory."""
    (tmp_path / "mine.py").write_text(CHILD_CODE)
    (tmp_path / "script.py").write_text("raise SystemExit(0)")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    return Path(write_backup_of(filled(nut=46), tmp_path / "b.db"))


@pytest.mark.parametrize(
    ("machine", "verdict", "words"),
    [
        ("mine:Threaded", LOADED, ""),
        (f"{SHELVES}:MigratingRename", LOADED, ""),
        (f"{SHELVES}:FailingLoad", UNLOADABLE, "bad price"),
        (f"{SHELVES}:DeclaredShelf", UNUSABLE_CLASS, "saved this state"),
        ("missing:Shelf", UNUSABLE_CLASS, "no module"),
        ("mine:Shlef", UNUSABLE_CLASS, "Shlef"),
        ("mine:Unborn", UNUSABLE_CLASS, "KeyError"),
        ("script:Shelf", UNUSABLE_CLASS, "sys.exit"),
        ("mine:Crashing", NOT_TESTED, "exit code 0"),
        ("mine:Exiting", NOT_TESTED, "exit code 0"),
        ("mine:Hungry", NOT_TESTED, "MemoryError"),
    ],
)
def test_the_verdict_tells_a_failing_load_from_a_wrong_class_and_an_unfinished_test(
    saved, capfd, machine, verdict, words
):
    assert try_to_load(machine, saved) is verdict
    printed = capfd.readouterr()
    assert printed.out == ""
    assert words in printed.err if words else printed.err == ""


def test_outdated_or_hanging_code_only_warns(saved, capfd, monkeypatch):
    write_backup_of(filled(shelves.CarefulRename), saved.with_name("new.db"), saved_by="Shelf")
    assert try_to_load(f"{SHELVES}:FailingLoad", saved.with_name("new.db")) is NOT_TESTED
    assert "version 2" in capfd.readouterr().err

    monkeypatch.setattr(load_test, "LIMIT_S", 0.1)
    assert try_to_load("mine:Hanging", saved) is NOT_TESTED
    assert "not finished" in capfd.readouterr().err


def test_the_text_of_an_exception_chooses_no_priority_in_the_journal(saved):
    ours, theirs = socket.socketpair()
    with ours, ours.makefile("rb") as journal:
        with theirs:
            status = os.fstat(theirs.fileno())
            environment = os.environ | {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}
            line = [*load_test.module_command(load_test.MODULE), f"{SHELVES}:FailingLoad", str(saved)]
            subprocess.run(line, env=environment, stdout=theirs, stderr=theirs, check=False)
        lines = journal.read().splitlines()
    assert rb"<3><0>\x1b[2J" in lines
    assert all(line.startswith(b"<3>") for line in lines)


class Job:
    """Runs backups of a simulated server, each one second later than the last, and with a given verdict."""

    def __init__(self, stage, directory, monkeypatch):
        self._stage = stage
        self._directory = directory
        self._monkeypatch = monkeypatch
        seconds = itertools.count(1_700_000_000)
        real_gmtime = time.gmtime
        monkeypatch.setattr(backup.time, "gmtime", lambda at=None: real_gmtime(at or next(seconds)))
        self.line = ("backup", "--to", str(directory), "--keep", "1")
        self.tested = []

    def run(self, verdict, *flags):
        def load(_machine, path):
            assert path in self.files(), "the backup has its name before the test"
            assert self._stage.etcd.maintenance.backup_at, "and it counts"
            self.tested.append(path)
            return verdict

        self._monkeypatch.setattr(backup, "try_to_load", load)
        return run(*self.line, "--machine", "shop:Shelf", *flags)

    def files(self):
        return sorted(self._directory.glob("*.db"))

    def alerts(self):
        return [each.alert for each in asyncio.run(self._stage.call("Admin/Overview")).problems]


@pytest.fixture
def job(start, tmp_path, monkeypatch):
    (stage,) = start(1, make_machine=Shelf)
    return Job(stage, tmp_path, monkeypatch)


def test_keep_spares_only_the_newest_backup_that_has_loaded(job):
    assert '"load_tested": true' in job.run(LOADED, "-w", "json").stdout
    for verdict, code in ((UNLOADABLE, 1), (NOT_TESTED, 0), (UNUSABLE_CLASS, 1)):
        assert job.run(verdict).exit_code == code
        assert job.files() == [job.tested[0], job.tested[-1]]
    job.run(LOADED)
    assert job.files() == [job.tested[-1]]

    untested = shown(*job.line)
    assert untested["load_tested"] is False
    assert job.files() == [Path(untested["path"])]


@pytest.mark.parametrize("failure", [UNLOADABLE, UNUSABLE_CLASS])
def test_the_alert_lasts_until_a_backup_loads(job, failure):
    job.run(failure)
    assert job.alerts() == ["PaxosSnapshotsFail"]
    job.run(NOT_TESTED)
    run(*job.line)
    assert job.alerts() == ["PaxosSnapshotsFail"]
    job.run(LOADED)
    assert job.alerts() == []


def test_regular_backups_continue_after_a_failure(job, monkeypatch):
    def sleep(_seconds):
        if len(job.tested) == 2:
            raise KeyboardInterrupt

    monkeypatch.setattr(backup.time, "sleep", sleep)
    result = job.run(UNLOADABLE, "--every", "1h")
    assert (result.exit_code, result.stderr.count("`load` fails")) == (0, 2)
