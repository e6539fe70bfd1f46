"""The key-value store as a snapshot. Equal states give equal bytes, even if a server still has records to drop.

The format is MAGIC, HEADER, MORE (not in version 2), RULES (in version 6), the alarms (from version 5 on), the access
control (in version 4, and later after HAS_ACCESS), a LEASE for each lease, the records at the latest compaction in key
order, END, and those of the log after it, END. The whole is sealed (``machines/slices.py``). Version 4 is only written
if there is access control, version 5 if people have set alarms, and version 6 if the log has set rules. MUST_JUMP
precedes the MAGIC of a store that has yet to jump (``gaps.py``).
"""

from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from struct import Struct
from typing import NamedTuple

from paxos_rsm.errors import ConfigError, MachineFailed
from paxos_rsm.machines.slices import SliceReader, Slices, cut, sealed
from paxos_rsm.store.machine.access import AccessControl
from paxos_rsm.store.machine.access_snapshot import packed_access, read_access
from paxos_rsm.store.machine.leases import Leases
from paxos_rsm.store.machine.records import PACKED, Record, packed
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.types import Compact, SetRules
from paxos_rsm.store.machine.view import BATCH_RECORDS, StoreView

MAGIC = b"paxos_rsm key-value 3\n"
MAGIC_2 = b"paxos_rsm key-value 2\n"
MAGIC_4 = b"paxos_rsm key-value 4\n"
MAGIC_5 = b"paxos_rsm key-value 5\n"
MAGIC_6 = b"paxos_rsm key-value 6\n"
MUST_JUMP = b"paxos_rsm key-value +\n"
EVENTS_MUST_JUMP = b"paxos_rsm key-value *\n"
"""Replaces MUST_JUMP if the events of objects jump too. Release 0.13.0, whose events would not, refuses it."""
MAGIC_OBJECTS = b"\0objects\n"
"""Begins a snapshot that also has replicated objects (``with_objects.py``)."""
PART_LENGTH = Struct(">I")
OBJECTS_MISSING = "the cluster has replicated objects that this server lacks; start it with the same --object"
HEADER = Struct(">qqQQ")  # revision, compacted revision, armings of leases so far, leases
# quota_bytes, and the running hash's number of uncounted records and checksum
MORE = Struct(">QQI")
RULES = Struct(">QQQQQQ")  # the fields of SetRules, bytes left in the reserve
ALARM_COUNT = Struct(">I")
ALARM = Struct(">Qi")  # id of the member, kind
HAS_ACCESS = Struct(">?")
LEASE = Struct(">qqQ")  # id, ttl_s, arming
REVISION_MAX = 1 << 62
"""Maximum revision in a valid snapshot. No store reaches it, and later revisions still fit 64 bits."""
END = bytes(PACKED.size)  # no record has mod revision 0


def _pieces(
    magic: bytes, view: StoreView, leases: dict[int, tuple[int, int, int]], armings: int, more: bytes
) -> Iterator[bytes]:
    """Yields the header, the leases, the versions at the compaction, and the later changes."""
    yield magic + HEADER.pack(view.revision, view.compacted_revision, armings, len(leases)) + more
    # Empty pieces before and after the sorting, which takes long.
    yield b""
    ids = sorted(leases)
    yield b""
    for start in range(0, len(ids), BATCH_RECORDS):
        yield b"".join([LEASE.pack(*leases[lease]) for lease in ids[start : start + BATCH_RECORDS]])
    yield from map(packed, view.base())
    yield END
    yield from map(packed, view.log())
    yield END


class Restored(NamedTuple):
    """The content of a snapshot."""

    store: MultiVersionStore
    access: AccessControl
    uncounted: int = 0
    """Number of records at the end of the log that the running hash has not counted yet."""
    checksum: int = 0
    """The checksum of the running hash."""
    alarms: frozenset[tuple[int, int]] = frozenset()
    """The alarms that people have set."""

    def bumped(self, by: int | None, *, has_objects: bool = False) -> "Restored":
        """Returns the content for a new cluster, which must not reuse the revisions that the old one has lost.

        With None, the store will jump over them. With a number, its revision is raised by exactly that much and
        compacted there, as in etcd. 0 changes nothing. Raises ConfigError if the number is out of range.
        """
        store = self.store
        if by is None:
            store.must_jump = True
            store.events_must_jump = has_objects
            return self
        if by == 0:
            return self
        if not 1 <= by <= REVISION_MAX - store.revision:
            raise ConfigError(
                f"the revision {store.revision} cannot be raised by {by}: give at least 1, and at most what keeps it "
                f"below {REVISION_MAX}"
            )
        store.must_jump = store.events_must_jump = False
        store.revision += by
        store.compact(Compact(store.revision))
        return self._replace(uncounted=0)  # the compaction has left no records for the running hash to count


def slices_of(content: Restored) -> Slices:
    """Returns the snapshot of a store as of this call, in slices. Old versions stay in memory until it is closed."""
    store, access, uncounted, checksum, alarms = content
    view, leases = store.view(), store.leases
    packed = packed_access(access)
    magic = MAGIC_4 if packed else MAGIC  # later formats only if the content needs them
    if alarms or store.rules is not None:
        magic = MAGIC_5 if store.rules is None else MAGIC_6
        packed = (packed_alarms(alarms) or ALARM_COUNT.pack(0)) + HAS_ACCESS.pack(bool(packed)) + packed
    if store.must_jump:
        magic = (EVENTS_MUST_JUMP if store.events_must_jump else MUST_JUMP) + magic
    more = MORE.pack(store.quota_bytes, uncounted, checksum) + packed_rules(store) + packed
    return Slices(sealed(_pieces(magic, view, leases.view(), leases.armings, more)), view.close)


