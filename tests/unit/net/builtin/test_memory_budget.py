"""The rule of the account: who waits, who goes next, and who is refused."""

import asyncio

import pytest

from paxos_rsm.net.builtin import memory_budget as module
from paxos_rsm.net.builtin.memory_budget import (
    ARRIVAL_CHECKS,
    SLOW_CHECKS,
    TOO_MANY,
    TOO_SLOW,
    Allocation,
    MemoryPool,
)

MB = 1_000_000


class Story:
    """A memory pool of just over 100 MB. ``admitted`` and ``ended`` list the allocations by name."""

    def __init__(self, at_once_mb=None):
        self.pool = MemoryPool(101 * MB, at_once_mb and at_once_mb * MB)
        self.admitted, self.ended = [], []

    def allocation(self, name):
        """The first letter of the name is the client."""
        return Allocation(self.pool, name[0], lambda reason: self.ended.append((name, reason)))

    def ask(self, name, mb, kept_mb=0):
        """Requests ``mb`` megabytes, of which ``kept_mb`` are in memory already. Returns the allocation."""
        allocation = self.allocation(name)
        if allocation.ask(mb * MB, lambda: self.admitted.append(name), kept_mb * MB):
            self.admitted.append(name)
        return allocation

    async def turns(self):
        """Lets the event loop run, so that waiting allocations are admitted."""
        for _ in range(10):
            await asyncio.sleep(0)

    async def checks(self, count, each=lambda: None):
        """Runs the periodic check for slow clients ``count`` times, and calls ``each`` before each check."""
        for _ in range(count):
            each()
            if self.pool.timer is not None:
                self.pool.timer.cancel()
                self.pool._check()
            await self.turns()


@pytest.fixture(autouse=True)
def no_timed_checks(monkeypatch):
    """Leaves the periodic checks to ``Story.checks``."""
    monkeypatch.setattr(module, "CHECK_S", 1_000)


async def test_allocations_of_one_client_are_admitted_in_order_of_arrival():
    story = Story()
    first, second, *_ = story.ask("a1", 60), story.ask("a2", 30), story.ask("a3", 50), story.ask("a4", 5)
    second.release()
    await story.turns()
    assert story.admitted == ["a1", "a2"]
    first.release()
    await story.turns()
    assert story.admitted == ["a1", "a2", "a3", "a4"]


async def test_a_client_with_many_items_does_not_hold_up_another_one():
    story = Story()
    allocations = {name: story.ask(name, 100) for name in ("a1", "a2", "a3", "a4", "b1")}
    for _ in allocations:
        allocations[story.admitted[-1]].release()
        await story.turns()
    assert story.admitted == ["a1", "a2", "b1", "a3", "a4"]
    assert story.pool.size_bytes == 0


async def test_one_large_allocation_is_always_admitted_whatever_small_ones_hold():
    story = Story()
    story.allocation("s").count(200 * MB)
    story.ask("a", 1_000), story.ask("b", 1)
    await story.turns()
    assert story.admitted == ["a"]


async def test_an_allocation_released_while_waiting_leaves_the_queue():
    story = Story()
    first, second, _ = (story.ask(name, 100) for name in "abc")
    second.release()
    first.release()
    await story.turns()
    assert story.admitted == ["a", "c"]


async def test_if_too_many_wait_the_client_with_most_of_them_is_refused():
    """Each waiting request keeps 40 MB, so only two may wait."""
    story = Story()
    for name in ("a1", "a2", "a3", "a4", "b1"):
        story.ask(name, 100, kept_mb=40)
    assert story.ended == [("a4", TOO_MANY), ("a3", TOO_MANY)]
    assert story.pool.by_client().keys() == {"a", "b"}


