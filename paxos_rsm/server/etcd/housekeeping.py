"""Regular work for the key-value store: its rules, automatic compaction, and freeing memory.

The leader proposes ``SetRules`` if the rules in the state differ from its settings, and ``Compact`` when automatic
compaction is due. Two leaders in turn may propose them without harm. Every server frees memory that compactions and
large deletions have left, in small steps, and then returns it to the system.

A leader without ``--quota-backend-bytes`` keeps the quota in the state, even if that is "no limit". Only a new cluster
gets a default (``default_quota.py``).

A cluster that is founded empty and without a retention halves its history when it is full (``HALVE_ON_WRITE``).
"""

import asyncio
import logging
from typing import Any, TypeAlias

from paxos_rsm.calls.callers.identity import SERVER
from paxos_rsm.calls.sessions.own_sessions import OwnSessions
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.server.etcd.autocompaction import AutoCompaction, CompactionMode, parse_retention
from paxos_rsm.server.etcd.default_quota import default_quota_bytes
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import (
    HALVE_ON_WRITE,
    Compact,
    KvError,
    SetRules,
)
from paxos_rsm.store.machine.validation import TXN_OPS_MAX
from paxos_rsm.util.os.heap import return_free_memory
from paxos_rsm.util.tasks import start_task

log = logging.getLogger(__name__)

CHECK_S = 1.0
UNSET_CHECK_S = 0.05
"""Seconds between checks while the rules are not set, as in a new cluster. Data written until then is accepted."""

RESERVE_PERCENT = 1
RESERVE_BYTES_MIN = 64 * 1024
"""Size of the reserve above the quota: a share of the quota, but at least these bytes."""

NO_RULES = SetRules(quota_bytes=0, reserve_bytes=0, txn_ops_max=TXN_OPS_MAX)
"""What a new store does before the log has set anything."""
OwnCommand: TypeAlias = SetRules | Compact

TIDY_RECORDS = 1000
"""Records in one step, which takes about a millisecond."""
TIDY_S = 0.005
RETURN_SHARE = 8
RETURN_BYTES_MIN = 16 * 2**20
"""Memory returns to the system when the store and the log have shrunk by 1/RETURN_SHARE, and at least these bytes."""


