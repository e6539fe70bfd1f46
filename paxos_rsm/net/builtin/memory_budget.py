"""Limits the memory that clients make a server hold. Peers are not counted.

- A *pool* counts one kind of bytes against a limit. There are three: requests, responses and events.
- An *allocation* is one entry of a pool: the bytes of one message or of one queue, with their client.
- A large message needs a *reservation*. Allocations that wait for one form the pool's wait queue.
- A pool is *under pressure* if its unreserved allocations take half of the limit, and *exhausted* if they take all.

A call that holds a request waits for its response's memory in another pool, and a response needs only a client that
reads. So calls cannot deadlock.

All pools follow the same rules:

1. A large message reserves memory before it is read or built (:meth:`Allocation.ask`), and waits if none is free.
   Clients take turns, by bytes. A single message always fits, and leaves some memory for others. If too many wait, the
   last one is refused.
2. Small messages never wait, but are counted (:meth:`Allocation.count`). Under pressure, a client gets no more
   responses until it has read the earlier ones. If the pool is exhausted, the calls of such clients end.
3. While a message waits or the pool is under pressure, a periodic check ends the calls of clients that send or read
   too slowly. They keep their calls if they hold so little that ending them would not help.
4. A request that waits for a working method is *protected*, because its client is not the reason for the wait. The
   protection ends after ``METHOD_CHECKS``, or endless methods would keep all other large requests out.
"""

import asyncio
from bisect import bisect_left, insort
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from typing import NamedTuple

from paxos_rsm.net.builtin.limits import KIB, SMALL_BYTES

ALLOCATION_BYTES = 2 * KIB
"""Bytes that an allocation counts in addition to its data, for the objects of its call."""
BACKLOG_FREE_BYTES = 8 * KIB
"""Maximum bytes in a stream's queue that are not counted, so that usual calls do not touch the budget."""
CHECK_S = 0.1
"""Seconds between checks for slow clients. Time is counted in checks, so a busy server does not blame its clients."""
ARRIVAL_CHECKS = 2
"""Checks after which a message that waits for its client no longer keeps others from starting."""
SLOW_CHECKS = 10
"""Checks over which the speed of a client is measured."""
METHOD_CHECKS = 100
"""Checks for which a request is protected. Checks run only while memory is short."""
SLOW_SHARE = 30
"""A client is slow if it transfers less than 1/SLOW_SHARE of its bytes within ``SLOW_CHECKS``."""
SPARED_SHARE = 4
"""Slow clients together may keep 1/SPARED_SHARE of a pool, as long as the wait queue advances."""
OTHERS_SHARE = 3
"""A message leaves 1/OTHERS_SHARE of a pool to the others, however large it is."""

TOO_SLOW = "the server needs the memory of this call, whose client sends or reads too slowly"
METHOD_TOO_SLOW = "the server needs the memory of this call, whose method keeps its requests for too long"
TOO_MANY = "too many large requests wait at this server; retry later, or use another one"


class _Waiter(NamedTuple):
    """An entry of the wait queue. Entries sort by ``turn``, and then by arrival (``number``)."""

    turn: int
    """Bytes that each client will have got when this one is served (fair queueing)."""
    number: int
    allocation: "Allocation"
    size_bytes: int
    kept_bytes: int
    resume: Callable[[], None]


