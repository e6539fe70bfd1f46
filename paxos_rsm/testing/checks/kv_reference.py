"""A second, naive implementation of the key-value store, to detect bugs that all servers share.

It keeps every version of every key, has no index, and shares only the types of commands and results with the real
store. ``tests/campaigns/model`` compares the two on drawn commands, and ``tests/etcd`` runs this one beside
a real etcd.
"""

from collections.abc import Iterable, Iterator
from copy import copy
from operator import eq, gt, lt, ne
from typing import Any, NamedTuple

from paxos_rsm.machines.base import Timeout
from paxos_rsm.store.machine import types as t

INVALID_ARGUMENT, NOT_FOUND, RESOURCE_EXHAUSTED, FAILED_PRECONDITION, OUT_OF_RANGE = 3, 5, 8, 9, 11
TTL_MIN_S, TTL_MAX_S = 2, 9_000_000_000
RECORD_BYTES, LEASE_BYTES = 300, 600
OPS_MAX, OPS_OF_LOCKS = 128, 3

Plan = tuple[bool, list[Any]]
"""Whether the conditions of a transaction hold, and the operations of its branch. Nested transactions are plans too."""


class ArmedLease(NamedTuple):
    """An existing lease: its time, and the number of its last arming."""

    ttl_s: int
    armed: int


class EndedLease(NamedTuple):
    """A lease that has ended, and the keys that were deleted with it."""

    lease: int
    revision: int
    keys: list[bytes]


