"""Keys, and all their versions since the latest compaction.

Each write and each deletion is one record, in up to three places:

- ``_newest``: key -> newest record, for existing keys.
- ``_older``: key -> earlier records, oldest first. For a deleted key, the deletion comes last.
- ``log``: every record since the latest compaction, in the order of revisions and of the operations in a transaction.

**Compaction** takes effect at once. The versions that it frees are dropped later, in steps
(:meth:`MultiVersionStore.tidy`), from the front of the log: each record drops the version that it has replaced, and a
deletion also itself. This stops before records that an open view still needs (``view.py``).

**A large deletion** also takes effect at once. The versions of each key are *settled* later, by ``tidy`` or when the
key is next looked up: they move from ``_newest`` to ``_older``. Neither progress is part of the state.

**A jump** after a restore or a rescue leaves a gap in the revisions (``gaps.py``). Those in it count as compacted.

**Invariants**, once everything is settled:

- ``_older[key]`` is never empty. Its mod revisions never go down, and two are equal only if one transaction has written
  the key twice.
- A lease holds exactly the keys whose newest record names it.
- The log has every change above ``compacted_revision``, and perhaps some below it. For each key, at most one record is
  not in the log, and it is not a deletion.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from heapq import merge
from itertools import islice, repeat
from weakref import WeakSet

from sortedcontainers import SortedList

from paxos_rsm.store.key_ranges import ALL_FROM, span
from paxos_rsm.store.machine.change_log import ChangeLog
from paxos_rsm.store.machine.gaps import RevisionGaps
from paxos_rsm.store.machine.large_range import LARGE_KEYS, LargeRange
from paxos_rsm.store.machine.leases import GrantedLease, Leases
from paxos_rsm.store.machine.past_counts import PastCounts
from paxos_rsm.store.machine.records import (
    CREATE,
    KEY,
    LEASE,
    LEASE_BYTES,
    MOD,
    RECORD_BYTES,
    VALUE,
    VERSION,
    Record,
    bytes_of,
    deletion,
    key_versions,
    mod_of,
)
from paxos_rsm.store.machine.selection import is_backward, is_page, selected
from paxos_rsm.store.machine.sorted_keys import move_all
from paxos_rsm.store.machine.sorted_ranges import SortedRange, SortedRanges, is_sortable
from paxos_rsm.store.machine.types import (
    COMPACTED,
    FUTURE_REVISION,
    HALVE,
    HALVE_ON_WRITE,
    KEY_NOT_FOUND,
    LEASE_NOT_FOUND,
    Compact,
    CompactResult,
    DeleteRange,
    DeleteRangeResult,
    KeyVersion,
    KvError,
    KvPutResult,
    KvRangeResult,
    Put,
    Range,
    SetRules,
)
from paxos_rsm.store.machine.view import StoreView
from paxos_rsm.store.revision_jumps import is_jump, revision_after_jump
from paxos_rsm.util.structs import mutable

# The last fields of a Range without special options, from keys_only on.
_PLAIN = Range(b"")[7:]

# The constructor of a named tuple checks its arguments, which takes longer than the rest of a put.
_new: Callable[..., object] = tuple.__new__

_UNLIMITED = 1 << 62
"""Free bytes if there is no quota."""

TIDY_RECORDS = 8192
"""Maximum number of log records that a compaction drops at once, in some milliseconds. ``tidy`` drops the rest."""


class _Records(dict[bytes, Record]):
    """A dictionary that the garbage collector always tracks.

    The collector stops tracking a plain one without tracked values. The next write puts it back into the youngest
    generation, so the next young collection takes as long as a full one.
    """

    __slots__ = ()


@mutable
class OperationCounts:
    """Numbers of executed operations, including those in transactions. For metrics; not part of the state."""

    puts: int = 0
    deletes: int = 0
    """As in etcd, each key of a lease that ends counts as one."""
    ranges: int = 0
    txns: int = 0


class MultiVersionStore:
    """The store. It expects checked commands (see validation.py), and returns errors that depend on the state.

    The operations of a transaction are given its revision. Without one, each operation is its own transaction.
    """

    __slots__ = (
        "_dead",
        "_live",
        "_newest",
        "_old_bytes",
        "_old_to",
        "_older",
        "_past_counts",
        "_settled",
        "_sorted",
        "_tidy_to",
        "_views",
        "compacted_revision",
        "counts",
        "events_must_jump",
        "free_bytes",
        "gaps",
        "leases",
        "log",
        "must_jump",
        "quota_bytes",
        "reserve_left",
        "revision",
        "rules",
    )

    deleted_at_once_max = 2_000
    """Maximum number of keys whose versions a deletion moves at once. For a million keys this takes seconds."""

    def __init__(self) -> None:
        self.revision = 1
        """The revision of the latest transaction that changed anything. An empty store has 1."""
        self.compacted_revision = -1
        """Reads below this revision are refused. -1 before the first compaction, as in etcd."""
        self.gaps = RevisionGaps()
        self.must_jump = False
        """Whether the store comes from another cluster, and has not yet skipped that cluster's revisions."""
        self.events_must_jump = False
        """Whether the events of its objects jump with it. Those in a restore of release 0.13.0 did not."""
        self.leases = Leases()
        self.counts = OperationCounts()
        self._newest: dict[bytes, Record] = _Records()
        self._older: dict[bytes, list[Record]] = {}
        self.log = ChangeLog()
        """The log of changes. Callers must not change it."""
        self._live = SortedList()
        """The keys of ``_newest``, so that a range is counted in O(log n) and never visits deleted keys."""
        self._dead = SortedList()
        """The deleted keys that still have versions."""
        self.quota_bytes = 0
        """The maximum of :attr:`state_bytes`. 0: no limit."""
        self.free_bytes = _UNLIMITED
        """Bytes left in the quota. Unless it is above 0, puts are refused or use the reserve."""
        self.rules: SetRules | None = None
        """The latest rules. None until the log has set any."""
        self.reserve_left = 0
        """Bytes left in the reserve above the quota (``reserve.py``)."""
        # The position in the log up to which it is compacted.
        self._tidy_to = 0
        # The result of `old_bytes` for the log up to a position.
        self._old_bytes = self._old_to = 0
        # Number of keys of the log's large deletion that are settled, in their order.
        self._settled = 0
        self._views: WeakSet[StoreView] = WeakSet()
        self._sorted = SortedRanges()
        self._past_counts = PastCounts(self.log)

    def __len__(self) -> int:
        return len(self._live)

    @property
    def change_count(self) -> int:
        return self.log.end - self.log.after(self.compacted_revision)

    # ---- writing -----------------------------------------------------------------------------------------

    def jump(self, time_ms: int) -> None:
        """Skips the revisions that earlier clusters may have used."""
        resumed = revision_after_jump(self.revision, time_ms)
        self.gaps.add(self.revision, resumed)
        self.revision = resumed
        self.must_jump = self.events_must_jump = False

    def put(self, command: Put, revision: int = 0) -> KvPutResult | KvError:
        """Writes a new version of a key. ``revision`` is that of its transaction, or 0 to take the next one."""
        key, value, lease, wants_prev, ignore_value, ignore_lease = command
        if lease or ignore_value or ignore_lease:
            error = self.put_error(command)
            if error is not None:
                return error
            if (old := self.get(key)) is not None:
                value = old[VALUE] if ignore_value else value
                lease = old[LEASE] if ignore_lease else lease
        old = self.write(key, value, lease, revision or self.revision + 1)
        prev_kv = KeyVersion._make(old) if wants_prev and old is not None else None
        return _new(KvPutResult, (self.revision, prev_kv))  # type: ignore[return-value]

    def write(self, key: bytes, value: bytes, lease: int, revision: int) -> Record | None:
        """Adds a version of a key, and returns the version that it replaces. The lease must exist, or be 0."""
        log = self.log
        if log.deletion is not None:
            self._settle(key)
        old = self._newest.get(key)
        self.revision = revision
        if old is None:
            record = (key, revision, revision, 1, value, lease)  # created and modified now, version 1
            self._live.add(key)
            if key in self._older:
                self._dead.remove(key)
            log.freed.append(0)
        else:
            record = (key, old[CREATE], revision, old[VERSION] + 1, value, lease)
            older = self._older.get(key)
            if older is None:
                self._older[key] = [old]
            else:
                older.append(old)
            log.freed.append(len(key) + len(old[VALUE]) + RECORD_BYTES)
            if old[LEASE]:
                self.leases.detach(old[LEASE], key)
        if lease:
            self.leases.attach(lease, key)
        self._newest[key] = record
        self.free_bytes -= len(key) + len(value) + RECORD_BYTES
        log.records.append(record)
        self.counts.puts += 1
        return old

    def put_error(self, command: Put, *, in_txn: bool = False) -> KvError | None:
        """Returns the error with which :meth:`put` would refuse the command. etcd checks in another order in a Txn."""
        no_lease = LEASE_NOT_FOUND if command.lease and command.lease not in self.leases else None
        needs_key = command.ignore_value or command.ignore_lease
        no_key = KEY_NOT_FOUND if needs_key and self.get(command.key) is None else None
        return no_key or no_lease if in_txn else no_lease or no_key

    def delete_range(self, command: DeleteRange, revision: int = 0) -> DeleteRangeResult:
        """Deletes the keys of a range. If there are none, the revision stays."""
        self.counts.deletes += 1
        self._settle(command.key)
        keys = list(self._keys(command.key, command.range_end))
        if not keys:
            return DeleteRangeResult(self.revision, 0)
        prev_kvs: tuple[KeyVersion, ...] = ()
        if command.prev_kv:
            prev_kvs = tuple(KeyVersion._make(self._newest[key]) for key in keys)
        revision = revision or self.revision + 1
        self._delete(keys, revision)
        return DeleteRangeResult(revision, len(keys), prev_kvs)

    def _delete(self, keys: list[bytes], revision: int) -> None:
        """Deletes existing keys, which must be in order."""
        self.revision = revision
        deletion_bytes = sum(map(len, keys)) + RECORD_BYTES * len(keys)
        self.free_bytes -= deletion_bytes
        log, newest = self.log, self._newest
        if len(keys) > self.deleted_at_once_max:
            if log.deletion is not None:  # an earlier large deletion
                self._settle_next(len(log.deletion.keys))
            self._live, self._dead = move_all(keys, self._live, self._dead)
            value_bytes = sum([len(newest[key][VALUE]) for key in keys])
            log.begin_deletion(keys, revision, 2 * deletion_bytes + value_bytes)
            self._settled = 0
            return
        for key in keys:
            self._live.remove(key)
            log.freed.append(2 * (len(key) + RECORD_BYTES) + len(newest[key][VALUE]))
            log.records.append(self._record_deletion(key, revision))
        self._dead.update(keys)

    def _record_deletion(self, key: bytes, revision: int) -> Record:
        """Deletes a key. Returns the record of the deletion."""
        old, record = self._newest.pop(key), deletion(key, revision)
        if old[LEASE]:
            self.leases.detach(old[LEASE], key)
        versions = self._older.get(key)
        if versions is None:
            self._older[key] = [old, record]
        else:
            versions += old, record
        return record

    def _settle(self, key: bytes) -> None:
        """Moves the versions of a key to ``_older``, if a large deletion has deleted it but not yet done so."""
        large = self.log.deletion
        if large is not None:
            at = bisect_left(large.keys, key)
            if at < len(large.keys) and large.keys[at] == key and self.log.is_blank(at):
                self.log.complete(at, self._record_deletion(key, large.blank[MOD]))

    def _settle_next(self, keys_max: int) -> None:
        """Settles the next ``keys_max`` keys of the large deletion, and ends the deletion after the last one."""
        log, large = self.log, self.log.deletion
        if large is None:
            return
        start, self._settled = self._settled, self._settled + keys_max
        for at, key in enumerate(large.keys[start : self._settled], start):
            if log.is_blank(at):
                log.complete(at, self._record_deletion(key, large.blank[MOD]))
        if self._settled >= len(large.keys):
            log.deletion = None

    def revoke(self, lease: int) -> bool:
        """Ends a lease and deletes its keys in one revision. Returns False if there is no such lease."""
        found = self.lease(lease)
        if found is None:
            return False
        if keys := found.keys:
            self.counts.deletes += len(keys)
            self._delete(keys, self.revision + 1)
        self.leases.drop(lease)
        self.free_bytes += LEASE_BYTES
        return True

    def lease(self, lease: int) -> GrantedLease | None:
        """Returns the lease with this id, or None. Callers must not change it."""
        found = self.leases.get(lease)
        if found is not None and self.log.deletion is not None:
            for key in list(found.attached):
                self._settle(key)
        return found

    def grant(self, lease: int, ttl_s: int) -> GrantedLease | KvError:
        granted = self.leases.grant(lease, ttl_s)
        if isinstance(granted, GrantedLease):
            self.free_bytes -= LEASE_BYTES
        return granted

    # ---- size --------------------------------------------------------------------------------------------

    @property
    def state_bytes(self) -> int:
        """The estimated size of the kept versions and the leases. It depends only on the commands in the log."""
        return (self.quota_bytes or _UNLIMITED) - self.free_bytes

    def old_bytes(self) -> int:
        """Returns the part of :attr:`state_bytes` that a compaction at the present revision frees.

        The sum is cached, and each call adds the records since the last one, so that writes need not count.
        """
        self._old_bytes += self.log.freed_between(self._old_to, self.log.end)
        self._old_to = self.log.end
        return self._old_bytes

    def set_quota(self, quota_bytes: int) -> None:
        """Sets the maximum size of the state. 0: no limit."""
        self.free_bytes += (quota_bytes or _UNLIMITED) - (self.quota_bytes or _UNLIMITED)
        self.quota_bytes = quota_bytes

    def set_rules(self, rules: SetRules) -> None:
        """Sets the quota and the other rules. New rules for a store that stays full do not refill the reserve."""
        self.set_quota(rules.quota_bytes)
        is_refilled = self.free_bytes > 0 or self.rules is None
        self.rules = rules
        self._refill(rules.reserve_bytes if is_refilled else 0)

    def _refill(self, freed_bytes: int) -> None:
        if self.rules is not None:
            self.reserve_left = min(self.reserve_left + freed_bytes, self.rules.reserve_bytes)

    @property
    def halves(self) -> bool:
        """Whether a full store discards the older half of its revisions."""
        return self.rules is not None and self.rules.kept_revisions in (HALVE, HALVE_ON_WRITE)

    def halved_revision(self) -> int:
        """Returns where to compact: the history is halved until the store has space, or no old version is left."""
        revision, start, freed = max(self.compacted_revision, 1), self._tidy_to, 0
        while self.free_bytes + freed <= 0 and freed < self.old_bytes():
            count = self.gaps.rank(self.revision) - self.gaps.rank(revision)
            revision = self.revision_before(count // 2)
            end = self.log.after(revision)
            start, freed = end, freed + self.log.freed_between(start, end)
        return revision

    @property
    def expired_revision(self) -> int:
        """The revision up to which the retention lets a full store compact. 0 or less: it must not compact."""
        rules = self.rules
        if rules is None:
            return 0
        if rules.kept_revisions == HALVE:
            return self.halved_revision()
        if rules.kept_revisions:
            return self.revision_before(rules.kept_revisions)
        if gap := self.gaps.around(rules.expired_revision):  # the rules come from an earlier cluster
            return gap.last
        return min(rules.expired_revision, self.revision)

    def revision_before(self, count: int) -> int:
        """Returns the revision after which ``count`` more were written. It may be compacted, or below 1."""
        return self.gaps.revision_at(self.gaps.rank(self.revision) - count)

    # ---- reading -----------------------------------------------------------------------------------------

    def get(self, key: bytes) -> Record | None:
        if self.log.deletion is not None:
            self._settle(key)
        return self._newest.get(key)

    def scan(self, key: bytes, range_end: bytes, *, is_reversed: bool = False) -> Iterator[Record]:
        """Yields the newest versions in a range, in key order. The store must not change meanwhile."""
        return map(self._newest.__getitem__, self._keys(key, range_end, is_reversed=is_reversed))

    def revision_error(self, revision: int) -> KvError | None:
        """Returns the error that refuses a read at ``revision``, or None. 0 or less is the latest revision."""
        if revision <= 0:
            return None
        if revision > self.revision:
            return FUTURE_REVISION
        if revision < self.compacted_revision or self.gaps.around(revision):
            return COMPACTED
        return None

    def range(self, command: Range) -> KvRangeResult | KvError:
        """Reads a range at the latest or an older revision."""
        self.counts.ranges += 1
        key, range_end, _, at = command[:4]  # `at` is the revision to read; 0 or less: the latest
        if self.log.deletion is not None:
            self._settle(key)
        if not range_end and at <= 0 and command[7:] == _PLAIN:  # one key without options: nearly all reads
            record = self._newest.get(key)
            kvs = () if record is None else (_new(KeyVersion, record),)
            return _new(KvRangeResult, (self.revision, kvs, False, len(kvs)))  # type: ignore[return-value]
        if at > 0:
            error = self.revision_error(at)
            if error is not None:
                return error
        else:
            at = self.revision
        if command.count_only:
            return KvRangeResult(self.revision, (), False, self._count_at(key, range_end, at))
        if is_page(command):
            return self._page(command, at)
        if at < self.revision:
            return selected(command, self.revision, list(self._scan_at(key, range_end, at)))
        sorted_range = self._sorted_range(command)
        if sorted_range is not None:
            return self._first(command, sorted_range)
        return selected(command, self.revision, list(self.scan(command.key, command.range_end)))

    def large_range(self, command: Range, keys_max: int = LARGE_KEYS) -> LargeRange | None:
        """Returns a range with more than ``keys_max`` keys, to be read in batches. None if it is small or invalid."""
        key, range_end, limit, at = command[:4]
        if not range_end or command.count_only or self.revision_error(at) is not None:
            return None
        if limit <= keys_max and is_page(command):
            return None
        if 0 < at < self.revision:
            if self._count_known(key, range_end) <= keys_max:
                return None
        elif self._count(key, range_end) <= keys_max or self._sorted_range(command) is not None:
            return None
        self.counts.ranges += 1
        at = at if at > 0 else self.revision
        count, view = self._count_at(key, range_end, at), self.view()
        read = view.reversed_range if is_backward(command) else view.range
        kvs = (list(key_versions(records)) for records in read(*span(key, range_end), at))
        return LargeRange(command, self.revision, count, kvs, closing(view))

    def _page(self, command: Range, at: int) -> KvRangeResult:
        """Answers a range with a limit and without filters. Keys beyond the limit are counted, not read."""
        key, range_end, limit = command[:3]
        count = self._count_at(key, range_end, at)
        records = self._scan_at(key, range_end, at, is_reversed=is_backward(command))
        kvs = tuple(key_versions(islice(records, min(limit, count))))
        if command.keys_only:
            kvs = tuple(kv._replace(value=b"") for kv in kvs)
        return KvRangeResult(self.revision, kvs, count > limit, count)

    def _sorted_range(self, command: Range) -> SortedRange | None:
        """Returns the sorted keys for a range at the latest revision, if that saves work."""
        if not is_sortable(command):
            return None
        count = self._count(command.key, command.range_end)
        return self._sorted.find(command, count, self.log, self.scan, self.get)

    def _first(self, command: Range, sorted_range: SortedRange) -> KvRangeResult:
        """Answers a range whose keys are sorted."""
        keys, more = sorted_range.first(command)
        kvs = tuple([KeyVersion._make(self._newest[key]) for key in keys])
        if command.keys_only:
            kvs = tuple([kv._replace(value=b"") for kv in kvs])
        return KvRangeResult(self.revision, kvs, more, self._count(command.key, command.range_end))

    def _keys(
        self, key: bytes, range_end: bytes, keys: SortedList | None = None, *, is_reversed: bool = False
    ) -> Iterator[bytes]:
        """Yields the keys of a range in order: the existing ones, or those in the list ``keys``."""
        if not range_end:  # a single key
            return iter((key,) if (key in self._newest if keys is None else key in keys) else ())
        if range_end != ALL_FROM and key >= range_end:
            return iter(())
        end = None if range_end == ALL_FROM else range_end
        source = self._live if keys is None else keys
        found: Iterator[bytes] = source.irange(key, end, (True, False), is_reversed)  # excludes `end`
        return found

    def _count(self, key: bytes, range_end: bytes, keys: SortedList | None = None) -> int:
        """Returns the number of keys that :meth:`_keys` yields."""
        if not range_end:
            return int(key in (self._newest if keys is None else keys))
        source = self._live if keys is None else keys
        end = len(source) if range_end == ALL_FROM else source.bisect_left(range_end)
        return max(0, int(end - source.bisect_left(key)))

    def _count_known(self, key: bytes, range_end: bytes) -> int:
        """Returns the number of existing and deleted keys in a range. A read at a past revision visits both."""
        return self._count(key, range_end) + self._count(key, range_end, self._dead)

    def _count_at(self, key: bytes, range_end: bytes, revision: int) -> int:
        present = self._count(key, range_end)
        if revision == self.revision:
            return present
        return self._past_counts.count(key, range_end, revision, present, self._count_known, self._scan_at)

    def _scan_at(
        self, key: bytes, range_end: bytes, revision: int, *, is_reversed: bool = False
    ) -> Iterator[Record]:
        """Like :meth:`scan`, as of a revision."""
        if revision == self.revision:
            return self.scan(key, range_end, is_reversed=is_reversed)
        if not range_end:
            return filter(None, [self._version_at(key, revision)])
        live = self._keys(key, range_end, is_reversed=is_reversed)
        dead = self._keys(key, range_end, self._dead, is_reversed=is_reversed)
        return filter(None, map(self._version_at, merge(live, dead, reverse=is_reversed), repeat(revision)))

    def _version_at(self, key: bytes, revision: int) -> Record | None:
        """Returns the version of a key as of a revision, or None if the key did not exist then."""
        record = self.get(key)
        if record is not None and record[MOD] <= revision:
            return record
        older = self._older.get(key, ())
        at = bisect_right(older, revision, key=mod_of)
        if at and older[at - 1][VERSION]:
            return older[at - 1]
        return None

    def changes(self, first_revision: int, records_max: int) -> list[Record]:
        """Returns changes from ``first_revision`` on, in order: whole revisions, and at least one if there is any.

        Only a single revision may exceed ``records_max`` records. Raises ValueError if ``first_revision`` is compacted.
        """
        if first_revision <= self.compacted_revision:
            raise ValueError(
                f"revision {first_revision} is compacted: the latest compacted one is {self.compacted_revision}"
            )
        return self.log.page(first_revision, records_max)

    def written_at(self, revision: int) -> list[Record]:
        """Returns the records of the compacted revision that still exist, in key order. Visits every key."""
        keys = merge(self._live, self._dead)
        found = (self._version_at(key, revision) for key in keys)
        return [record for record in found if record is not None and record[MOD] == revision]

    def previous(self, record: Record) -> Record | None:
        """Returns the version before the transaction that wrote ``record``. None if it is compacted or missing."""
        if record[VERSION] == 1:
            return None
        self._settle(record[KEY])
        older = self._older.get(record[KEY], ())
        at = bisect_left(older, record[MOD], key=mod_of)
        return older[at - 1] if at and older[at - 1][VERSION] else None

    # ---- compaction --------------------------------------------------------------------------------------

    def compact(self, command: Compact) -> CompactResult | KvError:
        """Removes every version that no read at ``command.revision`` or later can see."""
        revision = command.revision
        if revision <= self.compacted_revision or self.gaps.around(revision):
            return COMPACTED
        if revision > self.revision:
            return FUTURE_REVISION
        self.compacted_revision = revision
        self.gaps.forget_before(revision)
        end = self.log.after(revision)
        freed_bytes = self.log.freed_between(self._tidy_to, end)
        self.free_bytes += freed_bytes
        self._refill(freed_bytes)
        self._tidy_to = end
        self._old_bytes, self._old_to = 0, end
        self.tidy(TIDY_RECORDS)
        return CompactResult(self.revision)

    @property
    def is_untidy(self) -> bool:
        """Whether a compaction or a large deletion has left work for :meth:`tidy`."""
        return self.log.first < self._tidy_to or self.log.deletion is not None

    def tidy(self, records_max: int) -> bool:
        """Does one step of the cleanup after compactions and large deletions. Returns whether there was work."""
        if self.log.deletion is not None:
            self._settle_next(records_max)
            return True
        end = min((view.first for view in self._views if not view.is_closed), default=self._tidy_to)
        gone = self.log.drop(max(0, min(records_max, min(end, self._tidy_to) - self.log.first)))
        # By key: the number of its oldest records that were replaced. Each record that did not create the key has
        # replaced one, and a deletion is dropped itself, too. A set would have another order on each server.
        replaced: dict[bytes, int] = {}
        for record in gone:
            version = record[VERSION]
            if version != 1:
                key = record[KEY]
                replaced[key] = replaced.get(key, 0) + (1 if version else 2)
        for key, count in replaced.items():
            older = self._older[key]
            del older[:count]
            if not older:
                del self._older[key]
                if key not in self._newest:
                    self._dead.remove(key)
        return bool(gone)

    # ---- the whole state ---------------------------------------------------------------------------------

    def view(self) -> StoreView:
        """Returns a view of the records as of this call. Nothing is copied, and later changes do not show in it."""
        view = StoreView(
            self.revision,
            self.compacted_revision,
            self.log,
            lambda: (self._live, self._dead),
            self._version_at,
        )
        self._views.add(view)
        return view

    def shared(self, record: Record) -> Record:
        """Returns this store's equal record if it has one, or else ``record``. Any thread may call this."""
        older = self._older.get(record[KEY], ())
        at = bisect_left(older, record[MOD], key=mod_of)
        own = older[at] if at < len(older) else self._newest.get(record[KEY], record)
        return own if own == record else record

    @classmethod
    def from_view(
        cls,
        revision: int,
        compacted_revision: int,
        leases: Leases,
        base: Iterable[Record],
        log: Iterable[Record],
    ) -> "MultiVersionStore":
        """Makes a store from these records, and leases without keys. Raises ValueError if they are invalid."""
        store = cls()
        store.compacted_revision = compacted_revision
        newest, older = store._newest, store._older
        for record in base:
            key, create, mod, version, _, _ = record
            # A valid record is no deletion (version 0), and was created after the empty revision 1.
            if not (version >= 1 < create <= mod <= compacted_revision and key) or key in newest:
                raise ValueError(f"key {_shown(key)} has an invalid record below the compaction")
            newest[key] = record
        base_bytes = sum(map(bytes_of, newest.values()))
        log_bytes = store._replay(log, revision)
        store.free_bytes = _UNLIMITED - base_bytes - log_bytes - LEASE_BYTES * len(leases)
        store.revision = revision
        # Adds all keys at once, because adding them one by one would take longer than everything else.
        store._live.update(newest)
        store._dead.update([key for key in older if key not in newest])
        for record in newest.values():
            if record[LEASE]:
                if record[LEASE] not in leases:
                    raise ValueError(
                        f"key {_shown(record[KEY])} is held by lease {record[LEASE]}, which does not exist"
                    )
                leases.attach(record[LEASE], record[KEY])
        store.leases = leases
        return store

    def _replay(self, records: Iterable[Record], revision: int) -> int:
        """Applies the log records of a snapshot, and returns their size. Raises ValueError if they are inconsistent."""
        newest, older = self._newest, self._older
        append, append_freed = self.log.records.append, self.log.freed.append
        log_bytes = 0
        # Every revision after the first one, or after the compaction, has changed something, except in a gap.
        last = start = max(self.compacted_revision, 1)
        for record in records:
            key, create, mod, version, value, _ = record
            if not max(last, start + 1) <= mod <= last + 1:  # the same revision as before, or the next
                if not is_jump(last, mod - 1):
                    raise ValueError(f"the log's revisions are out of order at key {_shown(key)}")
                self.gaps.add(last, mod - 1)
            last = mod
            log_bytes += len(key) + len(value) + RECORD_BYTES
            old = newest.get(key)
            if not version:  # a deletion
                if old is None or record != (key, 0, mod, 0, b"", 0):
                    raise ValueError(f"key {_shown(key)} is deleted but did not exist")
                older.setdefault(key, []).extend((old, record))
                del newest[key]
                append_freed(bytes_of(old) + bytes_of(record))
            else:
                expected = (1, mod) if old is None else (old[VERSION] + 1, old[CREATE])
                if (version, create) != expected or not key:
                    raise ValueError(f"key {_shown(key)} lacks a version")
                if old is not None:
                    older.setdefault(key, []).append(old)
                append_freed(bytes_of(old) if old is not None else 0)
                newest[key] = record
            append(record)
        if is_jump(last, revision):
            self.gaps.add(last, revision)
        elif last != revision:
            raise ValueError(f"the log ends with revision {last}, but the store is at {revision}")
        return log_bytes


def _shown(key: bytes) -> str:
    return repr(key[:64]) + ("..." if len(key) > 64 else "")