class Allocation:
    """Accounts for the memory of one message or queue in a pool.

    An allocation is in one of four states: unused, waiting for a reservation, reserved, or counted without a
    reservation. To refuse or reclaim the memory, the pool calls ``end(reason)``, which must end the client's call.
    """

    __slots__ = (
        "_protected_until",
        "client",
        "end",
        "idle_since",
        "is_reserved",
        "pool",
        "size_bytes",
        "waiter",
    )

    def __init__(self, pool: "MemoryPool", client: str, end: Callable[[str], None]) -> None:
        self.pool = pool
        self.client = client
        self.end = end
        self.size_bytes = 0
        self.is_reserved = False
        self.waiter: _Waiter | None = None
        """Set while it waits for a reservation."""
        self.idle_since: int | None = None
        """Number of the check from which it counts as idle. None while the server works on it.

        While the allocation is protected, that check is still to come.
        """
        self._protected_until: int | None = None

    def ask(self, size_bytes: int, resume: Callable[[], None], kept_bytes: int = 0) -> bool:
        """Reserves memory, and returns True if that succeeds at once. Otherwise ``resume`` or ``end`` is called later.

        ``kept_bytes`` are in memory already, and stay there while the allocation waits.
        """
        self.release()
        if not self.pool.waiters and self.pool.fits(size_bytes):
            self.pool.enter(self, size_bytes, is_reserved=True)
        else:
            self.queue(size_bytes, resume, kept_bytes)
        return self.is_reserved

    def queue(self, size_bytes: int, resume: Callable[[], None], kept_bytes: int) -> None:
        """Joins the wait queue for a reservation, even if memory is free. The arguments are those of :meth:`ask`.

        An allocation that already has a reservation releases it, and gets priority in the queue.
        """
        is_next = self.is_reserved
        self.release()
        self.pool.enqueue(self, size_bytes, resume, kept_bytes + ALLOCATION_BYTES, is_next=is_next)

    def count(self, size_bytes: int) -> None:
        """Records that this allocation now occupies ``size_bytes``. Never waits, even if the pool is full."""
        self.pool.enter(self, size_bytes, is_reserved=self.is_reserved)

    def count_as_reserved(self, size_bytes: int) -> None:
        """Records ``size_bytes`` as reserved memory at once, without checking the pool's limit.

        Use it for a large response that is already built and waits to be sent. As unreserved memory, that one response
        could put the pool under pressure, which restricts other clients.
        """
        self.pool.enter(self, size_bytes, is_reserved=True)

    def wait_for_client(self) -> None:
        """Marks the allocation as idle until its client sends or reads. The pool may end it if that client is slow."""
        if self.idle_since is None:
            self.idle_since = self.pool.checks

    def protect(self) -> None:
        """Keeps the memory of a request whose method works, and lets other requests begin meanwhile.

        The time of the protection runs from the first call, so a method cannot renew it by pausing.
        """
        if self._protected_until is None:
            self._protected_until = self.pool.checks + METHOD_CHECKS
        self.idle_since = self._protected_until
        self.pool.pass_over(self)

    def unprotect(self) -> None:
        """Lets a protected allocation count as idle from now on."""
        if self.idle_since is not None:
            self.idle_since = min(self.idle_since, self.pool.checks)

    def reset_protection(self) -> None:
        """Like :meth:`unprotect`, when the request is gone. The next request gets the full time."""
        self.unprotect()
        self._protected_until = None

    def moved(self, size_bytes: int) -> None:
        """Records that the client has sent or read ``size_bytes``. The pool measures speeds while memory is short."""
        if self.pool.timer is not None:
            self.pool.moved[-1][self.client] += size_bytes

    def arrived(self) -> None:
        """Records that the client has sent everything, and that the server now works on the message."""
        self.idle_since = None
        if self.is_reserved:
            self.pool.busy.add(self)

    def release(self) -> None:
        """Frees the bytes, or leaves the wait queue. The allocation can be used again."""
        self.pool.remove(self)


