"""The store as etcd's database. tests/etcd/test_moving.py has the same with a real etcd."""

from random import Random

import pytest

from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.etcd_files.bbolt import Plan, Writer
from paxos_rsm.store.etcd_files.etcd_database import COMPACTIONS, REVISION, DatabaseWriter, read_store
from paxos_rsm.store.machine.access import User
from paxos_rsm.store.machine.leases import LEASE_TTL_MAX_S
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put
from paxos_rsm.v1.database_pb2 import StoredLease, StoredRole, UncheckedUser
from tests.support.databases import content, database_of, opened, random_store, store_in
from tests.support.forms import short_or_long
from tests.unit.store.etcd_files.handmade import database, deleted, version, written
from tests.unit.store.machine.invariants import require_invariants


@pytest.mark.slow
def test_random_stores_survive_a_round_trip():
    for seed in range(short_or_long(200, 3_000)):
        machine = random_store(Random(seed))
        again = store_in(database_of(machine))
        require_invariants(again._store)
        assert content(again) == content(machine), f"seed {seed}"


@pytest.mark.slow
def test_writes_during_an_export_do_not_change_the_exported_state():
    machine = KeyValueMachine(KvCodec())
    for number in range(3_000):
        machine.execute(Put(b"%d" % (number * 7 % 2_000), b"v" * (number % 300)))
    machine.execute(Compact(2_500))
    before, pieces = content(machine), []
    writer = DatabaseWriter(machine, machine.view())
    for steps in (writer.plan, writer.pages):
        for number, piece in enumerate(steps()):
            pieces.append(piece or b"")
            machine.execute(Put(b"%d" % number, b"new"))
            if number == 3:
                machine.execute(DeleteRange(b"1", b"2"))
                machine.execute(Compact(machine.revision))
    assert content(store_in(b"".join(pieces))) == before


def test_an_unfinished_compaction_of_etcd_is_applied():
    keys = [
        version(2),
        version(3, create=2, number=2),
        version(4, key=b"other"),
        deleted(5, b"other"),
        version(6, create=2, number=3),
    ]
    begun = {COMPACTIONS[0].decode(): REVISION.pack(5, b"_", 0)}
    machine = store_in(database(keys, **begun))
    assert (machine.revision, machine.compacted_revision) == (6, 5)
    assert content(machine)["compacted"] == [(b"k", 2, 3, 2, b"v", 0)]
    # All that is left of the newest revision is the compaction.
    machine = store_in(database([deleted(9)], **begun | {COMPACTIONS[1].decode(): REVISION.pack(9, b"_", 0)}))
    assert (machine.revision, len(machine)) == (9, 0)


def test_a_revision_bumped_by_etcdutl_is_kept():
    marked = REVISION.pack(1_000, b"_", 0)
    machine = store_in(database([version(2), (marked, b"")], **{COMPACTIONS[0].decode(): marked}))
    assert (machine.revision, machine.compacted_revision, len(machine)) == (1_000, 1_000, 1)


def test_a_database_of_etcd_3_6():
    """Its schema adds these values to those of 3.4. They belong to one cluster."""
    machine = random_store(Random(6))
    database = opened(database_of(machine))
    buckets = {name: [item for items in database.items(name) for item in items] for name in database.buckets}
    for name, added in (
        (b"meta", [(b"confState", b'{"voters":[7],"auto_leave":false}'), (b"storageVersion", b"3.6.0")]),
        (
            b"cluster",
            [(b"clusterVersion", b"3.6.0"), (b"downgrade", b'{"target-version":"","enabled":false}')],
        ),
        (b"members", [(b"7", b'{"id":7,"peerURLs":["http://127.0.0.1:2380"],"name":"e1"}')]),
        (b"members_removed", [(b"8", b"removed")]),
        (b"alarm", [(b"\x08\x07\x10\x01", b"")]),
    ):
        buckets[name] = sorted(buckets[name] + added)
    assert content(store_in(written(buckets))) == content(machine)


def warnings_of(data):
    """Returns the warnings from reading a database."""
    warnings = []
    read_store(opened(data), warnings.append)
    return warnings


def test_keys_whose_lease_is_gone_stay_without_one():
    keys = [
        version(2, key=b"compacted", lease=9),
        version(3, key=b"written again", lease=9),
        version(4, key=b"written again", create=3, number=2, lease=7),
        version(5, key=b"recent", lease=9),
    ]
    data = written(
        {
            b"key": keys,
            b"lease": [(b"7", StoredLease(ID=7, TTL=2**62).SerializeToString())],
            b"meta": [(COMPACTIONS[0], REVISION.pack(2, b"_", 0))],
        }
    )
    machine = store_in(data)
    require_invariants(machine._store)
    found = content(machine)
    # The lease of each record. Lease 9 does not exist, and stays only in the overwritten version.
    assert [record[-1] for record in found["compacted"] + found["changes"]] == [0, 9, 7, 0]
    assert found["leases"] == [(7, LEASE_TTL_MAX_S, [b"written again"])]
    [warning] = warnings_of(data)
    assert "the lease of 2 of its keys does not exist, for example of b'compacted'" in warning


def test_invalid_users_roles_and_permissions_are_left_out():
    """etcd stores names that are not UTF-8, and unknown permission types."""
    user = UncheckedUser(password=b"hash", roles=[b"r\xf4le", b"staff"]).SerializeToString()
    role = StoredRole(keyPermission=[{"permType": -1, "key": b"a"}]).SerializeToString()
    data = written(
        {
            b"key": [],
            b"auth": [(b"authEnabled", b"\1")],  # without a revision
            b"authUsers": [(b"ann", user), (b"j\xf6rg", user)],
            b"authRoles": [(b"r\xf4le", role), (b"staff", role)],
        }
    )
    assert content(store_in(data))["access"] == (True, 2, {"ann": User(b"hash", ("staff",))}, {"staff": ()})
    assert [warning.partition(" is left out")[0] for warning in warnings_of(data)] == [
        "the user b'j\\xf6rg'",
        "the role b'r\\xf4le'",
    ]


def test_an_invalid_database_is_refused_with_the_reason():
    for keys, words in (
        ([version(2), version(4)], "revisions are out of order"),
        ([version(2), version(3, create=2, number=7)], "lacks a version"),
        ([(b"name", b"")], "b'name' is not a revision"),
        ([(REVISION.pack(2, b"_", 0), b"\xff")], "a value is not one of etcd's"),
        ([(REVISION.pack(2, b"_", 0), version(3)[1])], "of revision 3"),
    ):
        with pytest.raises(ValueError, match=words):
            read_store(opened(database(keys)))
    plan = Plan()
    with pytest.raises(ValueError, match="not a database of etcd 3"):
        read_store(opened(b"".join(Writer({b"mine": plan}).pages({b"mine": []}))))
