"""Backups of etcd as files, with and without a checksum."""

import hashlib
from random import Random

import pytest

from paxos_rsm.errors import SnapshotDamaged
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.etcd_files.bbolt import PAGE_BYTES
from paxos_rsm.store.etcd_files.etcd_backup import check_etcd_backup, is_etcd_backup, read_etcd_backup
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import Compact, Put, Range
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.support.databases import database_of
from tests.unit.store.etcd_files.handmade import database, deleted, version, written


@pytest.fixture(scope="module")
def data():
    """A backup of 400 versions with its checksum."""
    machine = KeyValueMachine(KvCodec())
    for number in range(500):
        machine.execute(Put(b"%d" % (number % 300), b"v" * 100))
    machine.execute(Compact(301))
    data = database_of(machine)
    return data + hashlib.sha256(data).digest()


def file_of(data):
    """Returns an in-memory file with these bytes."""
    file = MemoryFiles().create("/b", 0)
    file.pwrite(data, 0)
    return file


def test_the_state_and_the_figures_are_read_with_or_without_a_checksum(data):
    for each in (data, data[:-32]):  # with and without the trailing SHA-256
        file = file_of(each)
        assert is_etcd_backup(file)
        assert read_etcd_backup(file, "b")[0].store.revision == 501  # the fixture makes 500 puts to 300 keys
        found = check_etcd_backup(file, "b")
        assert (found.revision, found.keys, found.size) == (501, 300, len(data) - 32)


def test_keys_are_counted_as_by_the_tools_of_the_etcd_that_wrote_the_file():
    """The tools of etcd 3.5 count the items of all buckets. Those of 3.6 count only live keys."""
    keys = [version(2), version(3, create=2, number=2), version(4, key=b"gone"), deleted(5, b"gone")]
    old = {b"key": keys, b"cluster": [(b"clusterVersion", b"3.5.0")]}
    new = {
        b"key": keys,
        b"cluster": [(b"clusterVersion", b"3.6.0")],
        b"meta": [(b"storageVersion", b"3.6.0")],
    }
    found = [check_etcd_backup(file_of(written(buckets)), "b") for buckets in (old, new)]
    assert [(each.keys, each.version) for each in found] == [(5, ""), (1, "3.6.0")]


def test_a_file_that_was_cut_or_extended_is_refused(data):
    ends = [*range(PAGE_BYTES, len(data) - 32, PAGE_BYTES), len(data) - 1, len(data) - 33]
    for changed in (*(data[:end] for end in ends), data + b"x"):
        for read in (read_etcd_backup, check_etcd_backup):
            with pytest.raises(SnapshotDamaged, match=r"the backup b is damaged: .* Nothing was restored"):
                read(file_of(changed), "b")


@pytest.mark.slow
def test_every_flipped_bit_is_noticed(data):
    random = Random(1)
    for _ in range(300):
        changed = bytearray(data)
        changed[random.randrange(len(data))] ^= 1 << random.randrange(8)
        with pytest.raises(SnapshotDamaged):
            read_etcd_backup(file_of(bytes(changed)), "b")


@pytest.mark.parametrize(
    "keys",
    [
        [version(2), version(4, create=2, number=2)],
        [version(2), version(3, create=2, number=2), version(4, create=2, number=2)],
        [version(2), deleted(3, b"never written"), version(4, create=2, number=2)],
    ],
    ids=["a revision is missing", "a version is repeated", "a deletion has no key"],
)
def test_a_broken_history_is_compacted(keys):
    warnings = []
    store = read_etcd_backup(file_of(database(keys)), "b", warnings.append)[0].store
    assert (store.revision, store.compacted_revision) == (4, 4)
    # The record is (key, create revision, mod revision, version, value, lease).
    assert store.range(Range(b"\0", b"\0")).kvs == ((b"k", 2, 4, 2, b"v", 0),)
    [warning] = warnings
    assert "its history is incomplete" in warning
