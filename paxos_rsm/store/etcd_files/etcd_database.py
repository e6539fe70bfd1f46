"""The key-value store in the form of etcd's database: ``member/snap/db``, and the files of ``etcdctl snapshot save``.

    key          all versions since the last compaction, by REVISION. The revision of a deletion ends with "t"
    lease        the leases, by id
    auth         whether access control is on, and its revision
    authUsers    the users, by name
    authRoles    the roles, by name
    meta         the last compaction, and the position in etcd's log

The buckets ``alarm``, ``cluster``, ``members`` and ``members_removed`` belong to one cluster, so they are written empty
and not restored. All this is the same in etcd 3.4 to 3.7. Later versions add values to ``meta`` and ``cluster`` by
themselves.

If the servers have replicated objects, these are in a bucket that etcd ignores. So a file of ``etcdctl`` restores the
whole state of our servers.

etcd starts with databases that break the rules of our store. The reader repairs these, and reports each loss.
"""

import struct
from collections.abc import Callable, Iterable, Iterator
from heapq import merge
from itertools import chain, islice, starmap
from struct import Struct
from typing import TypeAlias

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.store.codec import fill_kv, permission_to_pb
from paxos_rsm.store.etcd_files.bbolt import Database, Item, Plan, Writer
from paxos_rsm.store.machine.access import FIRST_REVISION, AccessControl, User
from paxos_rsm.store.machine.access_commands import Permission, Right
from paxos_rsm.store.machine.leases import LEASE_TTL_MAX_S, LEASE_TTL_MIN_S, GrantedLease, Leases
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.records import KEY, LEASE, MOD, VERSION, Record, deletion, mod_of
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.store_snapshot import REVISION_MAX, Restored
from paxos_rsm.store.machine.types import HALVE_LATER, SetRules
from paxos_rsm.store.machine.validation import TXN_OPS_MAX
from paxos_rsm.store.machine.view import BATCH_RECORDS, StoreView, split_by_bytes
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import database_pb2, kv_pb2

REVISION = Struct(">qcq")  # revision, "_", position in the transaction
NUMBER = Struct(">Q")
DELETED = b"t"

KEYS, LEASES, ACCESS, USERS, ROLES, META = b"key", b"lease", b"auth", b"authUsers", b"authRoles", b"meta"
OBJECTS = b"paxos_rsm objects"
"""The slices of a snapshot that come before those of the store, by number."""
CLUSTER = b"cluster"
OF_THE_MEMBERS = (b"members", b"members_removed")
OF_THE_CLUSTER = (b"alarm", CLUSTER, *OF_THE_MEMBERS)

COMPACTIONS = (b"scheduledCompactRev", b"finishedCompactRev")
ENABLED, ACCESS_REVISION = b"authEnabled", b"authRevision"
STORAGE_VERSION, CLUSTER_VERSION = b"storageVersion", b"clusterVersion"
LOG_POSITION = (b"consistent_index", b"term")
CLUSTER_IDS = b"paxos_rsm clusters"
"""The value in ``meta`` with the ids of our cluster and of its ancestors. etcd ignores it."""
HALVES = b"paxos_rsm halves history"
"""Exists in ``meta`` if our cluster halves its history."""

Warn: TypeAlias = Callable[[str], object]
"""Called with a message for each kind of content that is not restored as it was."""


# ---- reading -------------------------------------------------------------------------------------------------


class BrokenHistory(ValueError):
    """The versions in a database do not follow from each other. Its newest ones may still be readable."""


