"""Reads the queue of a lock or an election: waits in it, finds its leader, and follows the leaders.

Each step reads a few keys, however long the queue is. It lists all entries only if it finds a foreign key.
"""

import asyncio
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from typing import Protocol

from paxos_rsm.errors import LeaseLost
from paxos_rsm.store.locking.admission import FIRST, Admission
from paxos_rsm.store.locking.queue_entries import (
    QueueEntry,
    by_age,
    in_order,
    is_queue_entry,
    keys_below,
    query,
    refuse_members,
    shown,
)
from paxos_rsm.util.tasks import as_future
from paxos_rsm.v1 import kv_pb2 as pb


class QueueStore(Protocol):
    """What a queue needs from the store. A watch may end at any time; the queue then reads again."""

    async def read(self, txn: pb.TxnRequest) -> pb.TxnResponse:
        """Executes queries on a state that includes every write whose result the caller has received."""

    async def candidates(self, name: bytes) -> tuple[Iterable[pb.KeyValue], int]:
        """Returns all entries of ``name``, possibly with other keys, and the revision of the read."""

    async def until_deleted(self, key: bytes, after: int, own_key: bytes) -> None:
        """Waits until ``key`` is deleted after a revision.

        If the contender does not otherwise learn that its lease has ended, the store watches ``own_key``, too.
        """

    def changes(self, key: bytes, end: bytes, after: int) -> AsyncGenerator[pb.KeyValue, None]:
        """Yields the keys of a range as they change after a revision. A deleted key has no create revision."""


class LockQueue:
    """The queue of one name. It keeps no state, so any number of them may read the same queue."""

    def __init__(self, store: QueueStore, name: bytes, admission: Admission = FIRST, after: int = 0) -> None:
        """Reads leave out the entries that were created up to the revision ``after``."""
        self._store = store
        self._name = name
        self._admission = admission
        self._first = after and after + 1
        """Minimum create revision of the entries that are read; 0 for all."""

    async def wait(self, entry: QueueEntry) -> None:
        """Waits until ``entry`` is admitted. Raises LeaseLost if its key is gone."""
        while await self.until_blocker_left(entry):
            pass

    async def until_blocker_left(self, entry: QueueEntry) -> bool:
        """Waits until one of the nearest entries that block ``entry`` has left. Returns False if there are none."""
        blockers, revision = await self._nearest_blockers(entry)
        waits = [self._store.until_deleted(each.key, revision, entry.key) for each in blockers]
        if len(waits) == 1:
            await waits[0]
        elif waits:
            await _first_of([as_future(each) for each in waits])
        return bool(waits)

    async def is_first(self, entry: QueueEntry) -> bool:
        """Whether ``entry`` is admitted. It then stays so. Raises LeaseLost if its key is gone."""
        blockers, _ = await self._nearest_blockers(entry)
        return not blockers

    def blockers(self, ahead: list[pb.KeyValue]) -> list[pb.KeyValue]:
        """Applies the rule to the entries ahead of a contender. Raises InvalidArgument if a group's member is there."""
        refuse_members(self._name, ahead)
        return self._admission.blockers(ahead)

    async def front(self, count: int = 0) -> tuple[list[pb.KeyValue], int]:
        """Returns the oldest entries in order, and the revision. They include all that the rule admits."""
        oldest = by_age(self._name, max(count, self._admission.page), min_create_revision=self._first)
        response = await self._store.read(pb.TxnRequest(success=[oldest]))
        found = response.responses[0].response_range
        entries = in_order(self._name, found.kvs)
        if found.more and not self._admission.blockers(entries):
            return await self._all_entries()
        return entries, response.header.revision

    async def confirm(self, entry: QueueEntry) -> int:
        """Returns a revision at which ``entry`` still exists. Raises LeaseLost if its key is gone."""
        response = await self._store.read(pb.TxnRequest(success=[query(entry.key, keys_only=True)]))
        _check_exists(entry, response.responses[0])
        return response.header.revision

    async def leader(self) -> tuple[pb.KeyValue | None, int]:
        """Returns the first entry, if there is one, and the revision of the read."""
        entries, revision = await self.front()
        return entries[0] if entries else None, revision

    async def leaders(self) -> AsyncGenerator[tuple[pb.KeyValue, int], None]:
        """Yields the present leader, each later one, and each value that they proclaim, with the revision.

        It may skip a leader that leads for a short time only. It watches only the key of the leader, so waiting
        candidates cost it nothing.
        """
        while True:
            leader, revision = await self.leader()
            if leader is None:
                await self._until_entered(revision)
                continue
            yield leader, revision
            async with aclosing(self._store.changes(leader.key, b"", revision)) as changes:
                async for changed in changes:
                    if changed.create_revision != leader.create_revision:
                        break
                    yield changed, changed.mod_revision

    async def _until_entered(self, after: int) -> None:
        """Waits until a contender enters the queue after the revision ``after``, or the watch ends."""
        async with aclosing(self._store.changes(*keys_below(self._name), after)) as changes:
            async for changed in changes:
                if is_queue_entry(self._name, changed.key, changed.lease):
                    return

    async def _nearest_blockers(self, entry: QueueEntry) -> tuple[list[pb.KeyValue], int]:
        """Returns the nearest entries that block ``entry``, and the revision. Raises LeaseLost if its key is gone.

        Watching only these means that a release wakes at most ``limit`` waiters, or the next readers.
        """
        ages = {"min_create_revision": self._first, "max_create_revision": entry.revision - 1}
        nearest = by_age(self._name, self._admission.page, newest_first=True, **ages)
        response = await self._store.read(pb.TxnRequest(success=[query(entry.key), nearest]))
        _check_exists(entry, response.responses[0])
        found = response.responses[1].response_range
        if (blockers := self.blockers(in_order(self._name, found.kvs)[::-1])) or not found.more:
            return blockers, response.header.revision
        entries, revision = await self._all_entries()  # the page had no blocker, so read the whole queue
        ahead = [each for each in entries[::-1] if each.create_revision < entry.revision]
        return self.blockers(ahead), revision

    async def _all_entries(self) -> tuple[list[pb.KeyValue], int]:
        candidates, revision = await self._store.candidates(self._name)
        return in_order(self._name, candidates), revision


async def _first_of(watches: "list[asyncio.Future[None]]") -> None:
    """Waits until one of the watches ends, and cancels the others."""
    try:
        done, _ = await asyncio.wait(watches, return_when=asyncio.FIRST_COMPLETED)
        await done.pop()
    finally:
        for watch in watches:
            if not watch.cancel() and not watch.cancelled():
                watch.exception()  # asyncio warns if nothing reads it


def gone(key: bytes) -> LeaseLost:
    return LeaseLost(f"the key {shown(key)} is gone: its lease has ended, or it was deleted")


def _check_exists(entry: QueueEntry, response: pb.ResponseOp) -> None:
    """Raises LeaseLost unless the response shows the entry's key with its revision and its lease."""
    found = response.response_range.kvs
    if not found or found[0].create_revision != entry.revision:
        raise gone(entry.key)
    if found[0].lease != entry.lease:
        raise LeaseLost(f"the key {shown(entry.key)} was overwritten, and no longer belongs to its lease")
