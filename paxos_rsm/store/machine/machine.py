"""The key-value store as a replicated state machine. A codec converts commands and results.

Commands of access control are only accepted from a server, which adds the user of the call. Older versions do not know
them, and clients could put a password into the log.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from hashlib import blake2b
from typing import Any, Protocol

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import Caller, OneShot, Position, Timeout, Timer
from paxos_rsm.machines.internal import ENDS_LEASE, SteppedStateMachine, is_notice
from paxos_rsm.machines.jumping import JumpingStateMachine
from paxos_rsm.machines.slices import SliceReader, Slices
from paxos_rsm.store.machine import store_snapshot
from paxos_rsm.store.machine import types as t
from paxos_rsm.store.machine.access import AccessControl
from paxos_rsm.store.machine.access_commands import AccessCommand
from paxos_rsm.store.machine.access_snapshot import packed_access
from paxos_rsm.store.machine.gaps import RevisionGap
from paxos_rsm.store.machine.large_range import Large, LargeRange, LargeTxn, is_large
from paxos_rsm.store.machine.leases import GrantedLease
from paxos_rsm.store.machine.permission_checks import lease_refusal, refusal
from paxos_rsm.store.machine.records import Record
from paxos_rsm.store.machine.reserve import bytes_from_reserve, is_of_compactor
from paxos_rsm.store.machine.running_hash import RunningHash
from paxos_rsm.store.machine.store import MultiVersionStore, OperationCounts
from paxos_rsm.store.machine.txn import begin_txn, execute_txn, will_put
from paxos_rsm.store.machine.types import (
    AccessResult,
    Command,
    DeleteRange,
    KvError,
    KvRangeResult,
    KvTxnResult,
    Put,
    Range,
    Result,
    Txn,
)
from paxos_rsm.store.machine.validation import LOCK_OPS, TXN_OPS_MAX, check, is_read_only, needs_quota
from paxos_rsm.store.machine.view import StoreView

TIDY_RECORDS = 1000
"""Number of freed records that each frame drops, in addition to one for each of its commands."""

REFUSED_IF_CORRUPT = (Put, DeleteRange, Txn, t.Compact, t.LeaseGrant, t.LeaseRevoke)
"""Commands that etcd refuses while there is an alarm CORRUPT."""

NOBODY = Caller("", 0)
"""The caller of commands without one, once access control is enabled."""


class CommandCodec(Protocol):
    """Converts between bytes and commands or results. The servers use the one in ``paxos_rsm.store.codec``."""

    def decode(self, data: bytes, txn_ops_max: int = ...) -> Command | KvError:
        """Returns the command in ``data``, or the error that is its result. Never raises.

        A transaction above the limit may be cut short, but stays above it.
        """

    def decode_checked(self, data: bytes, txn_ops_max: int = ...) -> Command | KvError:
        """Like :meth:`decode`, but returns the error of `check` instead of an invalid command."""

    def portable(self, data: bytes) -> bytes:
        """Returns bytes that every member decodes as this one decodes ``data``. Never raises."""

    def encode_result(self, result: Result) -> bytes:
        """Returns the bytes of a result."""

    def encode_large_result(self, large: Large) -> Iterator[bytes]:
        """Yields the bytes of a large result in parts. An empty part ends a step."""


class KeyValueMachine(JumpingStateMachine, SteppedStateMachine):
    """A BatchStateMachine with timers and a running digest. The types of its results are in types.py.

    The functions ``on_...`` stay set after a restore, and must not change anything.
    """

    def __init__(self, codec: CommandCodec) -> None:
        self._codec = codec
        self._store = MultiVersionStore()
        self._known_objects: Container[int] = ()
        """The timers that report versions of objects (``with_objects.py``)."""
        self._running = RunningHash()
        self.on_compaction: Callable[[int], None] | None = None
        """Called right before the log is dropped, with the last revision to drop."""
        self.on_jump: Callable[[], None] | None = None
        """Called when the store has skipped the revisions of earlier clusters."""
        self.on_access_change: Callable[[AccessCommand], None] | None = None
        """Called with each executed command of access control, but not by a restore."""
        self.on_check: Callable[[Caller, Command, KvError | None, int], None] | None = None
        """Called with the result of each permission check, and with the command's slot. Reads have slot 0."""
        self.alarms: frozenset[tuple[int, int]] = frozenset()
        """Alarms that people have set: the id of a member, and a number of :class:`Alarm`."""
        self.access = AccessControl()
        """Users, roles and permissions. Callers must not change it."""
        self._settings_hash = b""
        """Hash of :attr:`access` and :attr:`alarms`. Empty if there are none."""
        self.forced_compaction = 0
        """The latest revision at which this machine compacted because it was full, or 0. Not part of the state."""
        self._ops_max = TXN_OPS_MAX
        """:attr:`txn_ops_max`, or what locks need if that is more."""

    @property
    def revision(self) -> int:
        """The revision of the latest transaction that changed anything. An empty store has 1."""
        return self._store.revision

    @property
    def compacted_revision(self) -> int:
        """Reads below this revision are refused. -1 before the first compaction."""
        return self._store.compacted_revision

    def gap_around(self, revision: int) -> RevisionGap | None:
        """Returns the gap that has skipped ``revision``. None if there is none, or if it is compacted."""
        return self._store.gaps.around(revision)

    def revision_before(self, count: int) -> int:
        """Counts revisions backwards: see :meth:`MultiVersionStore.revision_before`."""
        return self._store.revision_before(count)

    @property
    def must_jump(self) -> bool:
        return self._store.must_jump

    @property
    def state_bytes(self) -> int:
        """The estimated size of the state in bytes, the same on every server."""
        return self._store.state_bytes

    def old_bytes(self) -> int:
        """Returns the part of :attr:`state_bytes` that a compaction at the present revision frees."""
        return self._store.old_bytes()

    @property
    def quota_bytes(self) -> int:
        """The maximum of :attr:`state_bytes`. 0: no limit."""
        return self._store.quota_bytes

    @property
    def counts(self) -> OperationCounts:
        """The numbers of operations that this machine has executed. They continue after a restore."""
        return self._store.counts

    @property
    def is_over_quota(self) -> bool:
        """Whether puts are refused with NO_SPACE, except for those that the reserve allows."""
        store = self._store
        return store.free_bytes <= 0 and not (store.halves and store.free_bytes + store.old_bytes() > 0)

    def discardable_bytes(self) -> int:
        """Returns the size of the history that will make way for writes."""
        return self.old_bytes() if self.halves_history and not self.is_over_quota else 0

    @property
    def rules(self) -> t.SetRules | None:
        """The latest rules. None until the log has set any."""
        return self._store.rules

    @property
    def halves_history(self) -> bool:
        """Whether the store discards old history instead of becoming full, or will do so near its quota."""
        return self._store.halves or (self.rules is not None and self.rules.kept_revisions == t.HALVE_LATER)

    @property
    def txn_ops_max(self) -> int:
        """Maximum number of operations in a transaction: see ``validation.py``."""
        rules = self._store.rules
        return TXN_OPS_MAX if rules is None else rules.txn_ops_max

    def __len__(self) -> int:
        return len(self._store)

    def changes(self, first_revision: int, records_max: int) -> list[Record]:
        """Returns changes for watches: see :meth:`MultiVersionStore.changes`."""
        return self._store.changes(first_revision, records_max)

    def written_at(self, revision: int) -> list[Record]:
        """Returns records of a revision: see :meth:`MultiVersionStore.written_at`."""
        return self._store.written_at(revision)

    def previous(self, record: Record) -> Record | None:
        """Returns the version before a record: see :meth:`MultiVersionStore.previous`."""
        return self._store.previous(record)

    def lease(self, lease: int) -> GrantedLease | None:
        """Returns the lease with this id, or None. Callers must not change it."""
        return self._store.lease(lease)

    @property
    def lease_count(self) -> int:
        return len(self._store.leases)

    def leases(self) -> list[GrantedLease]:
        """Returns all leases, unordered. Callers must not change them."""
        return self._store.leases.all()

    def lease_ids(self) -> list[int]:
        return self._store.leases.ids()

    # ---- commands ----------------------------------------------------------------------------------------

    def portable(self, command: bytes) -> bytes:
        """Returns what a server must log in place of a client's command, so that all members decode it alike."""
        return self._codec.portable(command)

    def jump(self, time_ms: int) -> None:
        self._store.jump(time_ms)
        if self.on_jump is not None:
            self.on_jump()

    def apply(self, command: bytes, at: Position) -> bytes:
        return self.encode_result(self.apply_batch((command,), at)[0])

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[Any]:
        """Executes commands in order. Returns a Result for each."""
        if self.access.is_enabled:
            return self.apply_as(NOBODY, commands, at)
        if self.alarms:
            return self.apply_as(None, commands, at)
        store = self._store
        decode, put = self._codec.decode_checked, store.put
        if store.is_untidy:
            store.tidy(TIDY_RECORDS + len(commands))
        results: list[Result] = []
        for data in commands:
            command = decode(data, self._ops_max)
            # Without users and alarms, only a full store needs the further checks of `_execute_checked`.
            if type(command) is Put and store.free_bytes > 0:
                results.append(put(command))
            elif type(command) is Txn and store.free_bytes > 0:
                results.append(execute_txn(store, command))
            else:
                results.append(self._execute_checked(command, None, at.slot))
                continue
            if store.free_bytes <= 0:
                self._drop_expired()
        return results

    def apply_as(self, caller: Caller | None, commands: Sequence[bytes], at: Position) -> list[Any]:
        """Like :meth:`apply_batch`, for a user. Without one, no permission is checked."""
        decode = self._codec.decode_checked
        self._store.tidy(TIDY_RECORDS + len(commands))
        return [self._execute_checked(decode(data, self._ops_max), caller, at.slot) for data in commands]

    def execute(self, command: Command, caller: Caller | None = None, slot: int = 0) -> Result:
        """Executes one command from the log. Without a caller, no permission is checked."""
        return self._execute_checked(check(command, self._ops_max) or command, caller, slot)

    def _execute_checked(self, command: Command | KvError, caller: Caller | None, slot: int) -> Result:
        """Executes a command that `check` has passed. An error in its place is returned as the result."""
        if type(command) is KvError:
            return command
        store = self._store
        needs_reserve = store.free_bytes <= 0 and needs_quota(command)
        if needs_reserve and store.rules is None:
            return t.NO_SPACE
        if caller is not None:
            error = self.refusal(caller, command, slot)
            if error is not None:
                return error
        if self.alarms and (error := self._alarm_refusal(command)) is not None:
            return error
        if needs_reserve and store.halves:  # under HALVE, a full store has no old versions
            if self._takes_space(command):
                self._force_compaction(store.halved_revision())
            needs_reserve = self.is_over_quota
        # The reserve comes after the permissions, because its answer tells whether keys exist.
        result = self._run_on_reserve(command) if needs_reserve else self._run(command, caller)
        if store.free_bytes <= 0:
            self._drop_expired()
        return result

    def _takes_space(self, command: Command) -> bool:
        """Whether a command would add a value or a lease. One that fails anyway must not cost any history."""
        store = self._store
        if isinstance(command, t.LeaseGrant):
            return store.leases.grant_error(command.id, command.ttl_s) is None
        if isinstance(command, Txn):
            return will_put(store, command)
        return isinstance(command, Put) and store.put_error(command) is None

    def _run_on_reserve(self, command: Command) -> Result:
        """Executes a write in a full store if the reserve allows it, and charges the reserve."""
        taken_bytes = bytes_from_reserve(self._store, command)
        if taken_bytes is None:
            return t.NO_SPACE
        result = self._run(command, None)
        if not isinstance(result, KvError):
            self._store.reserve_left -= taken_bytes
        return result

    def _drop_expired(self) -> None:
        """Compacts the history that is beyond the retention. Call it whenever a change leaves the store full."""
        self._force_compaction(self._store.expired_revision)

    def _force_compaction(self, revision: int) -> None:
        if revision > max(self.compacted_revision, 1):
            self._run(t.Compact(revision), None)
            self.forced_compaction = revision

    def _run(self, command: Command, caller: Caller | None) -> Result:
        """Executes a command that has passed all checks."""
        store = self._store
        match command:  # frequent ones come first
            case Txn():
                return execute_txn(store, command)
            case Put():
                return store.put(command)
            case Range():
                return store.range(command)
            case DeleteRange():
                return store.delete_range(command)
            case t.LeaseKeepAlive(lease):
                renewed = store.leases.renew(lease)
                return t.LeaseKeepAliveResult(store.revision, lease, renewed.ttl_s if renewed else 0)
            case t.LeaseGrant(ttl_s, lease):
                granted = store.grant(lease, ttl_s)
                if isinstance(granted, KvError):
                    return granted
                return t.LeaseGrantResult(store.revision, granted.id, granted.ttl_s)
            case t.LeaseRevoke(lease):
                return t.LeaseRevokeResult(store.revision) if store.revoke(lease) else t.LEASE_NOT_FOUND
            case t.Compact(revision):
                if store.compacted_revision < revision <= store.revision and not store.gaps.around(revision):
                    self._running.count(store.log)
                    if self.on_compaction is not None:
                        self.on_compaction(revision)
                elif (
                    revision <= store.compacted_revision and store.halves and is_of_compactor(store, revision)
                ):
                    return t.CompactResult(store.revision)  # the full store has done it already
                return store.compact(command)
            case t.SetQuota(quota_bytes):
                store.set_quota(quota_bytes)
                return t.SetQuotaResult(store.revision, store.state_bytes)
            case t.SetRules() if caller is not None and caller.is_server:
                store.set_rules(command)
                self._ops_max = max(self.txn_ops_max, LOCK_OPS)
                return t.SetQuotaResult(store.revision, store.state_bytes)
            case t.SetAlarm() if caller is not None and caller.is_relayed:
                alarm = {(command.member_id, command.alarm)}
                self.alarms = self.alarms | alarm if command.is_set else self.alarms - alarm
                self._hash_settings()
                return AccessResult(store.revision)
            case t.SetAlarm() | t.SetRules():
                return t.BAD_COMMAND
        return self._change_access(command, caller)

    def refusal(
        self, caller: Caller, command: Command, slot: int = 0, *, is_repeated: bool = False
    ) -> KvError | None:
        """Returns the error if the caller lacks the permission for a command, and reports the check to ``on_check``.

        ``is_repeated``: the caller was allowed this before, so only a refusal is reported.
        """
        error = refusal(self.access, self._store, caller, command) if self.access.is_enabled else None
        if self.on_check is not None and (error is not None or not is_repeated):
            self.on_check(caller, command, error, slot)
        return error

    def _alarm_refusal(self, command: Command) -> KvError | None:
        """Returns the error with which etcd refuses a command while there are alarms, or None."""
        kinds = {alarm for _, alarm in self.alarms}
        if t.Alarm.CORRUPT in kinds and isinstance(command, REFUSED_IF_CORRUPT) and not is_read_only(command):
            return t.CORRUPT
        return t.NO_SPACE if t.Alarm.NO_SPACE in kinds and needs_quota(command) else None

    def lease_refusal(self, caller: Caller, lease: int) -> KvError | None:
        """Returns an error unless the caller may read all keys of the lease."""
        return lease_refusal(self.access, self._store, caller, lease, write=False)

    def _change_access(self, command: Any, caller: Caller | None) -> AccessResult | KvError:
        """Executes an access control command, which is valid only if a server has relayed it."""
        if caller is None or not caller.is_relayed:
            return t.BAD_COMMAND
        error = self.access.change(command)
        if error is not None:
            return error
        self._hash_settings()
        if self.on_access_change is not None:
            self.on_access_change(command)
        return AccessResult(self._store.revision)

    def _hash_settings(self) -> None:
        packed = packed_access(self.access) + store_snapshot.packed_alarms(self.alarms)
        self._settings_hash = blake2b(packed, digest_size=16).digest() if packed else b""

    def encode_result(self, result: Any) -> bytes:
        return self._codec.encode_result(result)

    # ---- timers ------------------------------------------------------------------------------------------

    def take_timers(self) -> Sequence[Timer | OneShot]:
        """Returns the timers of leases that were granted or renewed since the last call."""
        return self._store.leases.take_armed()

    def is_armed(self, timer: int) -> bool:
        return timer in self._store.leases

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """Revokes the leases that were not renewed after their timeout was issued. Each with keys gets a revision."""
        if is_notice(timeouts):
            if any(version and timer not in self._known_objects for timer, version in timeouts[1:]):
                raise MachineFailed(store_snapshot.OBJECTS_MISSING)
            return
        store = self._store
        if store.must_jump:
            return  # a deletion would reuse a lost revision. The leader repeats the timeouts
        for timer, marked in timeouts:
            lease, armed = store.leases.get(timer), marked & ~ENDS_LEASE
            if lease is not None and lease.armed == armed:
                store.revoke(timer)
        if store.free_bytes <= 0:
            self._drop_expired()

    # ---- queries -----------------------------------------------------------------------------------------

    def query_refusal(self, caller: Caller, request: bytes) -> bytes | None:
        """Returns the encoded error if the caller lacks the permission for an encoded query, or None."""
        command = self._codec.decode_checked(request, self._ops_max)
        if isinstance(command, KvError):
            return None  # the query itself returns the error
        error = self.refusal(caller, command)
        return None if error is None else self._codec.encode_result(error)

    def query(self, request: bytes) -> bytes:
        """Answers an encoded Range, or a Txn of Ranges. Any other command gets an encoded KvError."""
        command = self._codec.decode(request, self._ops_max)
        result = command if isinstance(command, KvError) else self.execute_query(command)
        return self._codec.encode_result(result)

    def begin_query(self, request: bytes) -> bytes | Iterator[bytes]:
        """Like :meth:`query`, but returns a large answer in parts. Empty parts let the server do other work."""
        command = self._codec.decode_checked(request, self._ops_max)
        if isinstance(command, KvError) or not is_read_only(command):
            return self.query(request)
        result: Any = self.begin_read(command)
        if is_large(result):
            return self._codec.encode_large_result(result)
        return self._codec.encode_result(result)

    def begin_read(
        self, command: Range | Txn
    ) -> KvRangeResult | LargeRange | KvTxnResult | LargeTxn | KvError:
        """Like :meth:`read`, but returns ranges with many keys unread, to be read in batches."""
        if isinstance(command, Txn):
            return begin_txn(self._store, command)
        return self.begin_range(command)

    def begin_range(self, command: Range) -> KvRangeResult | LargeRange | KvError:
        """Like :meth:`begin_read`, for a range."""
        return self._store.large_range(command) or self._store.range(command)

    def execute_query(self, command: Command) -> KvRangeResult | KvTxnResult | KvError:
        """Answers a Range, or a Txn of Ranges, from the present state. Any other command gets a KvError."""
        error = check(command, self._ops_max)
        if error is not None:
            return error
        return self.read(command) if is_read_only(command) else t.NOT_A_QUERY

    def read(self, command: Range | Txn) -> KvRangeResult | KvTxnResult | KvError:
        """Like :meth:`execute_query`, for a read-only command that `check` has passed."""
        if isinstance(command, Range):
            return self._store.range(command)
        return execute_txn(self._store, command)

    # ---- the whole state ---------------------------------------------------------------------------------

    def snapshot(self) -> Slices:
        """Returns the state as of this call, in slices. Old versions stay in memory until it is closed."""
        running = self._running
        return self._slices(running.uncounted(self._store.log), running.checksum)

    def _slices(self, uncounted: int, checksum: int) -> Slices:
        content = store_snapshot.Restored(self._store, self.access, uncounted, checksum, self.alarms)
        return store_snapshot.slices_of(content)

    def objects_snapshot(self) -> Iterator[bytes]:
        """Returns the part of a snapshot that comes before the store, as of this call (``with_objects.py``)."""
        return iter(())

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the whole state, or nothing. Raises MachineFailed if the chunks are damaged."""
        chunks = store_snapshot.without_deleted_objects(chunks)
        restored = store_snapshot.read(SliceReader(chunks, "the key-value store"), self._store)
        restored.store.counts = self._store.counts
        self._store = store = restored.store
        self._running = RunningHash(store.log.end - restored.uncounted, restored.checksum)
        self.access, self.alarms = restored.access, restored.alarms
        self._ops_max = max(self.txn_ops_max, LOCK_OPS)
        self._hash_settings()

    def mark_for_jump(self) -> None:
        self.bump_revision(None)

    def bump_revision(self, by: int | None) -> None:
        """Prepares the state for a new cluster: see ``Restored.bumped``. Raises ConfigError."""
        self._running.count(self._store.log)
        store_snapshot.Restored(self._store, self.access).bumped(by)

    @property
    def is_untidy(self) -> bool:
        """Whether freed records are still in memory."""
        return self._store.is_untidy

    def tidy(self, records_max: int) -> bool:
        """Drops records that compactions have freed. Returns whether there were any. Changes no answer."""
        return self._store.tidy(records_max)

    def view(self) -> StoreView:
        """Returns a view, from which a hash of the store can be made: see :meth:`MultiVersionStore.view`."""
        return self._store.view()

    def digest(self) -> bytes:
        """Returns a hash of every version that is kept, 16 bytes. Costs as much as a whole snapshot."""
        digest = blake2b(digest_size=16)
        # Leaves out the running hash, because no answer depends on when it was last taken.
        for data in self._slices(0, 0):
            digest.update(data)
        return digest.digest()

    def running_digest(self) -> bytes:
        """Returns the hash of recent changes: see ``CheckedStateMachine``."""
        store = self._store
        leases = store.leases
        sums = (len(store), len(leases), leases.armings, store.state_bytes, store.quota_bytes)
        hashed = self._running.take(store.log, (store.revision, store.compacted_revision), sums)
        return hashed + self._settings_hash + store_snapshot.packed_rules(store)
