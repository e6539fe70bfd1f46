"""``paxos-rsm verify``: its output for people and for scripts.

``shown`` runs a command and returns its JSON output. ``refused`` runs a command that must exit with ``code``
(default: 128, bad usage), and returns its error.
"""

import pytest

from tests.unit.cli.data_directories import damage, opened, stopped_server
from tests.unit.cli.helpers import refused, run, shown


@pytest.fixture
def directory(tmp_path):
    return stopped_server(tmp_path)


def test_an_intact_directory_passes_and_is_not_changed(directory):
    before = {
        path: path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "LOCK"
    }
    result = run("verify", str(directory))
    assert (result.exit_code, result.stderr) == (0, "")
    assert "identity: " in result.stdout
    assert "sound: decided up to slot 3, compacted through 0, newest valid snapshot 2\n" in result.stdout
    assert "DAMAGED" not in result.stdout
    assert before == {path: path.read_bytes() for path in before}


def test_json_table_and_fields_describe_the_directory(directory):
    reported = shown("verify", str(directory))
    assert (reported["verdict"], reported["first_damage"]) == ("sound", None)
    own = [reported[name] for name in ("name", "cluster_id", "member_id", "boot_count")]
    assert own == ["n1", "1", "b", 1]  # IDs are hexadecimal
    assert (reported["promised"], reported["decided_slot"], reported["snapshot_slot"]) == ("1.7", 3, 2)
    assert {each["problem"] for each in reported["files"]} == {None}
    assert {each["name"].partition("/")[0] for each in reported["files"]} == {"identity", "log", "snapshots"}
    table = run("verify", str(directory), "-w", "table").stdout
    assert all(word in table for word in ("file", "bytes", "content", "damage", "identity"))
    assert '"Verdict" : "sound"' in run("verify", str(directory), "-w", "fields").stdout


def test_a_damaged_snapshot_is_repairable(directory):
    [snapshot] = (directory / "snapshots").iterdir()
    damage(snapshot, snapshot.stat().st_size // 2)
    result = run("verify", str(directory))
    assert result.exit_code == 1
    for words in ("DAMAGED: ", "at byte ", "repairable: "):
        assert words in result.stdout
    reported = shown("verify", str(directory), code=1)
    assert reported["verdict"] == "repairable"
    assert reported["first_damage"]["name"] == f"snapshots/{snapshot.name}"
    assert reported["meaning"]


def test_a_damaged_identity_is_refused(directory):
    damage(directory / "identity", 30)
    result = run("verify", str(directory))
    assert "refused: " in result.stdout
    assert "does not match its checksum" in result.stdout
    assert shown("verify", str(directory), code=1)["name"] is None


def test_a_missing_or_locked_directory_exits_with_3(directory):
    for path in (directory / "none", directory.parent):
        message = refused("verify", str(path), code=3)
        assert message.startswith(f"Error: there is no data directory at {path}")
    server = opened(directory)
    assert "is in use by the process" in refused("verify", str(directory), code=3)
    server.close()