class Housekeeping:
    def __init__(
        self,
        replica: ReplicaHandle,
        machine: KeyValueMachine,
        own: OwnSessions,
        tuning: Tuning,
        *,
        joins: bool,
        is_restored: bool,
        returns_memory: bool,
    ) -> None:
        self._replica = replica
        self._machine = machine
        self._own = own
        self._quota_bytes = tuning.quota_bytes if tuning.quota_backend_bytes else None
        """The quota that this server proposes. None: it keeps the one in the state."""
        self._is_founder = not joins and replica.status().configuration is None
        """Whether this process founds the cluster, which has not had a quota yet."""
        self._default_bytes = 0
        """The quota for a new cluster, once the members have reported their memory."""
        self._txn_ops_max = tuning.max_txn_ops
        self._request_bytes_max = tuning.request_bytes_max
        mode = CompactionMode(tuning.auto_compaction_mode)
        retention = parse_retention(mode, tuning.auto_compaction_retention or "0")
        self.compaction = AutoCompaction(mode, retention) if retention else None
        self._has_retention_setting = bool(tuning.auto_compaction_retention)
        self._is_restored = is_restored
        self._returns_memory = returns_memory
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._tidying: asyncio.TimerHandle | None = None
        self._pending: asyncio.Future[Any] | None = None
        self._installing = False
        self._was_full = False
        self._forced_compaction = machine.forced_compaction
        """The revision of the latest compaction by a full store that this server has logged."""
        self._expired_revision = 0
        """The latest revision that is known to be older than a periodic retention."""
        self._usual_log_bytes = 2 * tuning.snapshot_log_bytes
        self._state_bytes = self._peak_bytes = 0
        """Size of the store at the last check, and its peak together with the log since memory was last returned."""
        self._returning: asyncio.Task[None] | None = None
        replica.watch_install(self._on_install)

    def start(self) -> None:
        if self._quota_bytes and self._quota_bytes < self._request_bytes_max:
            log.warning(
                "the quota of the store is only %d bytes, which is less than a single request may have. Write a size "
                "with its unit: --quota-backend-bytes 8GiB",
                self._quota_bytes,
            )
        self._timer = self._loop.call_later(UNSET_CHECK_S, self._check)

    def stop(self) -> None:
        """Stops the checks. A command in progress may still be executed."""
        for work in (self._timer, self._tidying, self._returning):
            if work is not None:
                work.cancel()

    def _on_install(self, begins: bool) -> None:
        self._installing = begins
        if not begins:
            self._peak_bytes += self._machine.state_bytes  # both states were in memory

    def _check(self) -> None:
        """Runs periodically. Frees memory and logs changes of the store. The leader also proposes what is due."""
        machine = self._machine
        if machine.quota_bytes:  # the cluster is set up, so it needs no default any more
            self._is_founder, self._default_bytes = False, 0
        wanted = self._wanted_quota_bytes(), self._txn_ops_max
        is_setup_due = self._needs_default() or (machine.quota_bytes, machine.txn_ops_max) != wanted
        self._timer = self._loop.call_later(UNSET_CHECK_S if is_setup_due else CHECK_S, self._check)
        status = self._replica.status()
        if self._installing:
            return
        self._tidy()
        self._track_memory(status.bytes_since_snapshot)
        self._log_changes()
        now_ms = int(self._loop.time() * 1000)
        if self.compaction is not None:
            self._expired_revision = self.compaction.note(now_ms, machine.revision)
        # An old cluster looks new until its log is applied.
        if status.role == "leader" and self._replica.has_caught_up:
            self._propose_what_is_due(now_ms)

    def _log_changes(self) -> None:
        """Logs when the store has become full, has room again, or has compacted itself."""
        machine = self._machine
        # Counting continues where it last ended. Doing so at every check keeps it short for overviews, too.
        old_bytes = machine.old_bytes()
        if machine.is_over_quota != self._was_full:
            self._log_quota_state(old_bytes)
        if machine.forced_compaction != self._forced_compaction:
            self._forced_compaction = machine.forced_compaction
            log.info(
                "compacted old history, because the store reached its quota",
                extra={"revision": machine.forced_compaction, "state_bytes": machine.state_bytes},
            )

    def _propose_what_is_due(self, now_ms: int) -> None:
        if self._pending is None or self._pending.done():
            if self._needs_default() and self._replica.peers.all_are_up():
                self._pending = start_task(self._choose_default(), loop=self._loop)
            elif (command := self._due_command(now_ms)) is not None:
                self._propose(command)

    def _wanted_quota_bytes(self) -> int:
        if self._quota_bytes is not None:
            return self._quota_bytes
        return self._machine.quota_bytes or self._default_bytes

    def _is_new(self) -> bool:
        is_young = self._is_founder or self._machine.revision == 1  # the founders may have restarted
        return is_young and not self._machine.quota_bytes

    def _needs_default(self) -> bool:
        return self._is_new() and self._quota_bytes is None and not self._wanted_quota_bytes()

    async def _choose_default(self) -> None:
        self._default_bytes = await default_quota_bytes(self._replica.peers, self._machine.state_bytes)

    def _track_memory(self, log_bytes: int) -> None:
        """Reports a shrunken state to the replica, and returns memory to the system after a large drop."""
        before, self._state_bytes = self._state_bytes, self._machine.state_bytes
        if self._state_bytes < before:
            self._replica.admin.state_shrank(before - self._state_bytes)
        held = self._state_bytes + max(log_bytes, self._usual_log_bytes)  # a short log soon grows again
        self._peak_bytes = max(self._peak_bytes, held)
        has_shrunk = self._peak_bytes - held >= max(self._peak_bytes // RETURN_SHARE, RETURN_BYTES_MIN)
        is_returning = self._returning is not None and not self._returning.done()
        if self._returns_memory and has_shrunk and not self._machine.is_untidy and not is_returning:
            self._peak_bytes = held
            self._returning = start_task(return_free_memory(), loop=self._loop)

    def _log_quota_state(self, old_bytes: int) -> None:
        machine = self._machine
        self._was_full = machine.is_over_quota
        sizes = {
            "state_bytes": machine.state_bytes,
            "old_bytes": old_bytes,
            "quota_bytes": machine.quota_bytes,
        }
        if self._was_full:
            log.warning(
                "the store has reached its quota, so puts are refused (NOSPACE): delete keys and compact, or restart "
                "the servers with a larger --quota-backend-bytes. `paxos-rsm doctor` says what helps",
                extra=sizes,
            )
        else:
            log.info("the store is below its quota again", extra=sizes)

    def _rules(self) -> SetRules:
        """Returns the rules that follow from this server's settings."""
        quota_bytes = self._wanted_quota_bytes()
        if not quota_bytes:
            return NO_RULES._replace(txn_ops_max=self._txn_ops_max, kept_revisions=self._halving())
        return SetRules(
            quota_bytes,
            max(quota_bytes * RESERVE_PERCENT // 100, RESERVE_BYTES_MIN),
            self._txn_ops_max,
            self._halving() if self.compaction is None else self.compaction.kept_revisions,
            self._expired_revision,
        )

    def _halving(self) -> int:
        """Returns HALVE_ON_WRITE, or 0 for a store that does not halve its history."""
        machine = self._machine
        begins = self._is_new() and not self._is_restored and self._wanted_quota_bytes() > 0
        if self._has_retention_setting or not (begins or machine.halves_history):
            return 0
        return HALVE_ON_WRITE

    def _due_command(self, now_ms: int) -> OwnCommand | None:
        """Returns the most urgent command: changed settings, a compaction, or a revision that has expired."""
        machine, rules = self._machine, self._rules()
        present = (machine.rules or NO_RULES)._replace(quota_bytes=machine.quota_bytes)
        if not _same_settings(present, rules):
            return rules
        if self.compaction is not None:
            revision = self.compaction.observe(
                now_ms, machine.revision, machine.compacted_revision, machine.revision_before
            )
            if revision is not None:
                return Compact(revision)
        expired_revision = max(present.expired_revision, rules.expired_revision)
        frees_versions = expired_revision > max(machine.compacted_revision, 1)
        return rules if frees_versions and present != rules else None

    def _propose(self, command: OwnCommand) -> None:
        """Submits a command to the log, and logs its outcome later. If submitting fails, a later check tries again."""
        needs_caller = isinstance(command, SetRules) or self._machine.access.is_enabled
        before = self._machine.rules
        caller = SERVER if needs_caller else None
        try:
            pending = self._pending = self._own.submit(encode_command(command), caller)
        except PaxosRsmError as error:
            log.debug("put off: %s", error)
            return
        pending.add_done_callback(lambda done: self._log_outcome(command, before, done))

    def _log_outcome(
        self, command: OwnCommand, before: SetRules | None, future: "asyncio.Future[Any]"
    ) -> None:
        """Logs the outcome of a proposed command. ``before`` has the rules at the time of the proposal."""
        error = None if future.cancelled() else future.exception()
        if future.cancelled() or error is not None:
            log.info("the outcome of %s is unknown: %s", command, error or "this server stops")
        elif isinstance(result := future.result(), KvError):
            log.info("%s failed: %s", command, result.message)
        elif isinstance(command, Compact):
            log.info("compacted by itself", extra={"revision": command.revision})
        elif before is None or not _same_settings(before, command):
            limits = {"bytes": command.quota_bytes, "max_txn_ops": command.txn_ops_max}
            log.info("set the quota", extra={**limits, "state_bytes": result.state_bytes})

    def _tidy(self) -> None:
        """Frees a slice of compacted records, and schedules the next slice if any are left."""
        if self._tidying is not None:
            self._tidying.cancel()
            self._tidying = None
        if not self._installing and self._machine.tidy(TIDY_RECORDS):
            self._tidying = self._loop.call_later(TIDY_S, self._tidy)


def _same_settings(one: SetRules, other: SetRules) -> bool:
    """Whether two rules differ at most in the expired revision, which moves on with time."""
    return one._replace(expired_revision=0) == other._replace(expired_revision=0)
