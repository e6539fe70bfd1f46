"""Finds deletions in the history of the store, and writes the old values again. `undelete.py` has the command.

Each key is written only if it has not changed since the plan was made. A condition cannot tell a missing key from one
that a client has written and deleted meanwhile. So a watch follows the deletions, and such a key is deleted again.

The store itself records the progress: a repeated run finds the keys that are back, and leaves them alone.
"""

import asyncio
import contextlib
import enum
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import field
from typing import TYPE_CHECKING, TypeVar

from paxos_rsm.cli.data.kv_requests import execute
from paxos_rsm.errors import ClientError, Compacted, InvalidArgument, LeaseNotFound, RequestTooLarge
from paxos_rsm.net.failures import TooManyOperations
from paxos_rsm.store.locking.schedule_records import would_repeat_run
from paxos_rsm.util.structs import mutable, record

if TYPE_CHECKING:
    from paxos_rsm.client import AsyncClient, AsyncWatch, KeyValue
    from paxos_rsm.v1 import kv_pb2

T = TypeVar("T")

BATCH_KEYS_MAX = 128
"""Maximum number of keys in a transaction. Servers with a lower --max-txn-ops get smaller ones."""
BATCH_BYTES = 256 * 1024
"""Intended size of a transaction. A larger key gets a separate one."""
SILENCE_S = 60.0
"""Maximum seconds without an answer from the watch, which may have to search a long history."""


class KeyOutcome(enum.Enum):
    """The result of ``undelete`` for one key."""

    RESTORE = enum.auto()
    RESTORED = enum.auto()
    UNCHANGED = enum.auto()
    WRITTEN_SINCE = enum.auto()
    RUN_RECORD = enum.auto()
    DELETED_SINCE = enum.auto()
    LEASED = enum.auto()
    LEASE_ENDED = enum.auto()
    TOO_LARGE = enum.auto()


@mutable
class OldKey:
    """A key that existed at the revision, with the value to bring back."""

    kv: "KeyValue"
    outcome: KeyOutcome = KeyOutcome.RESTORE
    present_revision: int = 0
    """Its ``mod_revision`` when the plan was made; 0 if it was missing."""


@record
class Deletion:
    """A revision that deleted keys."""

    revision: int
    missing: list[bytes] = field(default_factory=list)
    """Those of its keys that have not been written since."""


def _batches(items: Iterable[T], size_bytes: Callable[[T], int]) -> Iterator[list[T]]:
    batch: list[T] = []
    batch_bytes = 0
    for item in items:
        if batch and (len(batch) == BATCH_KEYS_MAX or batch_bytes + size_bytes(item) > BATCH_BYTES):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(item)
        batch_bytes += size_bytes(item)
    if batch:
        yield batch