class MemoryPool:
    """Shares a memory limit among all clients, so that large messages wait instead of exhausting the server.

    ``at_once_bytes`` also limits the large messages that the server works on at the same time. Invariants:

    - An allocation is in ``allocations`` or in ``waiters``, never in both.
    - Reservations are granted in the order of ``waiters``, which gives each client a fair share of the bytes.
    - If nothing is reserved, a message of any size is admitted.
    - The check for slow clients runs while any allocation waits or the pool is under pressure.
    """

    def __init__(self, bytes_max: int, at_once_bytes: int | None = None) -> None:
        self._loop = asyncio.get_running_loop()
        self._bytes_max = bytes_max
        self._item_bytes_max = bytes_max - bytes_max // OTHERS_SHARE
        """Maximum bytes that one reservation counts toward the limit, so that it leaves memory for others."""
        self._at_once_bytes = at_once_bytes
        self.allocations: dict[Allocation, None] = {}
        self.large_bytes = 0
        """Bytes of the reserved allocations."""
        self._charged_bytes = 0
        """The same, counting at most ``_item_bytes_max`` for each allocation."""
        self.small_bytes = 0
        """Bytes of the unreserved allocations."""
        self.is_under_pressure = False  # unreserved allocations exceed half of the pool
        self.is_exhausted = False  # unreserved allocations exceed the whole pool
        self.busy: set[Allocation] = set()
        """Allocations that count toward ``at_once_bytes``."""
        self.waiters: list[_Waiter] = []
        self.waiting_bytes = 0
        self.ended = 0
        """Number of allocations that were refused or ended."""
        self.released_bytes = 0
        self.checks = 0  # periodic checks so far; idle time is measured in checks
        self.moved: list[Counter[str]] = []
        """Bytes that each client has transferred, in the two latest halves of ``SLOW_CHECKS``."""
        self.timer: asyncio.TimerHandle | None = None
        self._delayed: list[str] = []
        """Clients whose bytes wait for the server's work now."""
        self._first_check = 0  # the value of `checks` when the timer was started
        self._turn = 0
        """Bytes that each waiting client has got on average."""
        self._last_turns: dict[str, int] = {}
        """The turn of each client's latest message."""
        self._numbers = count()
        self._is_admitting = False

    @property
    def size_bytes(self) -> int:
        """All counted bytes: reserved, unreserved, and those that the waiters already hold."""
        return self.large_bytes + self.small_bytes + self.waiting_bytes

    @property
    def is_filling(self) -> bool:
        """Whether the pool has more than slow clients may keep."""
        return self.size_bytes > self._bytes_max // SPARED_SHARE

    def by_client(self) -> Counter[str]:
        """Returns the bytes of each client."""
        sizes: Counter[str] = Counter()
        for allocation in self.allocations:
            sizes[allocation.client] += allocation.size_bytes + ALLOCATION_BYTES
        for waiter in self.waiters:
            sizes[waiter.allocation.client] += waiter.kept_bytes
        return sizes

    # ---- counting --------------------------------------------------------------------------------------------

    def enter(self, allocation: Allocation, size_bytes: int, *, is_reserved: bool) -> None:
        """Adds an allocation to the pool, or changes its size. Does not check the limit."""
        if allocation in self.allocations:
            self._add(allocation, -allocation.size_bytes - ALLOCATION_BYTES)
        if is_reserved and not allocation.is_reserved:
            self.busy.add(allocation)
        self.allocations[allocation] = None
        allocation.size_bytes, allocation.is_reserved = size_bytes, is_reserved
        self._add(allocation, size_bytes + ALLOCATION_BYTES)
        if self.is_under_pressure:
            self._start_checks()

    def remove(self, allocation: Allocation) -> None:
        """Removes an allocation from the wait queue or the pool, and lets waiting ones use the memory."""
        if (waiter := allocation.waiter) is not None:
            self._dequeue(waiter)
            if allocation.client in self._last_turns:
                self._last_turns[allocation.client] -= waiter.size_bytes
        elif allocation in self.allocations:
            del self.allocations[allocation]
            self.busy.discard(allocation)
            self.released_bytes += allocation.size_bytes
            self._add(allocation, -allocation.size_bytes - ALLOCATION_BYTES)
        allocation.size_bytes, allocation.is_reserved, allocation.idle_since = 0, False, None
        allocation.reset_protection()
        if self.waiters:
            self._admit_soon()

    def _add(self, allocation: Allocation, size_bytes: int) -> None:
        """Adds ``size_bytes``, which may be negative, to the pool's total of reserved or unreserved bytes."""
        if allocation.is_reserved:
            self.large_bytes += size_bytes
            self._charged_bytes += max(-self._item_bytes_max, min(size_bytes, self._item_bytes_max))
        else:
            self.small_bytes += size_bytes
            self.is_under_pressure = self.small_bytes > self._bytes_max // 2
            self.is_exhausted = self.small_bytes > self._bytes_max

    # ---- reservations ----------------------------------------------------------------------------------------

    def fits(self, size_bytes: int) -> bool:
        """Whether a reservation of this size is within both the memory limit and ``at_once_bytes``."""
        if self._at_once_bytes is not None and self.busy:
            busy_bytes = sum(each.size_bytes for each in self.busy)
            # Each idle message lets one more begin, so that many slow clients are passed in a few checks.
            idle_bytes = self.large_bytes - busy_bytes - ALLOCATION_BYTES * len(self.busy)
            if busy_bytes + size_bytes > self._at_once_bytes + idle_bytes:
                return False
        return self._has_memory_for(size_bytes)

    def pass_over(self, allocation: Allocation) -> None:
        """Stops counting an allocation toward ``at_once_bytes``. It keeps its memory."""
        if allocation in self.busy:
            self.busy.remove(allocation)
            if self.waiters:
                self._admit_soon()

    def _has_memory_for(self, size_bytes: int) -> bool:
        """Whether a reservation of this size is within the memory limit. If nothing is reserved yet, any size is."""
        used_bytes = self._charged_bytes + self.small_bytes
        return not self.large_bytes or used_bytes + min(size_bytes, self._item_bytes_max) <= self._bytes_max

    def enqueue(
        self,
        allocation: Allocation,
        size_bytes: int,
        resume: Callable[[], None],
        kept_bytes: int,
        *,
        is_next: bool,
    ) -> None:
        """Adds an allocation to the wait queue, with fair queueing among clients.

        The more bytes its client has requested, the further back it goes, unless ``is_next`` gives it priority. If the
        waiters themselves hold more memory (``kept_bytes``) than the pool's limit, the last ones are refused.
        """
        turn = self._turn
        if not is_next:
            turn = max(turn, self._last_turns.get(allocation.client, 0)) + size_bytes
            self._last_turns[allocation.client] = turn
        allocation.waiter = _Waiter(turn, next(self._numbers), allocation, size_bytes, kept_bytes, resume)
        insort(self.waiters, allocation.waiter)
        self.waiting_bytes += kept_bytes
        self._admit_soon()
        self._start_checks()
        while self.waiting_bytes > self._bytes_max and len(self.waiters) > 1:
            self._end(self.waiters[-1].allocation, TOO_MANY)

    def _dequeue(self, waiter: _Waiter) -> None:
        """Removes a waiter from the sorted queue. Its first two fields, ``turn`` and ``number``, locate it."""
        del self.waiters[bisect_left(self.waiters, waiter[:2])]
        self.waiting_bytes -= waiter.kept_bytes
        waiter.allocation.waiter = None

    def _admit_soon(self) -> None:
        """Schedules an attempt to grant the first waiter's reservation, unless one is already scheduled."""
        if not self._is_admitting:
            self._is_admitting = True
            self._loop.call_soon(self._admit)

    def _admit(self) -> None:
        """Grants one reservation in each iteration of the event loop, so that other work continues in between."""
        self._is_admitting = False
        if self.waiters and self.fits((waiter := self.waiters[0]).size_bytes):
            self._dequeue(waiter)
            self._turn += waiter.size_bytes // max(1, len(self._last_turns))
            self.enter(waiter.allocation, waiter.size_bytes, is_reserved=True)
            self._admit_soon()
            waiter.resume()

    # ---- slow clients ----------------------------------------------------------------------------------------

    @contextmanager
    def delaying(self, client: str) -> Iterator[None]:
        """Marks a block in which the server delays a client's bytes. The client does not count as slow meanwhile."""
        self._delayed.append(client)
        try:
            yield
        finally:
            self._delayed.remove(client)

    def _start_checks(self) -> None:
        """Starts the periodic check for slow clients with fresh speed measurements, unless it is running."""
        if self.timer is None:
            self._first_check, self.moved = self.checks, [Counter()]
            self.timer = self._loop.call_later(CHECK_S, self._check)

    def _check(self) -> None:
        """Measures the clients' speeds every ``CHECK_S`` while memory is short, and ends the calls of slow clients.

        Messages whose clients have stalled also stop counting toward ``at_once_bytes``, so that others can start.
        """
        if not (self.waiters or self.is_under_pressure):
            self.timer = None
            self._last_turns.clear()
            return
        self.timer = self._loop.call_later(CHECK_S, self._check)
        self.checks += 1
        # Clients that the server itself delays are credited with enough bytes not to count as slow.
        self.moved[-1].update(dict.fromkeys(self._delayed, self.size_bytes))
        self.busy = {each for each in self.busy if not self._is_idle_for(each, ARRIVAL_CHECKS)}
        self._admit_soon()
        if (self.checks - self._first_check) % (SLOW_CHECKS // 2) == 0:
            if len(self.moved) > 1:
                self._end_slow()
            self.moved = [self.moved[-1], Counter()]
            self._last_turns = {key: turn for key, turn in self._last_turns.items() if turn > self._turn}

    def _is_idle_for(self, allocation: Allocation, checks: int) -> bool:
        """Whether the allocation has waited for its client during at least this many periodic checks."""
        return allocation.idle_since is not None and self.checks - allocation.idle_since >= checks

    def _end_slow(self) -> None:
        """Frees memory by ending the stalled calls of slow clients, starting with the client that holds the most.

        Stops once memory is no longer short, or once the remaining slow clients hold little and the queue can advance.
        """
        if not self.is_under_pressure and (
            not self.waiters or self._has_memory_for(self.waiters[0].size_bytes)
        ):
            return  # the queue waits for the server's work, not for memory
        idle: dict[str, list[Allocation]] = defaultdict(list)
        for allocation in self.allocations:
            if self._is_idle_for(allocation, SLOW_CHECKS):
                idle[allocation.client].append(allocation)
        slow = {
            client: size_bytes
            for client, size_bytes in self.by_client().most_common()
            if client in idle and sum(each[client] for each in self.moved) * SLOW_SHARE < size_bytes
        }
        slow_bytes = sum(slow.values())
        wanted_bytes = sum(waiter.size_bytes for waiter in self.waiters)
        others_will_release = any(each.is_reserved and each.client not in slow for each in self.allocations)
        for client, size_bytes in slow.items():
            if not self.is_under_pressure and (not self.waiters or self._has_memory_for(wanted_bytes)):
                return
            queue_advances = (
                others_will_release or not self.waiters or self._has_memory_for(self.waiters[0].size_bytes)
            )
            if queue_advances and slow_bytes <= self._bytes_max // SPARED_SHARE:
                return
            slow_bytes -= size_bytes
            for allocation in idle[client]:
                if allocation in self.allocations:  # otherwise it has ended with another one of its call
                    self._end(allocation, TOO_SLOW)

    def _end(self, allocation: Allocation, reason: str) -> None:
        """Removes an allocation, and tells its owner to end the call."""
        self.ended += 1
        self.remove(allocation)
        allocation.end(reason)


class MemoryBudget:
    """The three memory pools of a server: for requests, responses and events.

    They are separate so that requests cannot take the memory that their own responses need, which would deadlock.
    ``at_once_bytes`` limits the large requests that are executed at the same time.
    """

    def __init__(
        self, requests_bytes: int, at_once_bytes: int, answers_bytes: int, events_bytes: int
    ) -> None:
        self.requests = MemoryPool(requests_bytes, at_once_bytes)
        self.answers = MemoryPool(answers_bytes)
        self.events = MemoryPool(events_bytes)

    def __iter__(self) -> Iterator[tuple[str, MemoryPool]]:
        yield from (("requests", self.requests), ("answers", self.answers), ("events", self.events))

    def largest_clients(self, most: int) -> dict[str, list[int]]:
        """Returns the bytes in each pool for the ``most`` largest clients that hold more than ``SMALL_BYTES``."""
        sizes = [pool.by_client() for _, pool in self]
        largest = sum(sizes, Counter[str]()).most_common(most)
        return {client: [each[client] for each in sizes] for client, total in largest if total > SMALL_BYTES}
