"""Locks and elections are found by the leases of their keys."""

import asyncio
import math

import pytest

from paxos_rsm.server.etcd.locks import queue_list
from paxos_rsm.server.etcd.locks.queue_list import QueueList
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import DeleteRange, LeaseGrant, Put


def store_with(*places):
    """Makes a store with a key for each name and lease, in this order."""
    store = KeyValueMachine(KvCodec())
    for name, lease in places:
        store.execute(LeaseGrant(60, lease))
        store.execute(Put(b"%b/%x" % (name, lease), b"host-%d" % lease, lease))
    return store


async def test_the_first_entry_holds_the_lock_and_the_longest_queue_is_listed_first():
    store = store_with((b"quiet", 0x10), (b"busy", 0xB), (b"busy", 0xA), (b"busy", 0xC))
    store.execute(Put(b"plain", b"", 0xA))
    store.execute(Put(b"/a", b"", 0xA))  # an empty name is none
    queues, more = await QueueList(store).read(lambda *_: True)
    assert [(queue.name, queue.waiting) for queue in queues] == [(b"busy", 2), (b"quiet", 0)]
    assert [(place.lease, place.value) for place in queues[0].places] == [
        (0xB, b"host-11"),
        (0xA, b"host-10"),
        (0xC, b"host-12"),
    ]
    assert [place.revision for place in queues[0].places] == [3, 4, 5]
    assert more == 0


async def queue_of(*values):
    """Returns the listed queue whose keys have these values, with leases 1, 2, and so on."""
    store = KeyValueMachine(KvCodec())
    for lease, value in enumerate(values, 1):
        store.execute(LeaseGrant(60, lease))
        store.execute(Put(b"name/%x" % lease, value, lease))
    ((queue,), _) = await QueueList(store).read(lambda *_: True)
    return queue


@pytest.mark.parametrize(
    ("marks", "holders", "waiters"),
    [
        ([b" (limit 2)"] * 4, [1, 2], [3, 4]),
        ([b" (limit 2)", b"", b" (limit 3)"], [1, 3], [2]),
        ([b" (reading)", b" (reading)", b"", b" (reading)"], [1, 2], [3, 4]),
        ([b"", b" (reading)"], [1], [2]),
    ],
)
async def test_entries_hold_or_wait_by_the_marks_in_their_values(marks, holders, waiters):
    """ "(limit n)" marks a semaphore, "(reading)" a read lock, and no mark an exclusive lock."""
    queue = await queue_of(*(b"x" * 100 + mark for mark in marks))
    assert [place.lease for place in queue.places] == holders + waiters
    assert (1 + queue.other_holders, queue.waiting, queue.is_group) == (len(holders), len(waiters), False)


async def test_no_member_of_a_large_group_waits(monkeypatch):
    monkeypatch.setattr(queue_list, "ENTRIES_SORTED_MAX", 2)
    queue = await queue_of(*[b"w=1 (member)"] * 3)
    assert (queue.is_group, queue.other_holders, queue.waiting, queue.places[0].value) == (True, 2, 0, b"w=1")


async def test_a_long_owner_is_cut_between_characters():
    """A listed value has at most 64 bytes, and "ü" takes two."""
    queue = await queue_of(("x" + "ü" * 40).encode(), b"\xff" * 80)
    assert [place.value for place in queue.places] == [("x" + "ü" * 31).encode(), b"\xff" * 64]


async def test_only_readable_queues_are_listed():
    queues = QueueList(store_with((b"mine", 1), (b"secret", 2)))
    found, more = await queues.read(lambda key, end: (key, end) == (b"mine/", b"mine0"))
    assert ([queue.name for queue in found], more) == ([b"mine"], 0)


async def test_the_list_is_truncated_and_the_names_of_queues_are_cached(monkeypatch):
    monkeypatch.setattr(queue_list, "QUEUES_MAX", 2)
    monkeypatch.setattr(queue_list, "ENTRIES_MAX", 1)
    store = store_with((b"a", 1), (b"a", 2), (b"b", 3), (b"c", 4))
    queues = QueueList(store)
    found, more = await queues.read(lambda *_: True)
    assert ([(queue.name, len(queue.places), queue.waiting) for queue in found], more) == (
        [(b"a", 1, 1), (b"b", 1, 0)],
        1,
    )

    # Queue b ends, but c is not listed until the cache expires.
    store.execute(DeleteRange(b"b/3"))
    assert [queue.name for queue in (await queues.read(lambda *_: True))[0]] == [b"a"]
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: math.inf)
    assert [queue.name for queue in (await queues.read(lambda *_: True))[0]] == [b"a", b"c"]