def read_store(database: Database, warn: Warn = lambda _: None, *, with_history: bool = True) -> Restored:
    """Reads the store and the access control. Raises ValueError if they are invalid.

    Without history, the store is compacted at its newest revision.
    """
    if KEYS not in database.buckets:
        raise ValueError("it is not a database of etcd 3, because it has no keys")
    try:
        meta = _bucket_as_dict(database, META)
        # An interrupted compaction counts. etcd completes it at the next start.
        compacted = max([REVISION.unpack(meta[each])[0] for each in COMPACTIONS if each in meta], default=-1)
        base: dict[bytes, Record] = {}  # the keys as of the compacted revision
        log: list[Record] = []
        for items in database.items(KEYS):
            for record in map(_read_record, items):
                if not with_history:
                    compacted = max(compacted, record[MOD])
                if record[MOD] > compacted:
                    log.append(record)
                elif record[VERSION]:  # version 0 marks a deletion
                    base[record[KEY]] = record
                else:
                    base.pop(record[KEY], None)
        if not -1 <= compacted <= REVISION_MAX:
            raise ValueError(f"it was compacted at the revision {compacted}")
        base.pop(b"", None)  # `etcdutl snapshot restore --bump-revision` marks the revision with it
        leases = _read_leases(database)
        orphans = _detach_orphans(base, log, leases)
        revision = log[-1][MOD] if log else max(compacted, 1)
        try:
            store = MultiVersionStore.from_view(revision, compacted, leases, base.values(), log)
        except ValueError as error:
            raise BrokenHistory(error) from None
        if HALVES in meta:
            store.set_rules(SetRules(0, 0, TXN_OPS_MAX, HALVE_LATER))
        if orphans:
            warn(
                f"the lease of {len(orphans)} of its keys does not exist, for example of {min(orphans)[:64]!r}. "
                "They are restored without a lease, and stay until you delete them, as in etcd"
            )
        return Restored(store, _read_access(database, warn))
    except (*DECODE_ERRORS, struct.error) as error:
        raise ValueError(f"a value is not one of etcd's: {error}") from None


def read_objects(database: Database) -> Iterator[bytes]:
    """Yields the slices of the replicated objects. They come before those of the store."""
    for items in database.items(OBJECTS):
        for _, piece in items:
            yield piece


def cluster_ids(database: Database) -> list[int]:
    """Returns the ids of our cluster that has written a database, and of its ancestors."""
    ids = _bucket_as_dict(database, META).get(CLUSTER_IDS, b"")
    return [] if len(ids) % NUMBER.size else [number for (number,) in NUMBER.iter_unpack(ids)]


def member_ids(database: Database) -> list[int]:
    """Returns the ids of the present and removed members of the etcd that has written a database."""
    return [int(key, 16) for bucket in OF_THE_MEMBERS for key in _bucket_as_dict(database, bucket)]


def storage_version(database: Database) -> str:
    """Returns the version of a database's format. Only etcd 3.6 and later write one; otherwise it is empty."""
    return _bucket_as_dict(database, META).get(STORAGE_VERSION, b"").decode(errors="replace")


def is_of_old_etcd(database: Database) -> bool:
    """Whether an etcd before 3.6 has written a database. Our servers write no version at all."""
    return CLUSTER_VERSION in _bucket_as_dict(database, CLUSTER) and not storage_version(database)


def count_keys(database: Database) -> int:
    """Returns the number of keys whose last version is no deletion. Raises ValueError if a version is invalid."""
    keys: set[bytes] = set()
    try:
        for items in database.items(KEYS):
            for name, value in items:
                change = keys.discard if name[REVISION.size :] == DELETED else keys.add
                change(kv_pb2.KeyValue.FromString(value).key)
    except DECODE_ERRORS as error:
        raise ValueError(f"a value is not one of etcd's: {error}") from None
    return len(keys)


def revision_of(item: Item) -> int:
    """Returns the revision of an item in the bucket KEYS. Raises ValueError if there is none."""
    if len(item[0]) < REVISION.size:
        raise ValueError(f"{item[0][:32]!r} is not a revision")
    revision, _, _ = REVISION.unpack_from(item[0])
    return int(revision)


def _bucket_as_dict(database: Database, bucket: bytes) -> dict[bytes, bytes]:
    return {key: value for items in database.items(bucket) for key, value in items}


def _read_record(item: Item) -> Record:
    name, value = item
    revision = revision_of(item)
    kv = kv_pb2.KeyValue.FromString(value)
    if name[REVISION.size :] == DELETED:
        return deletion(kv.key, revision)
    if kv.mod_revision != revision and value:
        raise ValueError(f"revision {revision} has the key {kv.key[:64]!r} of revision {kv.mod_revision}")
    return kv.key, kv.create_revision, revision, kv.version, kv.value, kv.lease


