"""The identity of a directory survives any crash and is never guessed."""

import dataclasses
from random import Random

import pytest

from paxos_rsm.errors import IdentityMismatch, LogDamaged
from paxos_rsm.slot_log.datadir.identity import (
    FORMAT_VERSION,
    Identity,
    read_identity,
    write_identity,
)
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles

IDENTITY = Identity(0xC1, 0xA1, "n1", 2**63 - 1, 3)


def directory_of(**changes):
    """Returns a disk on which /d has an identity with these changes."""
    files = MemoryFiles()
    files.mkdir("/d")
    files.sync_directory("/")
    write_identity(files, "/d", dataclasses.replace(IDENTITY, **changes))
    return files


def test_an_identity_survives_a_crash_and_a_missing_one_reads_as_none():
    files = directory_of()
    files.crash(Random(1), CrashMode.DROP)
    assert read_identity(files, "/d") == IDENTITY
    assert IDENTITY.format_version == FORMAT_VERSION
    assert read_identity(files, "/none") is None
    files.remove("/d/identity")
    assert read_identity(files, "/d") is None


def test_a_damaged_identity_is_refused():
    files = directory_of()
    files.flip("/d/identity", 300)
    with pytest.raises(LogDamaged, match=r"/d/identity is damaged.*member replace NAME"):
        read_identity(files, "/d")


def test_a_later_format_is_reported():
    with pytest.raises(IdentityMismatch, match=r"format 4.* or a newer one"):
        read_identity(directory_of(format_version=FORMAT_VERSION + 1), "/d")


@pytest.mark.parametrize(
    "change",
    [
        {"incarnation": 0},
        {"incarnation": 2**63},
        {"cluster_id": 0},
        {"member_id": 2**64 - 1},
        {"boot_count": 2**64 - 1},  # the next start could not be counted
    ],
)
def test_an_identity_with_invalid_numbers_is_damage(change):
    """The checksum was right, but the numbers were once not checked (fuzzing)."""
    with pytest.raises(LogDamaged, match=r"which cannot be\. .*member replace NAME"):
        read_identity(directory_of(**change), "/d")


def test_a_mismatch_names_both_members_and_the_flag_to_check():
    IDENTITY.check("/d", cluster_id=0xC1, member_id=0xA1, name="n1")
    for cluster_id, member_id, name, found, wanted in (
        # The ids are derived from the name, so the message names it as the cause.
        (2, 12, "n2", "member n1", "member n2"),
        (0xC2, 0xA1, "n1", "cluster c1", "cluster c2"),
        (0xC1, 0xA2, "n1", "member id a1", "member id a2"),
        (0xC1, 0xA1, "n2", "member n1", "member n2"),
    ):
        says = f"/d belongs to {found}, and this server was started as {wanted}.*--data-dir"
        with pytest.raises(IdentityMismatch, match=says):
            IDENTITY.check("/d", cluster_id=cluster_id, member_id=member_id, name=name)