class Undeletion:
    """The deletions under a prefix after the revision ``oldest``, and the means to undo them."""

    def __init__(self, client: "AsyncClient", prefix: bytes, oldest: int, watch: "AsyncWatch") -> None:
        self._client = client
        self._prefix = prefix
        self._watch = watch
        self._deleted_at: dict[bytes, list[int]] = defaultdict(list)
        self.oldest = oldest
        self.revision = oldest
        """The revision up to which the deletions are known."""

    @classmethod
    @contextlib.asynccontextmanager
    async def between(
        cls, client: "AsyncClient", prefix: bytes, oldest: int, newest: int
    ) -> "AsyncIterator[Undeletion]":
        """Reads the deletions after ``oldest``, or after the last compaction, up to at least ``newest``."""
        while True:
            watch = client.watch(prefix=prefix, start_revision=oldest + 1, leave_out="put", progress=True)
            try:
                undeletion = cls(client, prefix, oldest, watch)
                try:
                    await undeletion._catch_up(newest)
                except Compacted as error:
                    if error.compact_revision <= oldest:
                        raise
                    oldest = error.compact_revision
                    continue
                yield undeletion
                return
            finally:
                await watch.close()

    async def _catch_up(self, revision: int) -> None:
        while self.revision < revision:
            await self._watch.request_progress()
            for event in await self._watch.next_batch(timeout_s=SILENCE_S):
                if event.kind == "delete":
                    self._deleted_at[event.key].append(event.revision)
            self.revision = self._watch.resume_revision - 1

    async def deletions(self, *, with_leases: bool) -> list[Deletion]:
        """Returns the last deletions of all keys, oldest first. A leased key needs ``with_leases`` and a live lease."""
        scan = self._client.scan(prefix=self._prefix, revision=self.revision, keys_only=True)
        present = {kv.key async for kv in scan}
        last = [(key, at[-1]) for key, at in self._deleted_at.items() if at[-1] <= self.revision]
        found: dict[int, Deletion] = {}
        leases = _Leases(self._client)
        async for kv, at in self._versions_before(last):
            if not kv.lease or (with_leases and await leases.is_alive(kv.lease)):
                deletion = found.setdefault(at, Deletion(at))
                if kv.key not in present:
                    deletion.missing.append(kv.key)
        return [found[at] for at in sorted(found)]

    async def _versions_before(
        self, deletions: Iterable[tuple[bytes, int]]
    ) -> "AsyncIterator[tuple[kv_pb2.KeyValue, int]]":
        """Yields each key as it was just before its deletion, without the value, and the revision of the deletion."""
        for batch in _batches(deletions, lambda each: len(each[0])):
            reads = [
                {"request_range": {"key": key, "revision": at - 1, "keys_only": True}} for key, at in batch
            ]
            try:
                answer = await execute(self._client, "txn", {"success": reads})
            except InvalidArgument as error:
                if len(batch) == 1 or not isinstance(error, TooManyOperations):
                    raise
                for half in _halves(batch):
                    async for found in self._versions_before(half):
                        yield found
                continue
            for (_, at), read in zip(batch, answer.responses, strict=True):
                for kv in read.response_range.kvs:
                    yield kv, at

    async def plan(
        self, revision: int, until: int | None, *, overwritten: bool, with_leases: bool
    ) -> list[OldKey]:
        """Returns the keys at ``revision``. Each has the outcome that :meth:`restore` would give it.

        Changes after ``until`` are kept. Without ``until``, changes after a key's first deletion are kept.
        A key that was written before its deletion gets that last value, unless ``overwritten`` undoes the write.
        The result has all values, so a compaction cannot interrupt :meth:`restore`.
        """
        keys = {kv.key: OldKey(kv) async for kv in self._client.scan(prefix=self._prefix, revision=revision)}
        if not overwritten:
            await self._use_last_values(keys, revision, until)
        async for kv in self._client.scan(prefix=self._prefix, revision=self.revision):
            if old := keys.get(kv.key):
                old.present_revision = kv.mod_revision
                if kv.value == old.kv.value:
                    old.outcome = KeyOutcome.UNCHANGED
                elif not overwritten or kv.mod_revision > (until or 0) or kv.lease not in (0, old.kv.lease):
                    old.outcome = KeyOutcome.WRITTEN_SINCE
                elif would_repeat_run(kv.key, kv.value, old.kv.value):
                    old.outcome = KeyOutcome.RUN_RECORD
        leases = _Leases(self._client)
        for key, old in keys.items():
            if old.outcome is not KeyOutcome.RESTORE:
                continue
            deleted_at = [at for at in self._deleted_at.get(key, ()) if at > revision]
            if deleted_at and deleted_at[-1] > (until or deleted_at[0]):
                old.outcome = KeyOutcome.DELETED_SINCE
            elif old.kv.lease and not with_leases:
                old.outcome = KeyOutcome.LEASED
            elif old.kv.lease and not await leases.is_alive(old.kv.lease):
                old.outcome = KeyOutcome.LEASE_ENDED
        return list(keys.values())

    async def _use_last_values(self, keys: dict[bytes, OldKey], revision: int, until: int | None) -> None:
        """Replaces the value of each key that was rewritten after ``revision`` by its last one before the deletion."""
        undone = []
        for key in keys:
            deleted_at = [at for at in self._deleted_at.get(key, ()) if revision < at <= (until or at)]
            # Takes the last deletion up to `until`, or the first one without `until`.
            if deleted_at and (at := deleted_at[-1 if until else 0]) > revision + 1:
                undone.append((key, at))
        async for last, at in self._versions_before(undone):
            old = keys[last.key]
            if last.mod_revision != old.kv.mod_revision:
                (old.kv,) = (await self._client.range(last.key, revision=at - 1)).kvs

    async def restore(
        self, keys: Iterable[OldKey], advance: Callable[[int], None] = lambda count: None
    ) -> None:
        """Writes the keys that the plan wants to restore, and updates their outcomes.

        Calls ``advance`` with the number of keys in each finished batch.
        """
        planned_at = self.revision

        def is_deleted(old: OldKey, before: int) -> bool:
            return any(planned_at < at < before for at in self._deleted_at.get(old.kv.key, ()))

        wanted = (old for old in keys if old.outcome is KeyOutcome.RESTORE)
        for batch in _batches(wanted, lambda old: 2 * len(old.kv.key) + len(old.kv.value)):
            for old in batch:
                if is_deleted(old, self.revision + 1):
                    old.outcome = KeyOutcome.DELETED_SINCE
            remaining = [old for old in batch if old.outcome is KeyOutcome.RESTORE]
            async for written, revision in self._put(remaining):
                await self._catch_up(revision)
                for old in written:
                    if is_deleted(old, revision):
                        await self._delete_again(old, revision)
            advance(len(batch))

    async def _put(self, batch: list[OldKey]) -> AsyncIterator[tuple[list[OldKey], int]]:
        """Writes the keys that are unchanged since the plan. Yields the written keys and revision of each transaction.

        The transaction is flat, because nested ones cost every server about twice as much. After a conflict, it is
        repeated without the changed keys. If one key makes the server refuse it, each half of the batch is retried.
        """
        from paxos_rsm.client import Compare, Op

        if not batch:
            return
        unchanged = [Compare.mod_revision(old.kv.key, "==", old.present_revision) for old in batch]
        puts = [Op.put(old.kv.key, old.kv.value, lease=old.kv.lease) for old in batch]
        try:
            result = await self._client.txn(unchanged, puts)
        except ClientError as error:
            outcome = _outcome_of(error)
            if outcome is not None and len(batch) == 1:
                batch[0].outcome = outcome
                return
            if len(batch) == 1 or (outcome is None and not isinstance(error, TooManyOperations)):
                raise
            for half in _halves(batch):
                async for done in self._put(half):
                    yield done
            return
        if not result:
            async for done in self._put(await self._without_changed(batch)):
                yield done
            return
        for old in batch:
            old.outcome = KeyOutcome.RESTORED
        yield batch, result.revision

    async def _without_changed(self, batch: list[OldKey]) -> list[OldKey]:
        """Marks the keys that have changed since the plan was made, and returns the others."""
        pages = await asyncio.gather(*(self._client.range(old.kv.key, keys_only=True) for old in batch))
        for old, page in zip(batch, pages, strict=True):
            revision = page[0].mod_revision if page else 0
            if revision != old.present_revision:
                old.outcome = KeyOutcome.WRITTEN_SINCE
        return [old for old in batch if old.outcome is KeyOutcome.RESTORE]

    async def _delete_again(self, old: OldKey, revision: int) -> None:
        """Undoes our write at ``revision``, because a client deleted the key after the plan was made."""
        from paxos_rsm.client import Compare, Op

        await self._client.txn([Compare.mod_revision(old.kv.key, "==", revision)], [Op.delete(old.kv.key)])
        old.outcome = KeyOutcome.DELETED_SINCE


def _halves(batch: list[T]) -> tuple[list[T], list[T]]:
    return batch[: len(batch) // 2], batch[len(batch) // 2 :]


def _outcome_of(error: ClientError) -> KeyOutcome | None:
    """Returns the outcome of a key whose transaction was refused, or None if other keys would fail, too."""
    if isinstance(error, LeaseNotFound):
        return KeyOutcome.LEASE_ENDED
    return KeyOutcome.TOO_LARGE if isinstance(error, RequestTooLarge) else None


class _Leases:
    """Caches whether each lease exists."""

    def __init__(self, client: "AsyncClient") -> None:
        self._client = client
        self._alive: dict[int, bool] = {}

    async def is_alive(self, lease: int) -> bool:
        if lease not in self._alive:
            self._alive[lease] = bool(await self._client.time_to_live(lease))
        return self._alive[lease]
