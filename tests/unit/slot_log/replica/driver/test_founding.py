"""How a new cluster starts from a restored state, and when it refuses to."""

import pytest

from paxos_rsm.errors import ConfigError, MachineFailed, SnapshotDamaged
from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.paxos.ready import WriteDecided
from paxos_rsm.paxos.types import Noop
from paxos_rsm.slot_log.datadir.backup_format import STORE, STORE_WITH_OBJECTS
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.restore import restore_directory
from paxos_rsm.slot_log.replica.driver.founding import restore_initial
from paxos_rsm.slot_log.wal.files import RealFiles
from tests.unit.slot_log.datadir.helpers import backup_bytes


class Text(SimpleMachine):
    """A machine whose state is a byte string. Loading b"bad" fails."""

    def __init__(self):
        self.text = b""

    def apply(self, command, at):
        raise NotImplementedError

    def query(self, request):
        raise NotImplementedError

    def dump(self):
        return self.text

    def load(self, state):
        if state == b"bad":
            raise ValueError("no text of mine")
        self.text = state


def restored(path, state, machine="elsewhere:Text"):
    """Returns an open directory that began with ``state``."""

    def fill(file):
        file.pwrite(backup_bytes([state[:2], state[2:]], machine), 0)

    restore_directory(
        RealFiles(),
        path,
        fill,
        name="n1",
        member_id=11,
        cluster_id_of=lambda sha256: 1,
        draw_bits=lambda bits: 5,
    )
    return opened(path)


def opened(path):
    """Opens the data directory of member n1."""
    return DataDirectory.open(
        path, RealFiles(), cluster_id=1, member_id=11, name="n1", draw_bits=lambda bits: 6
    )


def test_the_state_is_that_of_the_backup(tmp_path):
    machine = Text()
    assert restore_initial(restored(tmp_path / "d", b"hello"), machine)
    assert machine.text == b"hello"


def test_a_directory_without_a_backup_leaves_the_state_empty(tmp_path):
    machine = Text()
    assert restore_initial(opened(tmp_path / "d"), machine)
    assert machine.text == b""


def test_the_state_of_another_machine_is_refused_by_name(tmp_path):
    directory = restored(tmp_path / "d", b"hello", "counting:Counter")
    with pytest.raises(ConfigError, match=r"saved by .* counting:Counter, .* --machine counting:Counter"):
        restore_initial(directory, Text())


@pytest.mark.parametrize(
    ("saved", "advice"), [(STORE_WITH_OBJECTS, "same --object"), (STORE, "no --machine")]
)
def test_the_error_for_a_built_in_machine_names_the_right_flag(tmp_path, saved, advice):
    with pytest.raises(ConfigError, match=advice):
        restore_initial(restored(tmp_path / "d", b"hello", saved), Text())


def test_a_state_that_the_machine_cannot_load_fails_the_start(tmp_path):
    with pytest.raises(MachineFailed, match=r"cannot restore .*ValueError: no text of mine"):
        restore_initial(restored(tmp_path / "d", b"bad"), Text())


def test_a_missing_backup_stops_a_server_that_has_no_log(tmp_path):
    directory = restored(tmp_path / "d", b"hello")
    (tmp_path / "d" / "initial").unlink()
    with pytest.raises(SnapshotDamaged):
        restore_initial(directory, Text())


@pytest.mark.slow
def test_a_damaged_backup_makes_a_server_with_a_log_wait_for_its_peers(tmp_path):
    directory = restored(tmp_path / "d", b"hello")
    directory.log.append([WriteDecided(1, Noop())])
    directory.close()
    with (tmp_path / "d" / "initial").open("r+b") as file:
        file.seek(520)
        file.write(b"changed")
    machine = Text()
    assert not restore_initial(opened(tmp_path / "d"), machine)
    assert machine.text == b""
