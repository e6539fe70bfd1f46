"""Finds the writes behind unacknowledged revisions, by reading old revisions from the store.

A write with an unknown outcome may have made any unacknowledged revision (a *gap*) above the highest one that a client
knew at its call. A checker cannot try all combinations of hundreds of writes and gaps. So at the end of a run, every
key of these writes is read at the revision of each gap. Values are unique, so they identify the writes. The reads
become part of the history and are checked like all others.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from paxos_rsm.checker.history import Operation
from paxos_rsm.client import AsyncClient
from paxos_rsm.client.types import GetResult, KeyValue
from paxos_rsm.testing.chaos.recorder import RunRecorder

AT_ONCE = 1_000
READ_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class OpenWrite:
    """A write whose outcome is unknown."""

    keys: tuple[str, ...]
    after: int
    """The write can only have made a revision higher than this."""


@dataclass(slots=True)
class Revisions:
    """The acknowledged revisions, and the writes that may have made the others."""

    highest: int = 1
    """Highest revision in any answer."""
    open_writes: list[OpenWrite] = field(default_factory=list)
    acknowledged: set[int] = field(default_factory=set)

    def observe(self, revision: int, *, is_write: bool) -> None:
        """Records an answer with ``revision``. ``is_write`` is true if the operation created this revision."""
        self.highest = max(self.highest, revision)
        if is_write:
            self.acknowledged.add(revision)

    def gaps(self, last: int) -> list[int]:
        return [revision for revision in range(2, last + 1) if revision not in self.acknowledged]


async def attribute(endpoints: Sequence[str], revisions: Revisions, last: int, recorder: RunRecorder) -> None:
    """Reads the candidate keys of every gap, and adds the reads that explain a gap to the history.

    No client may write meanwhile. Raises ClientError.
    """
    async with AsyncClient(list(endpoints), timeout_s=READ_TIMEOUT_S) as client:
        wanted = [(key, gap) for gap in revisions.gaps(last) for key in _keys_of(revisions.open_writes, gap)]
        for begin in range(0, len(wanted), AT_ONCE):
            part = wanted[begin : begin + AT_ONCE]
            await asyncio.gather(*(_probe(client, key, gap, recorder) for key, gap in part))


def _keys_of(open_writes: Iterable[OpenWrite], gap: int) -> list[str]:
    return list(dict.fromkeys(key for write in open_writes if write.after < gap for key in write.keys))


async def _probe(client: AsyncClient, key: str, gap: int, recorder: RunRecorder) -> None:
    """Records the reads which prove that the key was written or deleted at that revision, if it was."""
    call_ms = recorder.now_ms()
    now = await client.get(key, revision=gap)
    if now.value is not None:
        if now.mod_revision == gap:
            _record_read(recorder, key, gap, now, call_ms)
        return
    before = await client.get(key, revision=gap - 1)
    if before.value is not None:
        _record_read(recorder, key, gap - 1, before, call_ms)
        _record_read(recorder, key, gap, now, call_ms)


def _record_read(recorder: RunRecorder, key: str, revision: int, found: GetResult, call_ms: float) -> None:
    output = {"revision": found.revision, "kv": kv_members(found)}
    recorder.operation(Operation(0, "get", key, {"revision": revision}, output, call_ms))


def kv_members(kv: GetResult | KeyValue) -> Mapping[str, Any] | None:
    """Returns a key-value in the format of a history (checker/replayed_store.py), or None if the key is missing."""
    if kv.value is None:
        return None
    return {
        "value": kv.value.decode(),
        "create_revision": kv.create_revision,
        "mod_revision": kv.mod_revision,
        "version": kv.version,
    }
