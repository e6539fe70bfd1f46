"""A queue whose items come back if their worker does not finish them."""

from bisect import bisect
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any, ClassVar, Generic, TypeVar

from paxos_rsm.objects import Leased, Replicated, Seconds, command, query
from paxos_rsm.objects.replicated import SECONDS_MAX
from paxos_rsm.objects.state.editions import Edition

T = TypeVar("T")


@dataclass(frozen=True)
class Taken(Generic[T]):
    """An item that a worker has taken."""

    id: int
    item: T
    priority: int = 0
    attempt: int = 0
    """Number of times that the item has been taken. A worker that timed out holds a lower number."""


def _are_delays(delays: Any) -> bool:
    is_filled = isinstance(delays, tuple | list) and len(delays) > 0
    return is_filled and all(isinstance(each, int | float) and 0 <= each <= SECONDS_MAX for each in delays)


def _is_limit(attempts: Any) -> bool:
    return isinstance(attempts, int | float) and attempts >= 1


class Queue(Replicated, Generic[T]):
    """A queue for workers, first in, first out. Items with a higher priority come first.

    ::

        while True:
            await queue.wait_for(Jobs.has_waiting)
            job = await queue.call(Jobs.take, 60)
            if job is not None:
                do(job.item)
                await queue.call(Jobs.done, job.id, job.attempt)

    An item may be processed twice, because it goes to another worker if the first exceeds its time limit. ``done``
    returns True for only one of them. For long jobs, use a lease to keep the item for as long as the worker runs::

        async with queue.lease(Jobs.work_on, job.id, job.attempt):
            await do_for_hours(job.item)
            await queue.call(Jobs.done, job.id, job.attempt)

    An unfinished item returns to its old place in the queue after a delay. After ``ATTEMPTS_MAX`` attempts, it moves to
    the dead items.
    """

    SECONDS: ClassVar[float] = 10
    """Seconds after which an item held with :meth:`work_on` returns to the queue if its worker has died."""
    RETRY_DELAYS_S: ClassVar[tuple[float, ...]] = (0, 1, 5, 30, 60, 300)
    """Seconds before the second attempt, the third, and so on. The last delay repeats."""
    ATTEMPTS_MAX: ClassVar[float] = 20
    """Number of attempts after which an item is dead; ``math.inf``: no limit."""

    waiting: dict[int, deque[Taken[T]]]
    """Waiting items, by priority."""
    taken: dict[int, tuple[Taken[T], int]]
    """Taken items by ID, each with the timer that returns it to the queue."""
    made: int = 0
    __delayed_by_id: dict[int, Taken[T]]
    __dead_by_id: dict[int, Taken[T]]

    @classmethod
    def _wrong_constants(cls) -> Iterator[str]:
        if not _are_delays(cls.RETRY_DELAYS_S):
            yield f"{cls.__name__}.RETRY_DELAYS_S must be a tuple of seconds, such as (1, 60)"
        if not _is_limit(cls.ATTEMPTS_MAX):
            yield f"{cls.__name__}.ATTEMPTS_MAX must be at least 1, or math.inf"

    @command
    def put(self, item: T, priority: int = 0) -> int:
        """Adds an item, and returns its id."""
        self.made += 1
        self.waiting.setdefault(priority, deque()).append(Taken(self.made, item, priority))
        return self.made

    @command
    def take(self, seconds: Seconds) -> Taken[T] | None:
        """Takes the next item for a limited time. Returns None if there is none."""
        if not self.waiting:
            return None
        priority = max(self.waiting)
        first = self.waiting[priority].popleft()
        if not self.waiting[priority]:
            del self.waiting[priority]
        job = replace(first, attempt=first.attempt + 1)
        self.taken[job.id] = job, self.after(seconds, self._give_back, job.id)
        return job

    @command(raises=LookupError)
    def work_on(self, id: int, attempt: int) -> Leased:
        """Keeps a taken item until its worker leaves or dies. Raises LookupError if another worker has it by now."""
        job, timer = self.taken.get(id, (None, 0))
        if job is None or job.attempt != attempt:
            raise LookupError(id)
        self.cancel(timer)
        leased = self.lease(self.SECONDS, self._give_back, id)
        self.taken[id] = job, leased.id
        return leased

    @command
    def done(self, id: int, attempt: int) -> bool:
        """Removes a taken item. Returns False if the attempt had timed out, so another worker may repeat it."""
        job, timer = self.taken.get(id, (None, 0))
        if job is None or job.attempt != attempt:
            return False
        self.cancel(timer)
        del self.taken[id]
        return True

    @command(since=2)
    def fail(self, id: int, attempt: int) -> bool:
        """Ends an attempt now, without finishing the item. Returns False if it had already timed out."""
        job, timer = self.taken.get(id, (None, 0))
        if job is None or job.attempt != attempt:
            return False
        self.cancel(timer)
        self._give_back(id)
        return True

    @command
    def _give_back(self, id: int) -> None:
        job, _ = self.taken.pop(id)
        if self._has_edition(Edition.PLAIN_PYTHON):
            self.__end_attempt(job)
        else:
            self.waiting.setdefault(job.priority, deque()).appendleft(job)

    def __end_attempt(self, job: Taken[T]) -> None:
        # An existing subclass may use these names for other values. An error here would strand the item.
        delays = self.RETRY_DELAYS_S if _are_delays(self.RETRY_DELAYS_S) else (0,)
        if _is_limit(self.ATTEMPTS_MAX) and job.attempt >= self.ATTEMPTS_MAX:
            self.__dead_by_id[job.id] = job
            return
        self.__delayed_by_id[job.id] = job
        if delay_s := delays[min(job.attempt, len(delays)) - 1]:
            self.after(delay_s, self.__end_delay, job.id)
        else:
            self.__end_delay(job.id)

    @command(since=2)
    def __end_delay(self, id: int) -> None:
        job = self.__delayed_by_id.pop(id)
        waiting = self.waiting.setdefault(job.priority, deque())
        waiting.insert(bisect(waiting, id, key=lambda each: each.id), job)

    @query
    def dead_items(self, limit: int = 100) -> list[Taken[T]]:
        """Returns dead items, oldest first. They are kept until they are retried or dropped."""
        return list(islice(self.__dead_by_id.values(), max(limit, 0)))

    @command(since=2)
    def retry_dead(self, id: int) -> int | None:
        """Requeues a dead item, and returns its new id. Returns None if there is no such item."""
        job = self.__dead_by_id.pop(id, None)
        return None if job is None else self.put(job.item, job.priority)

    @command(since=2)
    def drop_dead(self, id: int) -> bool:
        """Removes a dead item. Returns False if there is none."""
        return self.__dead_by_id.pop(id, None) is not None

    @query
    def has_waiting(self) -> bool:
        """Whether :meth:`take` would return an item."""
        return bool(self.waiting)

    @query
    def size(self) -> int:
        """Returns the number of items that are waiting, delayed or taken."""
        if self._has_edition(Edition.PLAIN_PYTHON):
            return len(self.taken) + len(self.__delayed_by_id) + sum(map(len, self.waiting.values()))
        return len(self.taken) + sum(map(len, self.waiting.values()))