async def test_a_request_that_arrives_slowly_lets_the_next_one_begin_and_still_counts():
    story = Story(at_once_mb=4)
    slow = story.ask("a", 3)
    slow.wait_for_client()
    second = story.ask("b", 3)
    await story.checks(ARRIVAL_CHECKS)
    assert (story.admitted, story.pool.large_bytes // MB) == (["a", "b"], 6)
    slow.arrived()
    second.release()
    story.ask("c", 3)
    await story.checks(2 * SLOW_CHECKS)
    assert (story.admitted, story.ended) == (["a", "b"], [])


async def test_silent_and_trickling_clients_are_ended_only_when_another_one_needs_their_memory():
    story = Story()
    silent, trickling, reading, produced = map(story.ask, "strp", (30, 30, 20, 20))
    for allocation in (silent, trickling, reading):
        allocation.wait_for_client()

    def read():
        trickling.moved(10_000)
        reading.moved(MB)

    await story.checks(3 * SLOW_CHECKS, read)
    assert not story.ended, "the memory is not needed"
    story.ask("w", 100)
    await story.checks(SLOW_CHECKS - 1, read)
    assert not story.ended
    await story.checks(SLOW_CHECKS, read)
    assert story.ended == [("s", TOO_SLOW), ("t", TOO_SLOW)]
    reading.release(), produced.release()
    await story.turns()
    assert story.admitted[-1] == "w"


async def test_memory_pressure_from_small_allocations_ends_the_largest_slow_client():
    story = Story()
    for name, mb in (("a", 20), ("b1", 15), ("b2", 15), ("c", 10)):
        allocation = story.allocation(name)
        allocation.count(mb * MB)
        allocation.wait_for_client()
    assert (story.pool.is_under_pressure, story.pool.is_exhausted) == (True, False)
    await story.checks(2 * SLOW_CHECKS)
    assert [name for name, _ in story.ended] == ["b1", "b2"]
    assert (story.pool.is_under_pressure, story.pool.timer) == (False, None)


async def test_an_oversized_allocation_admits_smaller_ones_but_not_a_second_oversized_one():
    story = Story()
    story.ask("p", 1), story.ask("a", 1_000), story.ask("b", 1_000), story.ask("c", 30)
    await story.turns()
    assert story.admitted == ["p", "a", "c"]


async def test_a_small_paused_client_stays_while_the_queue_waits_for_a_larger_one():
    story = Story()
    paused, backup, reading = story.ask("p", 1), story.allocation("b"), story.ask("r", 60)
    backup.count(MB)
    for allocation in (paused, backup, reading):
        allocation.wait_for_client()
    story.ask("w", 60)
    await story.checks(3 * SLOW_CHECKS, lambda: reading.moved(MB))
    reading.release()
    await story.turns()
    assert (story.admitted, story.ended) == (["p", "r", "w"], [])


async def test_a_small_paused_client_is_ended_if_it_alone_blocks_the_queue():
    story = Story()
    story.allocation("s").count(45 * MB)
    story.ask("p", 1).wait_for_client()
    story.ask("w", 60)
    await story.checks(2 * SLOW_CHECKS)
    assert (story.admitted, story.ended) == (["p", "w"], [("p", TOO_SLOW)])


async def test_a_client_is_not_slow_while_the_server_delays_its_bytes():
    story = Story()
    story.ask("j", 60).wait_for_client()
    story.ask("w", 60)
    with story.pool.delaying("j"):
        await story.checks(3 * SLOW_CHECKS)
    assert not story.ended
    await story.checks(2 * SLOW_CHECKS)
    assert story.ended == [("j", TOO_SLOW)]


async def test_a_protected_request_keeps_its_memory_and_lets_others_begin():
    story = Story(at_once_mb=4)
    first, _ = story.ask("a", 3), story.ask("b", 3)
    await story.turns()
    first.protect()
    await story.turns()
    assert (story.admitted, story.pool.large_bytes // MB) == (["a", "b"], 6)


async def test_a_protection_lasts_only_so_long_in_a_shortage_even_if_the_method_pauses():
    story = Story()
    request = story.ask("a", 60)
    request.protect()
    await story.checks(2 * module.METHOD_CHECKS)
    story.ask("w", 60)

    def pause():
        if not story.ended:
            request.unprotect()
            request.protect()

    await story.checks(module.METHOD_CHECKS, pause)
    assert not story.ended
    await story.checks(2 * SLOW_CHECKS, pause)
    assert (story.ended, story.admitted) == ([("a", TOO_SLOW)], ["a", "w"])


async def test_a_request_whose_method_waits_for_a_client_is_not_protected():
    story = Story()
    request = story.ask("a", 60)
    request.protect()
    request.unprotect()
    story.ask("w", 60)
    await story.checks(2 * SLOW_CHECKS)
    assert story.ended == [("a", TOO_SLOW)]
