"""Commands that are typed into a shell act as the service: with its settings, and as the owner of its files."""

import os

import pytest

from paxos_rsm.cli.systemd_unit import as_owner, repair_config
from paxos_rsm.config import ServerConfig, load_config
from paxos_rsm.errors import ConfigError
from paxos_rsm.slot_log.wal.files import RealFiles
from tests.unit.cli.helpers import run
from tests.unit.slot_log.datadir.helpers import backup_bytes
from tests.unit.slot_log.datadir.other_owner import OWNER, directory_of_owner

BACKUP = backup_bytes([b"state"])
SETTINGS = """\ufeff# comment\r
Member 8e9e added to cluster 17\r
PAXOS_RSM_NAME=n1\r
export PAXOS_RSM_INITIAL_CLUSTER="n1=http://h1:1,\\\r
n2=http://h2:1"\r
PYTHONUNBUFFERED=1\r
PAXOS_RSM_NAME='n2'\r
"""


@pytest.fixture
def settings(tmp_path, monkeypatch):
    """Installs SETTINGS as the settings file of the systemd service."""
    file = tmp_path / "paxos-rsm"
    file.write_bytes(SETTINGS.encode())
    monkeypatch.setattr("paxos_rsm.util.os.system.SERVICE_SETTINGS", str(file))
    monkeypatch.chdir(tmp_path)
    return file


def test_a_file_of_variables_is_read_as_systemd_reads_it(tmp_path):
    """SETTINGS has a byte-order mark, CRLF, a stray line, a continued line, and a repeated name whose last value
    wins.
    """
    file = tmp_path / "n2.env"
    file.write_bytes(SETTINGS.encode())
    found = load_config({}, {}, file)
    assert (found.name, list(found.members), found.data_dir) == ("n2", ["n1", "n2"], "")

    # The file may name a TOML file, whose settings it overrides.
    (tmp_path / "more.toml").write_text('name = "n3"\ndata-dir = "/d"')
    file.write_text(f"PAXOS_RSM_CONFIG_FILE={tmp_path}/more.toml\nPAXOS_RSM_NAME=n4")
    found = load_config({}, {}, file)
    assert (found.name, found.data_dir) == ("n4", "/d")

    # An error names the variable and the file.
    file.write_text("PAXOS_RSM_LOG_LEVEL=loud")
    with pytest.raises(ConfigError, match=f"PAXOS_RSM_LOG_LEVEL in {file}"):
        load_config({}, {}, file)


@pytest.mark.parametrize(
    ("flags", "needs_data", "name", "directory"),
    [
        ({}, True, "n2", "/var/lib/paxos-rsm"),
        ({}, False, "default", "default.paxos"),
        ({"data_dir": "/var/lib/paxos-rsm/"}, False, "n2", "/var/lib/paxos-rsm"),
        ({"data_dir": "trial"}, True, "default", "trial"),
        ({"name": "n7"}, True, "n7", "n7.paxos"),
    ],
)
def test_a_repair_has_the_settings_of_the_service_unless_it_is_for_another_server(
    settings, flags, needs_data, name, directory
):
    found = repair_config(flags, None, needs_data=needs_data)
    assert (found.name, str(found.directory)) == (name, directory)


# ---- as root ---------------------------------------------------------------------------------------------


@pytest.fixture
def theirs():
    """A directory that belongs to OWNER, the service's user. The test runs as root."""
    yield from directory_of_owner()


def owners(directory):
    """Returns the user IDs that own anything below the directory."""
    return {each.lstat().st_uid for each in directory.rglob("*")}


def test_a_restore_by_root_belongs_to_the_owner_of_the_parent_directory(theirs, tmp_path):
    backup = tmp_path / "backup.db"
    backup.write_bytes(BACKUP)
    backup.chmod(0o600)
    assert run("snapshot", "restore", str(backup), "--data-dir", str(theirs / "new/n1")).exit_code == 0
    assert owners(theirs) == {OWNER}
    assert (os.geteuid(), os.getegid()) == (0, os.getgid())


def test_a_backup_by_root_does_not_lock_the_service_out(server, theirs):
    assert run("backup", "--to", str(theirs)).exit_code == 0
    assert owners(theirs) == {OWNER}


def test_root_does_not_follow_the_owners_link_to_a_file_of_root(theirs, tmp_path):
    secret = tmp_path / "secret"
    secret.write_text("kept")
    (theirs / "LOCK").symlink_to(secret)
    with as_owner(theirs), pytest.raises(PermissionError):
        RealFiles().lock(str(theirs / "LOCK"), b"1")
    assert secret.read_text() == "kept"


def test_a_server_that_root_has_always_run_stays_with_root(theirs):
    """The identity file belongs to root, although the directory does not."""
    (theirs / "identity").touch()
    with as_owner(ServerConfig(data_dir=str(theirs)).directory):
        assert os.geteuid() == 0
