"""Finds the locks and elections of the store, and who waits for them.

Their keys are NAME/LEASE, with the lease that holds the key (``locking``). So it is enough to look at the keys of
leases, however many keys the store has. This happens in short steps, ends after :data:`KEYS_MAX` keys, and takes at
most a twentieth of the time.
"""

import asyncio
import codecs
from collections.abc import Callable
from contextlib import suppress
from heapq import nlargest
from itertools import compress, islice
from operator import attrgetter, not_

from paxos_rsm.store.key_ranges import prefix_end
from paxos_rsm.store.locking.admission import MEMBER, admitted
from paxos_rsm.store.locking.queue_entries import entry_key
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import KeyVersion, KvRangeResult, Range
from paxos_rsm.v1 import admin_pb2 as pb

FRESH_S = 2.0
"""Minimum seconds between two searches."""
PAUSE_FACTOR = 20
"""Minimum time between two searches, as a multiple of the duration of the last one."""
KEYS_MAX = 200_000
STEP_LEASES = 1_000
KEYS_OF_LEASE_MAX = 100
"""Maximum number of keys of a lease to look at. Each contender usually has a lease for a single key."""
QUEUES_KEPT = 1_000
QUEUES_MAX = 50
ENTRIES_MAX = 10
ENTRIES_SORTED_MAX = 1_000
"""In a longer queue, the first entries may be missing."""
VALUE_BYTES_MAX = 64


class QueueList:
    def __init__(self, store: KeyValueMachine) -> None:
        self._store = store
        self._found: list[tuple[bytes, list[bytes]]] = []
        """Names with their keys, those with most keys first."""
        self._fresh_until = float("-inf")
        self._finding = asyncio.Lock()

    async def read(self, may_read: Callable[[bytes, bytes], bool]) -> tuple[list[pb.Queue], int]:
        """Returns the longest queues in ranges that ``may_read`` allows, and how many others there are."""
        loop = asyncio.get_running_loop()
        async with self._finding:
            began_at = loop.time()
            if began_at >= self._fresh_until:
                self._found = await self._find()
                self._fresh_until = loop.time() + max(FRESH_S, PAUSE_FACTOR * (loop.time() - began_at))
        allowed = [
            (name, keys) for name, keys in self._found if may_read(name + b"/", prefix_end(name + b"/"))
        ]
        shown = [queue for queue in (self._queue(*each) for each in allowed[:QUEUES_MAX]) if queue.places]
        shown.sort(key=attrgetter("waiting"), reverse=True)
        return shown, len(allowed) - min(len(allowed), QUEUES_MAX)

    async def _find(self) -> list[tuple[bytes, list[bytes]]]:
        """Scans the keys of the leases in steps. Returns the names of the longest queues, each with its keys."""
        queues: dict[bytes, list[bytes]] = {}
        leases, seen = self._store.leases(), 0
        for start in range(0, len(leases), STEP_LEASES):
            for lease in leases[start : start + STEP_LEASES]:
                end = entry_key(b"", lease.id)
                for key in islice(lease.attached, KEYS_OF_LEASE_MAX):
                    seen += 1
                    if key.endswith(end) and len(key) > len(end):
                        queues.setdefault(key[: -len(end)], []).append(key)
            if seen > KEYS_MAX:
                break
            await asyncio.sleep(0)
        return nlargest(QUEUES_KEPT, queues.items(), key=lambda queue: len(queue[1]))

    def _queue(self, name: bytes, keys: list[bytes]) -> pb.Queue:
        """Describes one queue: its first entries, holders before waiters, and how many there are of each."""
        entries = [kv for key in keys[:ENTRIES_SORTED_MAX] if (kv := self._get(key)) is not None]
        entries.sort(key=lambda kv: kv.create_revision)
        if not entries:
            return pb.Queue()
        is_group = all(kv.value.endswith(MEMBER) for kv in entries)
        holds = [is_group or each for each in admitted(kv.value for kv in entries)]
        holders, waiters = list(compress(entries, holds)), list(compress(entries, map(not_, holds)))
        unread = max(0, len(keys) - ENTRIES_SORTED_MAX)  # assumed to be like the last entry that was read
        return pb.Queue(
            name=name,
            places=map(_entry_as_pb, (holders + waiters)[:ENTRIES_MAX]),
            waiting=len(waiters) + unread * (not holds[-1]),
            other_holders=len(holders) - 1 + unread * holds[-1],
            is_group=is_group,
        )

    def _get(self, key: bytes) -> KeyVersion | None:
        result = self._store.read(Range(key))
        return result.kvs[0] if isinstance(result, KvRangeResult) and result.kvs else None


def _entry_as_pb(kv: KeyVersion) -> pb.Place:
    value = kv.value[: VALUE_BYTES_MAX + len(MEMBER)].removesuffix(MEMBER)
    if len(value) > VALUE_BYTES_MAX:
        value = value[:VALUE_BYTES_MAX]
        with suppress(UnicodeDecodeError):  # half a character would make text look like binary data
            value = codecs.utf_8_decode(value, "strict", False)[0].encode()
    return pb.Place(lease=kv.lease, revision=kv.create_revision, value=value)
