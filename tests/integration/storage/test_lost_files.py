"""Files are deleted under real servers. The kinds of losses are in tests/unit/slot_log/wal/test_lost_files.py."""

import shutil
import subprocess
import sys

from tests.integration.command_line import ask
from tests.integration.waiting import eventually


def test_nothing_acknowledged_is_lost_when_all_servers_lose_their_files(new_cluster):
    cluster = new_cluster()
    cluster.start()
    with cluster.client() as kv:
        kv.put("before", "1")
        for server in cluster:
            for segment in server.data_dir.glob("log/*.log"):
                segment.unlink()

        def reporting_members():
            """Returns the members that report lost files."""
            return [each.member for each in kv.overview().problems if each.alert == "PaxosFilesLost"]

        eventually(lambda: len(reporting_members()) == 3, "problem at each idle server")
        kv.put("between", "2")

    # The running servers repair their logs. The logs are then deleted again, right before a restart.
    eventually(lambda: all("the log is complete again" in each.log() for each in cluster), "repaired logs")
    for server in cluster:
        assert "another program has deleted or changed files" in server.log()
        shutil.rmtree(server.data_dir / "log")
    cluster.terminate()
    cluster.start()
    with cluster.client() as kv:
        assert [kv.get(key).value for key in ("before", "between")] == [b"1", b"2"]


def test_emptied_directories_stay_empty_and_a_backup_saves_the_data(new_cluster, tmp_path):
    cluster, backup = new_cluster(), tmp_path / "backup"
    cluster.start()
    with cluster.client() as kv:
        kv.put("key", "the only copy")
    for server in cluster:
        for each in server.data_dir.iterdir():
            shutil.rmtree(each) if each.is_dir() else each.unlink()
    eventually(lambda: all("neither votes nor leads" in each.log() for each in cluster), "reason in each log")
    eventually(lambda: not any(each.leader for each in cluster.statuses().values()), "end of the leadership")
    for server in cluster:
        command = [
            sys.executable,
            "-m",
            "paxos_rsm",
            "snapshot",
            "save",
            backup,
            "--endpoints",
            server.endpoint,
        ]
        subprocess.run(command, check=True)
        assert b"the only copy" in backup.read_bytes()
        backup.unlink()
    cluster.terminate()
    assert [list(server.data_dir.iterdir()) for server in cluster] == [[], [], []]


def test_root_saves_the_data_with_a_password_although_there_is_no_leader(new_cluster, tmp_path):
    cluster, backup = new_cluster(1), tmp_path / "backup"
    cluster.start()
    for line in ("put key precious", "user add root:secret", "user add app:word", "auth enable"):
        assert ask(cluster, *line.split()).returncode == 0
    shutil.rmtree(cluster["n1"].data_dir)
    eventually(lambda: "neither votes nor leads" in cluster["n1"].log(), "reason in the log")
    eventually(lambda: not cluster["n1"].status().leader, "end of the leadership")
    for user, why in (("root:wrong", b"authentication failed"), ("app:word", b"permission denied")):
        assert why in ask(cluster, "snapshot", "save", str(backup), "--user", user).stderr
        assert not backup.exists()
    assert ask(cluster, "snapshot", "save", str(backup), "--user", "root:secret").returncode == 0
    assert b"precious" in backup.read_bytes()
