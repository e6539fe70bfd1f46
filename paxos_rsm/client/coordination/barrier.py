"""Barriers: each party has an entry in the queue of the barrier's name, and its value says whether it has passed::

    epoch/694d8f0c1a2b3c04    2 passed 1 (member)    a slow party of the last round
    epoch/694d8f0c1a2b3c31    2 (member)             waits until there are 2 parties

1. A party enters, and reads the queue in the same transaction.
2. While it sees enough waiting parties, it *opens* the barrier: one transaction writes an index into each of the oldest
   entries. It fails if one of them is gone or has passed, so a round has exactly the right number of parties.
3. It watches its own key. The first change decides: an index lets it pass, and a deletion makes it enter again.
4. To give up, it deletes its key. If the index came first, it has counted, and it passes.

The outcome is in the party's own key. So it survives the death of the opener, and rounds need no shared counter.
"""

import asyncio
import math
import re
from contextlib import suppress
from typing import cast

from paxos_rsm.client.background import Background, Wrapper, blocking, described_by
from paxos_rsm.client.coordination.follower import back_off
from paxos_rsm.client.kv.commands import checked_ttl, to_bytes
from paxos_rsm.client.kv.txn import Compare, Op
from paxos_rsm.client.methods.recipe_client import RecipeClient
from paxos_rsm.client.methods.store_methods import StoreMethods
from paxos_rsm.client.types import KeyValue, RangeResult, StrOrBytes
from paxos_rsm.errors import (
    Compacted,
    DeadlineExceeded,
    InvalidArgument,
    LeaseNotFound,
    ResourceExhausted,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.net.failures import KeyNotFound
from paxos_rsm.store.locking.admission import MEMBER
from paxos_rsm.store.locking.queue_entries import entry_key, is_queue_entry, shown
from paxos_rsm.util.arguments import checked_wait
from paxos_rsm.util.tasks import start_task

PARTIES_MAX = 1_024
PUTS_MAX = 32
"""Maximum number of puts in one nested transaction. Servers limit the operations of each level, to 128 by default."""
BRIEF_S = 1.0
"""Minimum seconds to reach a server, and maximum seconds that a party waits for the removal of its key."""


class AsyncBarrier:
    """A distributed barrier; see :meth:`AsyncClient.barrier`. Each call of :meth:`wait` is one party."""

    def __init__(self, client: StoreMethods, name: StrOrBytes, parties: int, ttl_s: int) -> None:
        self._name = to_bytes(name, "a name")
        if not self._name:
            raise InvalidArgument("a barrier has a name; this one is empty")
        if type(parties) is not int or not 1 <= parties <= PARTIES_MAX:
            raise InvalidArgument(f"parties={parties!r} is not a number within 1..{PARTIES_MAX}")
        self._client = RecipeClient(client)
        self._parties = parties
        self._ttl_s = checked_ttl(ttl_s)

    @property
    def parties(self) -> int:
        """Number of parties that pass together."""
        return self._parties

    async def wait(self, timeout_s: float | None = None) -> int:
        """Waits until all parties have arrived.

        :param timeout_s: seconds to wait for the other parties. None means no limit.
        :returns: the caller's zero-based index, in order of arrival.
        :raises DeadlineExceeded: too few parties arrived in time. This party was not counted.
        :raises Unavailable: no server answered. This party was not counted.
        :raises ResourceExhausted: the store is full. This party was not counted.
        :raises UnknownOutcome: the client lost contact with the servers, so this party may have been counted.
        :raises InvalidArgument: earlier parties are waiting for a different number of parties.
        """
        loop, pauses = asyncio.get_running_loop(), back_off()
        timeout_s = checked_wait(timeout_s)
        deadline = math.inf if timeout_s is None else loop.time() + timeout_s
        reach_by = deadline if timeout_s and timeout_s > 0 else loop.time() + self._client.timeout()
        while True:
            self._client.core.check_open()
            lease, left_s = self._client.api.lease(self._ttl_s), max(reach_by - loop.time(), BRIEF_S)
            try:
                await lease.grant(timeout_s=min(left_s, self._ttl_s))
            except (DeadlineExceeded, Unavailable, UnknownOutcome) as error:
                if loop.time() >= reach_by:
                    raise Unavailable(f"could not enter the barrier {shown(self._name)}: {error}") from None
                await asyncio.sleep(next(pauses))
                continue
            try:
                self._client.core.on_close(lease.abandon)
                index = await self._take_part(lease.id, deadline)
            finally:
                self._client.core.closers.pop(lease.abandon, None)
                removed = lease.abandon()
            if removed is not None:
                await asyncio.wait([removed], timeout=BRIEF_S)
            if index is not None:
                return index
            if loop.time() >= deadline:
                raise DeadlineExceeded(
                    f"fewer than {self._parties} parties came to {shown(self._name)} within {timeout_s:g} s"
                )
            reach_by = deadline

    async def _take_part(self, lease: int, deadline: float) -> int | None:
        """Enters the queue with ``lease``, opens the barrier if enough parties wait, and waits to pass.

        Returns the party's index. Returns None if the party was not counted, because it lost its key or gave up at
        ``deadline``, a time of the event loop.
        """
        loop, key = asyncio.get_running_loop(), entry_key(self._name, lease)
        settle_s = self._client.timeout()
        entry = [Op.put(key, b"%d" % self._parties + MEMBER, lease=lease), Op.range(prefix=self._name + b"/")]
        try:
            entered = await self._client.api.txn([], entry, timeout_s=max(deadline - loop.time(), settle_s))
        except LeaseNotFound:
            return None
        queue, refusal = cast(RangeResult, entered.responses[1]), None
        restores = self._client.core.session.cluster.replacements
        try:
            if (expected := _expected_parties(self._waiting(queue)[0].value)) != self._parties:
                raise InvalidArgument(
                    f"the parties at {shown(self._name)} wait for {expected} parties, not {self._parties}; "
                    "the number can change only while no party waits"
                )
            with suppress(TimeoutError):
                async with asyncio.timeout(max(deadline - loop.time(), settle_s)):
                    await self._open(key, queue)
        except (InvalidArgument, ResourceExhausted) as error:  # another party may still count this one
            refusal, deadline = error, -math.inf  # gives up at once
        outcome = start_task(self._outcome(key, entered.revision, restores), name="paxos_rsm party")
        outcome.add_done_callback(lambda done: done.cancelled() or done.exception())  # or asyncio warns
        try:
            await asyncio.wait([outcome], timeout=None if deadline == math.inf else deadline - loop.time())
            index = outcome.result() if outcome.done() else await self._give_up(key, outcome)
        finally:
            outcome.cancel()
        if index is None and refusal is not None:
            raise refusal
        return index

    async def _open(self, key: bytes, queue: RangeResult) -> None:
        """Lets groups of parties pass, until the party of ``key`` has passed or too few are waiting."""
        while True:
            waiting = [kv for kv in self._waiting(queue) if _expected_parties(kv.value) == self._parties]
            if len(waiting) < self._parties or all(each.key != key for each in waiting):
                return
            with suppress(KeyNotFound, UnknownOutcome):  # the next read shows what has happened
                await self._client.api.txn(*_opening_txn(waiting[: self._parties]), timeout_s=math.inf)
            queue = await self._client.api.range(prefix=self._name + b"/", timeout_s=math.inf)

    async def _outcome(self, key: bytes, revision: int, restores: int) -> int | None:
        """Waits until the party's key changes after ``revision``. Returns its index, or None if it was deleted.

        ``restores`` is the number of cluster restores that the client had seen at that revision.
        """
        cluster = self._client.core.session.cluster
        while True:
            if restores == cluster.replacements:
                watch = self._client.api.watch(key, start_revision=revision + 1, timeout_s=math.inf)
                with suppress(Compacted):
                    async with watch:
                        return _index((await anext(watch)).value)
            queue = await self._client.api.range(prefix=self._name + b"/", timeout_s=math.inf)
            own = [each for each in queue if each.key == key]
            if not own and restores != cluster.replacements:
                return None  # the cluster was restored from a backup without this key
            if not own:
                raise UnknownOutcome(
                    f"this party's place at {shown(self._name)} has ended while it had no contact, and the history is "
                    "compacted: it may or may not have counted"
                )
            if not _expected_parties(own[0].value):
                return _index(own[0].value)
            revision, restores = queue.revision, cluster.replacements
            await self._open(key, queue)  # a restore may have undone an opening

    async def _give_up(self, key: bytes, outcome: "asyncio.Future[int | None]") -> int | None:
        """Deletes the party's key. Returns its index if it passed before the deletion, and otherwise None."""
        self._client.core.clean_up.keep(self._client.api.txn([], [Op.delete(key)]))
        await asyncio.wait([outcome], timeout=self._client.timeout())
        if not outcome.done():
            raise UnknownOutcome(
                f"no server answered when this party gave up at {shown(self._name)}: it may or may not have counted"
            )
        return outcome.result()

    def _waiting(self, queue: RangeResult) -> list[KeyValue]:
        """Returns the entries that have not passed, oldest first."""
        entries = [kv for kv in queue if is_queue_entry(self._name, kv.key, kv.lease)]
        waiting = [kv for kv in entries if _expected_parties(kv.value)]
        return sorted(waiting, key=lambda kv: kv.create_revision)


def _opening_txn(entries: list[KeyValue]) -> tuple[list[Compare], list[Op]]:
    """Returns the conditions and operations that mark ``entries``, the oldest waiting parties, as passed.

    The transaction must fail if any entry is gone or has already passed:

    - A put with ``ignore_lease`` fails the whole transaction if its key is gone.
    - Every opening takes the oldest entries. If another opening took any of these entries, the first one has passed or
      is gone, too. So it is enough to check that the first entry is unchanged.
    """
    passed = b"%d passed %%d" % len(entries) + MEMBER
    puts = [Op.put(kv.key, passed % index, ignore_lease=True) for index, kv in enumerate(entries)]
    nested = [Op.txn([], puts[start : start + PUTS_MAX]) for start in range(0, len(puts), PUTS_MAX)]
    return [Compare.mod_revision(entries[0].key, "==", entries[0].mod_revision)], nested


def _expected_parties(value: bytes) -> int:
    """Returns the number of parties for which an entry with this value waits; 0 if it does not wait."""
    number = value.removesuffix(MEMBER)
    return int(number) if value.endswith(MEMBER) and re.fullmatch(rb"\d{1,4}", number) else 0


def _index(value: bytes) -> int | None:
    """Returns the index in the value of a party that has passed, or None."""
    passed = re.match(rb"\d+ passed (\d+)", value)
    return None if passed is None else int(passed[1])


class Barrier(Wrapper[AsyncBarrier]):
    """A distributed barrier for threads; see :meth:`Client.barrier`. Each call of :meth:`wait` is one party."""

    def __init__(self, background: Background, barrier: AsyncBarrier) -> None:
        super().__init__(background, barrier)

    wait = blocking(AsyncBarrier.wait)

    @property
    @described_by(AsyncBarrier.parties)
    def parties(self) -> int:
        return self._async.parties