class _Refused(Exception):
    """The store refuses a command with this error."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.error = t.KvError(code, f"etcdserver: {message}")


class KvReference:
    """A naive store. :meth:`execute` must get every command of the log once, in order."""

    def __init__(self) -> None:
        self.revision = 1
        self.compacted = -1
        self.quota = 0
        self.rules: t.SetRules | None = None
        self.reserve_left = 0
        self.events: list[t.KeyVersion] = []
        """All changes, in order. Version 0 is a deletion."""
        self.versions: dict[bytes, list[t.KeyVersion]] = {}
        self.leases: dict[int, ArmedLease] = {}
        self.ended: list[EndedLease] = []
        """All ended leases, in order."""
        self._armings = 0

    def at(self, key: bytes, revision: int) -> t.KeyVersion | None:
        seen = next((kv for kv in reversed(self.versions.get(key, ())) if kv.mod_revision <= revision), None)
        return seen if seen is not None and seen.version else None

    def within(self, key: bytes, range_end: bytes, revision: int) -> list[t.KeyVersion]:
        found = [self.at(each, revision) for each in sorted(self.versions) if in_range(each, key, range_end)]
        return [kv for kv in found if kv is not None]

    def keys_of(self, lease: int) -> list[bytes]:
        return [kv.key for kv in self.within(b"\0", b"\0", self.revision) if kv.lease == lease]

    def replaced(self, event: t.KeyVersion) -> t.KeyVersion | None:
        """Returns the version before the transaction of ``event``, or None if the key was created."""
        return None if event.version == 1 else self.at(event.key, event.mod_revision - 1)

    def state_bytes(self) -> int:
        """Returns the size of all leases and of the versions that can still be read, including deletions."""
        total = LEASE_BYTES * len(self.leases)
        for key, versions in self.versions.items():
            kept = [kv for kv in versions if kv.mod_revision > self.compacted]
            seen = self.at(key, self.compacted)
            kept += [seen] if seen is not None else []
            total += sum(len(kv.key) + len(kv.value) + RECORD_BYTES for kv in kept)
        return total

    def execute(self, command: t.Command) -> t.Result:
        try:
            if self._has_rule(t.HALVE_ON_WRITE) and self._is_full() and self._would_add(command):
                self._halve()
            result = self._command(command)
        except _Refused as refused:
            return refused.error
        self._drop_expired()
        return result

    def shape_error(self, txn: t.Txn) -> t.KvError | None:
        """Returns the error of a malformed or too large transaction, which comes before any other."""
        try:
            _expect_well_formed(txn, self._ops_max())
        except _Refused as refused:
            return refused.error
        return None

    def time_out(self, timeouts: Iterable[Timeout]) -> None:
        """Ends leases whose timers have expired, except for those that were armed again."""
        for lease, armed in timeouts:
            if lease in self.leases and self.leases[lease].armed == armed:
                self._end_lease(lease)
        self._drop_expired()

    def _command(self, command: t.Command) -> t.Result:
        """Executes a command. Raises _Refused, before any change, if it is invalid or does not fit."""
        if isinstance(command, t.Compact):
            announced = self.at(b"compact_rev_key", self.revision)
            is_announced = announced is not None and announced.value == str(command.revision).encode()
            if (
                is_announced
                and self._has_rule(t.HALVE, t.HALVE_ON_WRITE)
                and command.revision <= self.compacted
            ):
                return t.CompactResult(self.revision)
            return self._compact(command.revision)
        if isinstance(command, t.SetQuota):
            self.quota = command.quota_bytes
            return t.SetQuotaResult(self.revision, self.state_bytes())
        if isinstance(command, t.SetRules):
            return self._set_rules(command)
        if isinstance(command, t.LeaseGrant):
            return self._grant(command)
        if isinstance(command, t.LeaseKeepAlive):
            ttl_s = self.leases[command.id].ttl_s if command.id in self.leases else 0
            if ttl_s:
                self._arm(command.id, ttl_s)
            return t.LeaseKeepAliveResult(self.revision, command.id, ttl_s)
        if isinstance(command, t.LeaseRevoke):
            self._expect_lease(command.id)
            self._end_lease(command.id)
            return t.LeaseRevokeResult(self.revision)
        _expect_well_formed(command, self._ops_max())
        if isinstance(command, t.Txn):
            _check_duplicate_keys(command.success)
            _check_duplicate_keys(command.failure)
            plan = self._plan(command)
            operations = list(_planned_operations(plan))
            taken = self._expect_space(command, [each for each in operations if isinstance(each, t.Put)])
            self._expect_possible(operations)
            self.reserve_left -= taken
            return self._run_plan(plan, self.revision + 1)
        if isinstance(command, t.Put):
            taken = self._expect_space(command, [command])
            self._expect_lease(command.lease)
            self._expect_old_version(command)
            self.reserve_left -= taken
        result: t.Result = self._run(command, self.revision + 1)
        return result

    def _compact(self, revision: int) -> t.CompactResult:
        if revision <= self.compacted:
            raise _Refused(OUT_OF_RANGE, "mvcc: required revision has been compacted")
        if revision > self.revision:
            raise _Refused(OUT_OF_RANGE, "mvcc: required revision is a future revision")
        before = self.state_bytes()
        self.compacted = revision
        if self.rules is not None:
            self.reserve_left = min(self.reserve_left + before - self.state_bytes(), self.rules.reserve_bytes)
        return t.CompactResult(self.revision)

    def _set_rules(self, rules: t.SetRules) -> t.SetQuotaResult:
        """Stores new rules. The reserve is refilled, except that a full store cannot gain reserve by this."""
        self.quota = rules.quota_bytes
        if self.rules is None or not self._is_full() or self.reserve_left > rules.reserve_bytes:
            self.reserve_left = rules.reserve_bytes
        self.rules = rules
        return t.SetQuotaResult(self.revision, self.state_bytes())

    def _ops_max(self) -> int:
        return OPS_MAX if self.rules is None else max(self.rules.txn_ops_max, OPS_OF_LOCKS)

    def _is_full(self) -> bool:
        return 0 < self.quota <= self.state_bytes()

    def _expect_space(self, command: t.Command, puts: list[t.Put]) -> int:
        """Returns the bytes that ``puts`` take from the reserve of a full store. Raises _Refused if they do not fit."""
        may_grow = any(isinstance(each, t.Put | t.LeaseGrant) for each in _all_operations(command))
        if not may_grow or not self.is_over_quota():
            return 0
        full = _Refused(RESOURCE_EXHAUSTED, "mvcc: database space exceeded")
        if self.rules is None or isinstance(command, t.LeaseGrant):
            raise full
        taken = 0
        for put in puts:
            old = self.at(put.key, self.revision)
            taken += len(put.key) + len(old.value if put.ignore_value and old else put.value) + RECORD_BYTES
        # The reserve is only for existing keys. Only the compactor's key may take more than 1/16 of what is left.
        others = [put.key for put in puts if put.key != b"compact_rev_key"]
        is_new = any(self.at(key, self.revision) is None for key in others)
        if is_new or taken > (self.reserve_left // 16 if others else self.reserve_left):
            raise full
        return taken

    def _has_rule(self, *rules: int) -> bool:
        return self.rules is not None and self.rules.kept_revisions in rules

    def is_over_quota(self) -> bool:
        """Whether the store is full even without the history that a write would discard."""
        least = copy(self)
        if self._has_rule(t.HALVE_ON_WRITE):
            least.compacted = self.revision
        return 0 < self.quota <= least.state_bytes()

    def _would_add(self, command: t.Command) -> bool:
        """Whether the command adds a value or a lease to a copy of this store that has no quota."""
        trial = copy(self)
        trial.quota, trial.events, trial.ended, trial.leases = 0, [], [], dict(self.leases)
        trial.versions = {key: [*versions] for key, versions in self.versions.items()}
        trial.execute(command)
        return len(trial.leases) > len(self.leases) or any(each.version for each in trial.events)

    def _halve(self) -> None:
        while self._is_full() and self._has_old_versions():
            self._compact(self.revision - (self.revision - max(self.compacted, 1)) // 2)

    def _has_old_versions(self) -> bool:
        return any(each.version != 1 and each.mod_revision > self.compacted for each in self.events)

    def _drop_expired(self) -> None:
        """Compacts a full store as far as its retention rule allows."""
        if self._has_rule(t.HALVE):
            self._halve()
        if self.rules is None or not self._is_full():
            return
        kept, expired = self.rules.kept_revisions, self.rules.expired_revision
        revision = self.revision - kept if kept else min(expired, self.revision)
        if revision > 1 and revision > self.compacted:
            self._compact(revision)

    def _grant(self, command: t.LeaseGrant) -> t.LeaseGrantResult:
        self._expect_space(command, [])
        if command.ttl_s > TTL_MAX_S:
            raise _Refused(OUT_OF_RANGE, "too large lease TTL")
        if command.id in self.leases:
            raise _Refused(FAILED_PRECONDITION, "lease already exists")
        ttl_s = max(command.ttl_s, TTL_MIN_S)
        self._arm(command.id, ttl_s)
        return t.LeaseGrantResult(self.revision, command.id, ttl_s)

    def _arm(self, lease: int, ttl_s: int) -> None:
        self._armings += 1
        self.leases[lease] = ArmedLease(ttl_s, self._armings)

    def _end_lease(self, lease: int) -> None:
        keys, revision = self.keys_of(lease), self.revision + 1
        for key in keys:
            self._delete(key, revision)
        del self.leases[lease]
        self.ended.append(EndedLease(lease, self.revision, keys))

    def _expect_lease(self, lease: int) -> None:
        if lease and lease not in self.leases:
            raise _Refused(NOT_FOUND, "requested lease not found")

    def _run(self, operation: Any, revision: int) -> Any:
        if type(operation) is tuple:  # a nested plan
            return self._run_plan(operation, revision)
        if isinstance(operation, t.Put):
            return self._put(operation, revision)
        if isinstance(operation, t.DeleteRange):
            gone = self.within(operation.key, operation.range_end, self.revision)
            for kv in gone:
                self._delete(kv.key, revision)
            return t.DeleteRangeResult(self.revision, len(gone), tuple(gone) if operation.prev_kv else ())
        return self._range(operation)

    def _put(self, put: t.Put, revision: int) -> t.KvPutResult:
        old = self.at(put.key, revision)
        value = old.value if put.ignore_value and old else put.value
        lease = old.lease if put.ignore_lease and old else put.lease
        create, version = (old.create_revision, old.version + 1) if old else (revision, 1)
        self._write(t.KeyVersion(put.key, create, revision, version, value, lease))
        return t.KvPutResult(revision, old if put.prev_kv else None)

    def _delete(self, key: bytes, revision: int) -> None:
        self._write(t.KeyVersion(key, 0, revision, 0, b""))

    def _write(self, kv: t.KeyVersion) -> None:
        self.revision = kv.mod_revision
        self.versions.setdefault(kv.key, []).append(kv)
        self.events.append(kv)

    def _expect_old_version(self, put: t.Put) -> None:
        if (put.ignore_value or put.ignore_lease) and self.at(put.key, self.revision) is None:
            raise _Refused(INVALID_ARGUMENT, "key not found")

    def _expect_readable(self, revision: int) -> None:
        if revision > self.revision:
            raise _Refused(OUT_OF_RANGE, "mvcc: required revision is a future revision")
        if revision < self.compacted:
            raise _Refused(OUT_OF_RANGE, "mvcc: required revision has been compacted")

    def _range(self, r: t.Range) -> t.KvRangeResult:
        if r.revision > 0:
            self._expect_readable(r.revision)
        kvs = self.within(r.key, r.range_end, r.revision if r.revision > 0 else self.revision)
        count = len(kvs)
        if r.count_only:
            return t.KvRangeResult(self.revision, (), False, count)
        kvs = [
            kv
            for kv in kvs
            if kv.mod_revision >= r.min_mod_revision
            and (not r.max_mod_revision or kv.mod_revision <= r.max_mod_revision)
            and kv.create_revision >= r.min_create_revision
            and (not r.max_create_revision or kv.create_revision <= r.max_create_revision)
        ]
        filters = r.min_mod_revision, r.max_mod_revision, r.min_create_revision, r.max_create_revision
        if not r.sort_order and r.limit > 0 and not any(filters):
            # Without an order, etcd takes the first keys and one more before it sorts.
            kvs = kvs[: r.limit + 1]
        field = ("key", "version", "create_revision", "mod_revision", "value")[r.sort_target]
        kvs.sort(key=lambda kv: getattr(kv, field), reverse=r.sort_order == 2)  # 2: descending
        more = 0 < r.limit < len(kvs)  # a limit of 0 or less means all keys
        kvs = kvs[: r.limit] if more else kvs
        if r.keys_only:
            kvs = [kv._replace(value=b"") for kv in kvs]
        return t.KvRangeResult(self.revision, tuple(kvs), more, count)

    def _holds(self, c: t.KvCompare) -> bool:
        """Whether a condition holds. A missing key has only zeros as numbers, and no value that could be compared."""
        kvs = self.within(c.key, c.range_end, self.revision)
        if not kvs and c.target == t.CompareTarget.VALUE:
            return False
        field = ("version", "create_revision", "mod_revision", "value", "lease")[c.target]
        values: list[Any] = [getattr(kv, field) for kv in kvs or [t.KeyVersion(c.key, 0, 0, 0, b"")]]
        return all((eq, gt, lt, ne)[c.result](value, c.operand) for value in values)

    def _plan(self, txn: t.Txn) -> Plan:
        """Chooses the branches. All conditions, also nested ones, see the state before the whole transaction."""
        holds = all(self._holds(each) for each in txn.compare)
        branch = txn.success if holds else txn.failure
        return holds, [self._plan(each) if isinstance(each, t.Txn) else each for each in branch]

    def _expect_possible(self, operations: list[Any]) -> None:
        """Checks first all puts of a transaction and then all ranges, each in order."""
        deleted_from: list[bytes] = []
        for op in operations:
            if isinstance(op, t.DeleteRange) and op.range_end == b"\0":
                deleted_from.append(op.key)
            if isinstance(op, t.Put):
                if (op.ignore_value or op.ignore_lease) and any(op.key >= first for first in deleted_from):
                    raise _Refused(INVALID_ARGUMENT, "key not found")  # only here: a real etcd crashes
                self._expect_old_version(op)
                self._expect_lease(op.lease)
        for op in operations:
            if isinstance(op, t.Range) and op.revision:
                # Only in transactions, a negative revision is not the newest one.
                self._expect_readable(op.revision)

    def _run_plan(self, plan: Plan, revision: int) -> t.KvTxnResult:
        succeeded, steps = plan
        responses = [self._run(step, revision) for step in steps]
        return t.KvTxnResult(self.revision, succeeded, tuple(responses))


def in_range(key: bytes, first: bytes, range_end: bytes) -> bool:
    if not range_end:
        return key == first
    return first <= key and (range_end == b"\0" or key < range_end)


def _all_operations(operation: Any) -> Iterator[Any]:
    """Yields the operations in all branches of a transaction, or the operation itself if it is not one."""
    if isinstance(operation, t.Txn):
        for each in operation.success + operation.failure:
            yield from _all_operations(each)
    else:
        yield operation


def _planned_operations(plan: Plan) -> Iterator[Any]:
    """Yields the operations that a plan executes, including those of nested transactions."""
    for each in plan[1]:
        if type(each) is tuple:
            yield from _planned_operations(each)
        else:
            yield each


def _expect_well_formed(operation: Any, ops_max: int) -> None:
    """Raises _Refused if an operation is invalid in every state, with etcd's message."""
    if operation is None:
        raise _Refused(INVALID_ARGUMENT, "key not found")
    if isinstance(operation, t.Txn):
        ops = max(len(operation.compare), len(operation.success), len(operation.failure))
        if ops > ops_max:
            raise _Refused(INVALID_ARGUMENT, "too many operations in txn request")
        if not all(compare.key for compare in operation.compare):
            raise _Refused(INVALID_ARGUMENT, "key is not provided")
        for each in operation.success + operation.failure:
            _expect_well_formed(each, ops_max - ops)
        return
    if not operation.key:
        raise _Refused(INVALID_ARGUMENT, "key is not provided")
    if isinstance(operation, t.Put):
        if operation.ignore_value and operation.value:
            raise _Refused(INVALID_ARGUMENT, "value is provided")
        if operation.ignore_lease and operation.lease:
            raise _Refused(INVALID_ARGUMENT, "lease is provided")
    if isinstance(operation, t.Range) and not (
        0 <= operation.sort_order <= 2 and 0 <= operation.sort_target <= 4
    ):
        raise _Refused(INVALID_ARGUMENT, "invalid sort option")


def _check_duplicate_keys(branch: tuple[Any, ...]) -> tuple[set[bytes], list[tuple[bytes, bytes]]]:
    """Returns the keys that a branch puts and the ranges that it deletes. Refuses a key that is written twice.

    Like etcd, it overlooks deletions without an end, and those in a nested transaction after one that puts the key.
    """
    puts: set[bytes] = set()
    deletes = [(each.key, each.range_end) for each in branch if isinstance(each, t.DeleteRange)]

    def put(key: bytes, allowed: Iterable[bytes] = ()) -> None:
        is_deleted = any(end != b"\0" and in_range(key, first, end) for first, end in deletes)
        if is_deleted or (key in puts and key not in allowed):
            raise _Refused(INVALID_ARGUMENT, "duplicate key given in txn request")
        puts.add(key)

    for each in branch:
        if isinstance(each, t.Txn):
            then_puts, then_deletes = _check_duplicate_keys(each.success)
            else_puts, else_deletes = _check_duplicate_keys(each.failure)
            for key in then_puts:
                put(key)
            for key in else_puts:
                put(key, allowed=then_puts)
            deletes += then_deletes + else_deletes
    for each in branch:
        if isinstance(each, t.Put):
            put(each.key)
    return puts, deletes
