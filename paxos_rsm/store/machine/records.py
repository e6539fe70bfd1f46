"""The record of one version of a key: a plain tuple, because the garbage collector always tracks named ones."""

from collections.abc import Callable, Iterable, Iterator
from itertools import repeat
from operator import itemgetter
from struct import Struct
from typing import Final, TypeAlias

from paxos_rsm.store.machine.types import KeyVersion

Record: TypeAlias = tuple[bytes, int, int, int, bytes, int]
"""(key, create_revision, mod_revision, version, value, lease), as in KeyValue. A deletion has version 0."""

KEY: Final = 0
CREATE: Final = 1
MOD: Final = 2
VERSION: Final = 3
VALUE: Final = 4
LEASE: Final = 5

mod_of: Callable[[Record], int] = itemgetter(MOD)

RECORD_BYTES: Final = 300
"""Estimated bytes of a record in addition to its key and value (benchmarks/large_state.py). A constant of the
replicated state: with different values, servers would diverge at the quota."""
LEASE_BYTES: Final = 600
"""Estimated bytes of a lease. Also a constant of the replicated state."""


PACKED = Struct(">IIqqqq")
"""Lengths of the key and the value, which follow, then create revision, mod revision, version and lease."""


def packed(records: Iterable[Record]) -> bytes:
    pack = PACKED.pack
    parts: list[bytes] = []
    for key, create, mod, version, value, lease in records:
        parts += (pack(len(key), len(value), create, mod, version, lease), key, value)
    return b"".join(parts)


def key_versions(records: Iterable[Record]) -> Iterator[KeyVersion]:
    """Converts records for a result, without calling a Python function for each."""
    return map(tuple.__new__, repeat(KeyVersion), records)


def deletion(key: bytes, revision: int) -> Record:
    return key, 0, revision, 0, b"", 0


def bytes_of(record: Record) -> int:
    return len(record[KEY]) + len(record[VALUE]) + RECORD_BYTES