def _read_leases(database: Database) -> Leases:
    stored = [
        database_pb2.StoredLease.FromString(each) for each in _bucket_as_dict(database, LEASES).values()
    ]
    stored.sort(key=lambda lease: lease.ID)
    rows = [
        # Early releases of etcd had no maximum.
        (lease.ID, min(max(lease.TTL, LEASE_TTL_MIN_S), LEASE_TTL_MAX_S), sequence)
        for sequence, lease in enumerate(stored, 1)
    ]
    return Leases.from_view(len(rows), rows)


def _detach_orphans(base: dict[bytes, Record], log: list[Record], leases: Leases) -> list[bytes]:
    """Clears the lease in the newest version of each key whose lease does not exist. Returns these keys."""
    newest_at = {record[KEY]: at for at, record in enumerate(log)}
    orphans = []
    for record in chain(base.values(), log):
        key, at = record[KEY], newest_at.get(record[KEY])  # None: the key is only in base
        if record[LEASE] and record[LEASE] not in leases and (at is None or log[at] is record):
            orphans.append(key)
            detached = (*record[:LEASE], 0)
            if at is None:
                base[key] = detached
            else:
                log[at] = detached
    return orphans


def _read_access(database: Database, warn: Warn) -> AccessControl:
    """Reads the users, the roles, and whether access control is on."""
    access, settings = AccessControl(), _bucket_as_dict(database, ACCESS)
    access.is_enabled = settings.get(ENABLED) == b"\1"
    for name, value in _named_items(database, USERS, "user", warn):
        user = database_pb2.UncheckedUser.FromString(value)
        password = None if user.options.no_password else user.password
        access.users[name] = User(password, tuple([role.decode() for role in user.roles if _is_utf8(role)]))
    for name, value in _named_items(database, ROLES, "role", warn):
        role = database_pb2.StoredRole.FromString(value)
        # etcd also stores permissions of other types, which allow nothing.
        valid = [grant for grant in role.keyPermission if min(Right) <= grant.permType <= max(Right)]
        access.roles[name] = tuple(Permission(grant.permType, grant.key, grant.range_end) for grant in valid)
    # Early releases of etcd did not count the changes of access control.
    is_used = access.is_enabled or access.users or access.roles
    (stored_revision,) = NUMBER.unpack(settings.get(ACCESS_REVISION, bytes(NUMBER.size)))
    access.revision = max(stored_revision, FIRST_REVISION + 1 if is_used else FIRST_REVISION)
    return access


def _named_items(database: Database, bucket: bytes, kind: str, warn: Warn) -> Iterator[tuple[str, bytes]]:
    """Yields the users or roles whose names are text."""
    for name, value in _bucket_as_dict(database, bucket).items():
        if _is_utf8(name):
            yield name.decode(), value
        else:
            warn(
                f"the {kind} {name[:64]!r} is left out, because its name is not UTF-8. Add it under another name"
            )


def _is_utf8(name: bytes) -> bool:
    return name.decode(errors="ignore").encode() == name


# ---- writing -------------------------------------------------------------------------------------------------


