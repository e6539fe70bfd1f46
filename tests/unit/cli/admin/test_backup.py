"""``paxos-rsm backup`` against a simulated server.

``shown`` runs a command and returns its JSON output. ``refused`` runs a command that must exit with ``code``
(default: 128, bad usage), and returns its error. ``tap.says`` sets the response of a server to a method.
"""

import asyncio
import contextlib
import hashlib
import os
import time
from calendar import timegm
from dataclasses import replace
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from paxos_rsm.cli.admin import backup as module
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.slot_log.datadir.backup_format import HEAD_BYTES, decode_backup_head, encode_head
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.v1.maintenance_pb2 import SnapshotResponse
from tests.support.databases import database_of, random_store
from tests.unit.cli.helpers import NO_LEADER, refused, run, shown

OLD = ["paxos-20240101T000000Z-r1.db", "paxos-20250101T000000Z-r9.db", "paxos-20250101T000001Z-r10.db"]


@pytest.fixture
def directory(tmp_path):
    """Three old backups and two other files."""
    for name in (*OLD, "paxos-mine.db", "notes.txt"):
        (tmp_path / name).write_bytes(b"old")
    return tmp_path


def test_old_backups_are_removed_after_a_new_one_is_saved(server, directory):
    server.put(b"k")
    saved = shown("backup", "--to", str(directory), "--keep", "2")
    new = Path(saved["path"])
    assert module.NAME.fullmatch(new.name)
    assert shown("snapshot", "status", str(new))["totalKey"] == 1
    assert saved["removed"] == 2
    # The two newest backups, and all other files.
    assert set(os.listdir(directory)) == {new.name, OLD[2], "paxos-mine.db", "notes.txt", "LOCK"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("difference", "stays"),
    [
        ({}, False),
        ({"incarnations": ()}, False),  # of an earlier release
        ({"cluster_id": 7}, True),
        ({"incarnations": (7,)}, True),  # founded again, and the new cluster has overtaken the old one
        ({"incarnations": (), "revision": 100}, True),
        ({"applied_slot": 100}, True),
    ],
)
def test_only_earlier_backups_of_the_same_cluster_are_removed(server, tmp_path, difference, stays):
    """``difference`` changes the header of an old backup. A backup that stays is named in a warning."""
    line = ("backup", "--to", str(tmp_path), "--keep", "1")
    first, old = Path(shown(*line)["path"]), tmp_path / OLD[0]
    head = decode_backup_head(first.read_bytes()[:HEAD_BYTES], "")
    assert head.incarnations
    old.write_bytes(encode_head(replace(head, **difference)))

    # A second backup, with --keep 1.
    server.put(b"k")
    result = run(*line)
    assert (result.exit_code, first.exists()) == (0, False)
    assert old.exists() == (old.name in result.stderr) == stays


@pytest.mark.slow
@pytest.mark.parametrize("moves", [1, 100])
def test_backups_from_before_a_member_was_replaced_are_removed(server, tmp_path, moves):
    """The incarnation that the old backup names is now among the removed ones, so it is still the same cluster."""
    line = ("backup", "--to", str(tmp_path), "--keep", "1")
    Path(shown(*line)["path"]).replace(tmp_path / OLD[0])
    known = server.node.configuration
    (member,) = known.members
    removed = member.incarnation, *range(2**31 + 1, 2**31 + moves)
    server.show_status(
        configuration=replace(known, members=(replace(member, incarnation=7),), removed=removed)
    )
    assert shown(*line)["removed"] == 1


def test_the_warning_names_the_highest_revision_and_not_a_later_empty_backup(server, tmp_path):
    """Backups of another cluster stay. Of these, OLD[2] has the highest revision (r10)."""
    line = ("backup", "--to", str(tmp_path), "--keep", "1")
    head = decode_backup_head(Path(shown(*line)["path"]).read_bytes()[:HEAD_BYTES], "")
    for name in (*OLD, "paxos-20250102T000000Z-r1.db"):
        (tmp_path / name).write_bytes(encode_head(replace(head, cluster_id=7)))
    assert OLD[2] in run(*line).stderr


def test_a_failure_removes_nothing(server, directory, monkeypatch):
    def full(*_):
        raise OSError(28, "No space left on device")

    def check(reason):
        assert reason in refused(*line, code=1)
        assert set(os.listdir(directory)) - {"LOCK"} == {*OLD, "paxos-mine.db", "notes.txt"}

    line = ("backup", "--to", str(directory), "--keep", "1")

    # Another backup holds the lock of the directory.
    with contextlib.closing(RealFiles().lock(str(directory / "LOCK"), b"")):
        check("another backup into")

    # The test restore fails.
    with monkeypatch.context() as patch:
        patch.setattr(module, "restore_to", full)
        check("No space left on device")

    # The server sends something that is not a backup.
    server.tap.says("Snapshot", SnapshotResponse(blob=b"state" + hashlib.sha256(b"state").digest()))
    check("does not start like a backup")

    # The server has no leader.
    server.tap.says("Snapshot", NO_LEADER)
    check("etcdserver: no leader")