def packed_rules(store: MultiVersionStore) -> bytes:
    """Returns the bytes of the rules and of what is left in the reserve. Empty if there are no rules."""
    return b"" if store.rules is None else RULES.pack(*store.rules, store.reserve_left)


def packed_alarms(alarms: Collection[tuple[int, int]]) -> bytes:
    """Returns the bytes of the alarms. Empty if there are none."""
    if not alarms:
        return b""
    return ALARM_COUNT.pack(len(alarms)) + b"".join([ALARM.pack(*alarm) for alarm in sorted(alarms)])


def split_objects(chunks: Iterable[bytes]) -> tuple[list[bytes], Iterator[bytes]]:
    """Returns the slices of a snapshot that hold replicated objects, and those of the store. Needs no classes."""
    reader = SliceReader(chunks, "the objects and the key-value store")
    object_parts = [reader.read(len(MAGIC_OBJECTS))]
    if object_parts != [MAGIC_OBJECTS]:
        return [], chain(object_parts, reader.rest())

    def copy_part() -> bool:
        """Copies the next part with its length. Returns False for an empty one, which ends a list."""
        length = reader.read(PART_LENGTH.size)
        object_parts.append(length + reader.read(*PART_LENGTH.unpack(length)))
        return any(length)

    while copy_part():  # the name of an object
        while copy_part():
            pass
    return list(cut(object_parts)), reader.rest()


def without_deleted_objects(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Returns the slices of the store. Raises MachineFailed if the snapshot has objects other than deleted ones."""
    reader = SliceReader(chunks, "the key-value store")
    if (head := reader.read(len(MAGIC_OBJECTS))) != MAGIC_OBJECTS:
        return chain([head], reader.rest())
    while reader.read(*PART_LENGTH.unpack(reader.read(PART_LENGTH.size))):  # the name of an object
        if any(reader.read(PART_LENGTH.size)):
            raise MachineFailed(OBJECTS_MISSING)
    return reader.rest()


def read(reader: SliceReader, replaced: MultiVersionStore | None = None) -> Restored:
    """Reads a whole snapshot. Raises MachineFailed if it is damaged or invalid.

    The result shares equal records with the store that it will replace, so that they are not in memory twice.
    """
    magic = reader.read(len(MAGIC))
    events_must_jump = magic == EVENTS_MUST_JUMP
    must_jump = events_must_jump or magic == MUST_JUMP
    if must_jump:
        magic = reader.read(len(MAGIC))
    if magic not in (MAGIC, MAGIC_2, MAGIC_4, MAGIC_5, MAGIC_6):
        raise reader.damaged("it is not one of this version of paxos_rsm")
    revision, compacted, armings, lease_count = HEADER.unpack(reader.read(HEADER.size))
    quota_bytes = uncounted = checksum = 0
    if magic != MAGIC_2:
        quota_bytes, uncounted, checksum = MORE.unpack(reader.read(MORE.size))
    rules = RULES.unpack(reader.read(RULES.size)) if magic == MAGIC_6 else None
    alarms: frozenset[tuple[int, int]] = frozenset()
    has_access = magic == MAGIC_4
    if magic in (MAGIC_5, MAGIC_6):
        (count,) = ALARM_COUNT.unpack(reader.read(ALARM_COUNT.size))
        alarms = frozenset([ALARM.unpack(reader.read(ALARM.size)) for _ in range(count)])
        (has_access,) = HAS_ACCESS.unpack(reader.read(HAS_ACCESS.size))
    access = read_access(reader) if has_access else AccessControl()
    if not (1 <= revision <= REVISION_MAX and -1 <= compacted <= revision):
        raise reader.damaged(f"its revision {revision} or its compacted revision {compacted} is invalid")
    try:
        rows = (LEASE.unpack(reader.read(LEASE.size)) for _ in range(lease_count))
        leases = Leases.from_view(armings, rows)
        base, log = _records(reader), _records(reader)  # lazy: the log follows the base in the stream
        if replaced is not None and replaced.revision > 1:
            base, log = map(replaced.shared, base), map(replaced.shared, log)
        store = MultiVersionStore.from_view(revision, compacted, leases, base, log)
    except ValueError as error:
        raise reader.damaged(str(error)) from error
    if uncounted > store.change_count:
        raise reader.damaged(f"it has {store.change_count} changes, but {uncounted} are marked as uncounted")
    store.must_jump, store.events_must_jump = must_jump, events_must_jump
    store.set_quota(quota_bytes)
    if rules is not None:
        store.rules, store.reserve_left = SetRules(*rules[:-1]), rules[-1]
    reader.finish()
    return Restored(store, access, uncounted, checksum, alarms)


def _records(reader: SliceReader) -> Iterator[Record]:
    """Yields the records up to END, and reads END, too."""
    unpack, head_bytes = PACKED.unpack_from, PACKED.size
    while True:
        # Records that are complete in one chunk are taken from it without calls of the reader.
        data, at = reader.waiting()
        last = len(data) - head_bytes
        while at <= last:
            key_bytes, value_bytes, create, mod, version, lease = unpack(data, at)
            value_at = at + head_bytes + key_bytes
            end = value_at + value_bytes
            if end > len(data) or not mod:
                break
            # Most records have two equal revisions, which then share one object.
            create = mod if create == mod else create
            yield data[at + head_bytes : value_at], create, mod, version, data[value_at:end], lease
            at = end
        reader.skip(at)
        head = reader.read(head_bytes)
        if head == END:
            return
        key_bytes, value_bytes, create, mod, version, lease = PACKED.unpack(head)
        yield reader.read(key_bytes), create, mod, version, reader.read(value_bytes), lease