class DatabaseWriter:
    """Writes a store as of one moment. The view must stay open until all is written."""

    def __init__(
        self,
        machine: KeyValueMachine,
        view: StoreView,
        index: int = 1,
        term: int = 1,
        clusters: Iterable[int] = (),
    ) -> None:
        """``view`` is the present one of ``machine``. ``index`` and ``term`` are a position in the log, not 0.

        ``clusters`` has the ids of the cluster and of its ancestors.
        """
        access = machine.access
        self._view = view
        self._leases = machine.leases()
        self._objects = [machine.objects_snapshot(), machine.objects_snapshot()]
        """One to plan the pages, and one to write them."""
        self._base: list[Record] = []
        """The versions at the last compaction, in the order of their revisions."""
        self._writer: Writer | None = None
        meta = dict(zip(LOG_POSITION, map(NUMBER.pack, (index, term)), strict=True))
        if view.compacted_revision >= 0:
            meta |= dict.fromkeys(COMPACTIONS, REVISION.pack(view.compacted_revision, b"_", 0))
        if ids := b"".join(map(NUMBER.pack, clusters)):
            meta[CLUSTER_IDS] = ids
        if machine.halves_history:
            meta[HALVES] = b"\1"
        self._others = {
            **{name: {} for name in OF_THE_CLUSTER},
            META: meta,
            LEASES: {},
            ACCESS: {ENABLED: bytes([access.is_enabled]), ACCESS_REVISION: NUMBER.pack(access.revision)},
            USERS: dict(starmap(_encode_user, access.users.items())),
            ROLES: dict(starmap(_encode_role, access.roles.items())),
        }

    def plan(self) -> Iterator[None]:
        """Divides the store into pages, in steps of a few milliseconds. Call it once, before :meth:`pages`."""
        leases = iter(self._leases)
        while items := dict(map(_encode_lease, islice(leases, BATCH_RECORDS))):
            self._others[LEASES] |= items
            yield
        runs = []
        for records in self._view.base():
            runs.append(sorted(records, key=mod_of))
            yield
        in_order = merge(*runs, key=mod_of)
        while records := list(islice(in_order, BATCH_RECORDS)):
            self._base += records
            yield
        plans = {name: Plan() for name in (*self._others, KEYS, OBJECTS)}
        for name, values in self._others.items():
            plans[name].add([(key, len(values[key])) for key in sorted(values)])
        for name, batches in ((KEYS, self._versions()), (OBJECTS, _numbered(self._objects.pop()))):
            for batch in batches:
                plans[name].add([(key, len(value)) for key, value in batch])
                yield
        if not plans[OBJECTS].pages[0].items:
            del plans[OBJECTS]
        self._writer = Writer(plans)

    @property
    def size(self) -> int:
        return self._planned.bytes

    def pages(self) -> Iterator[bytes]:
        """Yields the file in parts, some of them empty."""
        others = {name: [sorted(items.items())] for name, items in self._others.items()}
        return self._planned.pages(
            {**others, KEYS: self._versions(), OBJECTS: _numbered(self._objects.pop())}
        )

    @property
    def _planned(self) -> Writer:
        if self._writer is None:
            raise InvariantViolation("a database was written before it was planned: a bug in paxos_rsm")
        return self._writer

    def _versions(self) -> Iterator[list[Item]]:
        """Yields the items of the bucket ``key`` in batches."""
        base = self._base
        last_revision = position = 0
        base_batches = (base[at : at + BATCH_RECORDS] for at in range(0, len(base), BATCH_RECORDS))
        for records in chain(split_by_bytes(base_batches), self._view.log()):
            items = []
            for record in records:
                revision = record[MOD]
                position = position + 1 if revision == last_revision else 0
                last_revision = revision
                message = kv_pb2.KeyValue()
                name = REVISION.pack(revision, b"_", position)
                if record[VERSION]:
                    fill_kv(message, record)
                else:
                    message.key = record[KEY]
                    name += DELETED
                items.append((name, message.SerializeToString()))
            yield items


def _numbered(pieces: Iterable[bytes]) -> Iterator[list[Item]]:
    """Yields a batch with one numbered item for each piece. An empty piece marks a pause, and gives no item."""
    number = 0
    for piece in pieces:
        if piece:
            number += 1
        yield [(NUMBER.pack(number), piece)] if piece else []


def _encode_lease(lease: GrantedLease) -> Item:
    message = database_pb2.StoredLease(ID=lease.id, TTL=lease.ttl_s)
    return lease.id.to_bytes(8, "big", signed=True), message.SerializeToString()


def _encode_user(name: str, user: User) -> Item:
    message = database_pb2.StoredUser(
        name=name.encode(), password=user.password_hash or b"", roles=user.roles
    )
    message.options.no_password = user.password_hash is None
    return message.name, message.SerializeToString()


def _encode_role(name: str, permissions: Iterable[Permission]) -> Item:
    message = database_pb2.StoredRole(name=name.encode(), keyPermission=map(permission_to_pb, permissions))
    return message.name, message.SerializeToString()