def test_a_repeated_backup_retries_after_a_failure_and_ends_at_ctrl_c(server, tmp_path, monkeypatch):
    slept = []

    def sleep(seconds):
        slept.append(seconds)
        if len(slept) <= 2:
            asyncio.run(server.set_leader(len(slept) == 2))  # the first attempt finds no leader
        if len(slept) == 4:
            raise KeyboardInterrupt

    monkeypatch.setattr(module.time, "sleep", sleep)
    result = run("backup", "--to", str(tmp_path / "new"), "--every", "1h")
    assert result.exit_code == 0
    assert result.stderr.startswith("saving a backup every 3600 s, until Ctrl-C\n")
    assert "etcdserver: no leader" in result.stderr
    assert result.stdout.startswith("Backup saved at ")
    assert slept[:3] == [0, module.RETRY_S, 0]  # first attempt, pause after its failure, second attempt
    assert 3_500 < slept[3] <= 3_600  # the next backup is due in an hour


def test_each_repetition_removes_old_backups(server, tmp_path, monkeypatch):
    monkeypatch.setattr(module.time, "sleep", Mock(side_effect=[None, None, KeyboardInterrupt]))
    server.tap.admit = lambda call: server.put(b"k")  # so that each backup has another name
    result = run("backup", "--to", str(tmp_path), "--every", "1s", "--keep", "1")
    assert (result.exit_code, result.stdout.count(f"Backup saved at {tmp_path}")) == (0, 2)
    assert sorted(path.suffix for path in tmp_path.iterdir()) == ["", ".db"]  # LOCK and one backup


def test_the_next_backup_is_due_after_the_newest_one(tmp_path, monkeypatch):
    """With an interval of an hour, the pause is what remains of that hour since the newest backup."""
    newest = timegm(time.strptime("20250101T000001Z", module.TIME))
    for name in OLD:
        (tmp_path / name).touch()
    for age_s, pause_s in ((0, 3600), (3000, 600), (3600, 0), (9999, 0), (-9999, 3600)):
        monkeypatch.setattr(module.time, "time", lambda age_s=age_s: newest + age_s)
        assert module._pause_s(tmp_path, 3600) == pause_s


def known_backups(stage):
    """Returns the time of the server's last backup, and the milliseconds until the next one, or None."""
    (report,) = asyncio.run(stage.call("Admin/Overview local: true")).servers
    if not report.backup_due_at_ms:
        return report.backup_at_ms, None
    return report.backup_at_ms, report.backup_due_at_ms - report.backup_at_ms


@pytest.mark.slow
def test_a_backup_counts_at_all_endpoints_but_only_once_it_is_kept(start, tmp_path, monkeypatch):
    stages = start(3)
    line = ("backup", "--to", str(tmp_path), "--endpoints", ",".join(each.endpoint for each in stages))
    with monkeypatch.context() as patch:
        patch.setattr(module, "restore_to", Mock(side_effect=OSError(28, "No space left on device")))
        refused(*line, code=1)
    assert [known_backups(each) for each in stages] == [(0, None)] * 3

    assert run(*line).stderr == ""
    for at_ms, due_in_ms in map(known_backups, stages):
        assert at_ms > 0
        assert due_in_ms is None


def test_a_regular_backup_announces_the_next_one_and_a_manual_one_leaves_it_due(
    server, tmp_path, monkeypatch
):
    monkeypatch.setattr(module.time, "sleep", Mock(side_effect=[None, KeyboardInterrupt]))
    run("backup", "--to", str(tmp_path), "--every", "1h")
    first_at_ms, due_in_ms = known_backups(server)
    assert due_in_ms == pytest.approx(3_600_000, abs=1)

    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: first_at_ms / 1000 + 60)
        shown("snapshot", "save", str(tmp_path / "manual.db"))
    assert known_backups(server) == pytest.approx((first_at_ms + 60_000, 3_540_000), abs=2)


def test_a_download_that_promises_no_report_counts(server):
    assert known_backups(server) == (0, None)

    async def download():
        call = await server.channel.stream("/etcdserverpb.Maintenance/Snapshot")
        call.write_nowait(b"", end=True)
        while await call.read() is not None:
            pass

    asyncio.run(download())
    assert known_backups(server)[0] > 0


def test_the_largest_interval_does_not_break_the_overview(server):
    asyncio.run(server.call(f"Admin/ReportBackup every_s: {2**64 - 1}"))
    assert known_backups(server)[1] > 0


@pytest.mark.parametrize(
    ("codes", "warns"),
    [
        ((StatusCode.UNAVAILABLE, StatusCode.PERMISSION_DENIED), True),
        ((StatusCode.UNAVAILABLE, StatusCode.UNIMPLEMENTED), False),  # an etcd, or an earlier release
        ((StatusCode.UNAVAILABLE,), False),
    ],
)
def test_a_backup_succeeds_but_warns_if_no_server_accepts_its_report(start, tmp_path, codes, warns):
    stages = start(2)
    for stage, code in zip(stages, codes, strict=False):
        stage.tap.says("ReportBackup", (code, "refused"))
    endpoints = ",".join(each.endpoint for each in stages)
    for line in (("backup", "--to", str(tmp_path)), ("snapshot", "save", str(tmp_path / "one.db"))):
        result = run(*line, "--endpoints", endpoints)
        assert (result.exit_code, "Warning" in result.stderr) == (0, warns)


def test_a_backup_of_etcd_is_not_removed_as_damaged(server, tmp_path):
    data = database_of(random_store(Random(4)))
    (tmp_path / OLD[0]).write_bytes(data + hashlib.sha256(data).digest())
    result = run("backup", "--to", str(tmp_path), "--keep", "1")
    assert (result.exit_code, (tmp_path / OLD[0]).exists()) == (0, True)
    assert "another cluster" in result.stderr
