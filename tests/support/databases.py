"""Random stores, and their form as a database of etcd."""

from contextlib import closing

from paxos_rsm.machines.base import Caller
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.etcd_files.bbolt import Database
from paxos_rsm.store.etcd_files.etcd_database import DatabaseWriter, read_store
from paxos_rsm.store.machine.access import ROOT
from paxos_rsm.store.machine.access_commands import (
    AddRole,
    AddUser,
    GrantPermission,
    GrantRole,
    Permission,
    SwitchAccessControl,
)
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.store_snapshot import slices_of
from paxos_rsm.store.machine.types import Compact
from tests.campaigns.model import commands as drawn

SERVER = Caller("", 0, is_relayed=True)
HASH = b"$2a$04$yEURayYeu19Oe5fw9tVZpekMZm4rX/qzNAdUY9bViANWDsbDl9Wlu"
"""The hash of the password ``pw``."""


def random_store(random, commands=60):
    """Returns a store after random commands. Half of the stores were compacted, and some have access control."""
    machine = KeyValueMachine(KvCodec())
    kinds = [drawn.plain_put] * 6 + [drawn.put, drawn.delete, drawn.txn, drawn.txn, drawn.revocation]
    kinds += [drawn.compaction] * random.randrange(2)
    for _ in range(random.randrange(commands)):
        if random.random() < 0.1:
            machine.execute(drawn.grant(random)._replace(ttl_s=random.randint(600, 9_000)))
        machine.execute(drawn.placed(random.choice(kinds)(random), machine.revision))
    if random.random() < 0.1:
        machine.execute(Compact(machine.revision))
    if random.random() < 0.3:
        add_access_control(machine, is_on=random.random() < 0.5)
    return machine


def add_access_control(machine, *, is_on):
    """Adds the users root and app, who may read and write keys from ``a`` on."""
    for command in (
        AddUser(ROOT, HASH),
        GrantRole(ROOT, ROOT),
        AddUser("app", HASH),
        AddUser("certified", None),
        AddRole("keys"),
        GrantPermission("keys", Permission(2, b"a", b"z")),
        GrantPermission("keys", Permission(0, b"z")),
        GrantRole("app", "keys"),
        *([SwitchAccessControl(True)] if is_on else []),
    ):
        machine.execute(command, SERVER)


def database_of(machine):
    """Returns the bytes of etcd's database, without a checksum at the end."""
    with closing(machine.view()) as view:
        writer = DatabaseWriter(machine, view)
        assert not any(writer.plan())
        data = b"".join(writer.pages())
        assert len(data) == writer.size
    return data


def opened(data):
    """Opens the bytes of a database."""
    return Database(lambda length, offset: data[offset : offset + length], len(data))


def store_in(data):
    """Returns the store in the bytes of a database."""
    machine = KeyValueMachine(KvCodec())
    machine.restore(slices_of(read_store(opened(data))))
    return machine


def content(machine):
    """Returns everything that a database keeps of a store."""
    access = machine.access
    with closing(machine.view()) as view:
        return {
            "revisions": (machine.revision, machine.compacted_revision),
            "compacted": [record for batch in view.base() for record in batch],
            "changes": [record for batch in view.log() for record in batch],
            "leases": sorted((each.id, each.ttl_s, each.keys) for each in machine.leases()),
            "access": (access.is_enabled, access.revision, access.users, access.roles),
        }
