"""Moving a member's files to a numbered folder, so that a new member can use the directory."""

from itertools import count
from random import Random

import pytest

from paxos_rsm.errors import DirectoryLocked
from paxos_rsm.slot_log.datadir.set_aside import finish_setting_aside, set_aside
from paxos_rsm.slot_log.wal.files import names_in
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles, PowerLost

OURS = ("identity", "machine", "log/1.log", "log/start", "snapshots/9.snapshot")


def used_disk(files=None):
    """Returns a disk with a member's files and an unrelated file in /d. Each contains its own name."""
    files = files or MemoryFiles()
    for folder in ("/d", "/d/log", "/d/snapshots"):
        files.mkdir(folder)
    for name in (*OURS, "audit.txt"):
        file = files.create(f"/d/{name}", 0)
        file.pwrite(name.encode(), 0)
        file.fdatasync()
    for folder in ("/", "/d", "/d/log", "/d/snapshots"):
        files.sync_directory(folder)
    return files


def found_in(files, directory):
    """Returns the content of the member's files that exist in this directory, by name."""
    paths = ((name, *f"{directory}/{name}".rsplit("/", 1)) for name in OURS)
    return {
        name: files.read(f"{folder}/{last}")
        for name, folder, last in paths
        if last in names_in(files, folder)
    }


WHOLE = {name: name.encode() for name in OURS}


def test_each_member_gets_a_folder_and_other_files_stay():
    files = used_disk()
    assert set_aside(files, "/d") == "/d/set-aside/1"
    assert set_aside(files, "/d") is None, "nothing is left"
    assert set_aside(used_disk(files), "/d") == "/d/set-aside/2"
    assert found_in(files, "/d/set-aside/1") == found_in(files, "/d/set-aside/2") == WHOLE
    assert found_in(files, "/d") == {}
    assert files.read("/d/audit.txt") == b"audit.txt"


def test_the_files_of_a_running_server_are_not_moved():
    files = used_disk()
    files.lock("/d/LOCK", b"7")
    with pytest.raises(DirectoryLocked):
        set_aside(files, "/d")
    assert found_in(files, "/d") == WHOLE


@pytest.mark.parametrize("mode", [CrashMode.DROP, CrashMode.KEEP, CrashMode.MIXED])
def test_after_a_power_failure_all_files_are_in_one_place(mode):
    for steps in count():
        files = used_disk()
        files.power_off_after(steps)
        try:
            set_aside(files, "/d")
            break
        except PowerLost:
            files.crash(Random(steps), mode)
        finish_setting_aside(files, "/d")
        assert (found_in(files, "/d"), found_in(files, "/d/set-aside/1")) in ((WHOLE, {}), ({}, WHOLE)), steps
    assert steps > len(OURS)
