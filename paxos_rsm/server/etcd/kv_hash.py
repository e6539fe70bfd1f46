"""Hashes of the state, computed in slices so that other calls are served meanwhile.

The hash of the store at a revision covers every version that is kept up to it: the versions at the last compaction in
key order, then all later changes in the order of the log. So servers with the same revision and compaction have the
same hash, even if one of them has applied more since. The values differ from etcd's.
"""

import asyncio
import inspect
from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import chain
from struct import Struct
from zlib import crc32

from paxos_rsm.calls.pace import paced
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.records import MOD, Record
from paxos_rsm.store.machine.types import COMPACTED, FUTURE_REVISION, KvError

RECORD = Struct(">IIqqqq")
"""Header of a record: sizes of key and value, create and mod revision, version, lease. Key and value follow."""


def revision_error(machine: KeyValueMachine, revision: int) -> KvError | None:
    """Returns the error for a hash at ``revision``, or None. 0 or less means the newest."""
    if 0 < revision < machine.compacted_revision or machine.gap_around(revision):
        return COMPACTED
    if revision > machine.revision:
        return FUTURE_REVISION
    return None


async def hash_at(machine: KeyValueMachine, revision: int) -> int:
    """Hashes everything that is kept up to ``revision`` to 32 bits. 0 or less means everything."""
    with closing(machine.view()) as view:
        last = revision if revision > 0 else view.revision
        head = view.compacted_revision.to_bytes(8, "big", signed=True)
        return await hash_of(chain([head], _packed(view.base(), last), _packed(view.log(), last)))


def _packed(batches: Iterable[list[Record]], last: int) -> Iterator[bytes]:
    """Yields each batch of records in encoded form, up to revision ``last``."""
    for records in batches:
        kept = [record for record in records if record[MOD] <= last]
        if records and not kept:
            return
        yield b"".join(
            RECORD.pack(len(key), len(value), create, mod, version, lease) + key + value
            for key, create, mod, version, value, lease in kept
        )


async def hash_of(pieces: Iterable[bytes]) -> int:
    """Returns the CRC-32 of the joined ``pieces``. Pauses after each empty piece, and every few milliseconds."""
    checksum = 0
    async for piece in paced(pieces):
        checksum = crc32(piece, checksum)
        if not piece:
            await asyncio.sleep(0)
    return checksum


def snapshot_of(machine: StateMachine) -> Iterable[bytes]:
    """Takes a snapshot at once, even if the machine's ``snapshot`` is a generator."""
    pieces = machine.snapshot()
    return list(pieces) if inspect.isgeneratorfunction(machine.snapshot) else pieces
