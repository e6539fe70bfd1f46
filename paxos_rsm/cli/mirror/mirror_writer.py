"""Makes the changes of each revision of the source at the destination of ``mirror``, with one request.

Several transactions are in flight, and the destination may receive them in any order. So each has two conditions: the
previous transaction was executed, and this one was not. A call whose answer was lost may have executed it.

A revision with more changes than a transaction may have becomes nested transactions, and its deletions become ranges.
If the destination refuses a transaction as too large, the writer probes the destination's limit of operations. If that
does not help, it sends the revision alone, without unchanged values and leases. If that fails, too, ``mirror`` stops.
"""

import asyncio
from bisect import bisect
from collections import deque
from itertools import groupby, islice
from typing import Any

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.mirror.mirror_cluster import TOO_MANY_OPERATIONS, MirroredCluster, is_over_a_limit
from paxos_rsm.cli.mirror.mirror_leases import MirroredLeases
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.validation import TXN_DEPTH_MAX
from paxos_rsm.v1.watch_pb2 import Event

OPERATIONS_MAX = 128
"""Default of --max-txn-ops, the operations or conditions of a transaction. A nested one has what its parent leaves."""
CONDITIONS_MAX = 3
"""Maximum number of conditions in a transaction that this module builds."""
IN_FLIGHT_MAX = 256
IN_FLIGHT_BYTES = 4 << 20
"""Maximum number of transactions in flight, and the size from which no further one joins them."""
HEADER_BYTES = 1024
"""Allowance for the header that etcd adds to a request before it checks the size."""


class RevisionWriter:
    """Writes to the destination until a connection is lost."""

    def __init__(self, destination: MirroredCluster, leases: MirroredLeases) -> None:
        self._destination = destination
        self._leases = leases
        self._operations_max = OPERATIONS_MAX
        self.revision = 0
        """The last revision that the destination has."""

    def require_revision(self, found: int) -> None:
        """Raises Failure unless the destination, which is at ``found``, has had no other writes."""
        if found != self.revision:
            raise Failure(
                f"revision {self.revision} of the source became {found} at the destination, "
                "which has got other writes. Start it again from a new backup"
            )

    async def write(self, revisions: deque[list[Event]]) -> None:
        """Applies and removes each of ``revisions``, in order. Raises Failure if the destination has other writes."""
        while revisions:
            await self._leases.maintain()
            transactions = await self._next_transactions(revisions)
            calls = [self._destination.call("KV/Txn", **each) for each in transactions]
            answers = await asyncio.gather(*calls, return_exceptions=True)
            for number, answer in enumerate(answers):
                revision = revisions[0][0].kv.mod_revision
                if is_over_a_limit(answer):
                    if await self._adjust_operations_max(len(revisions[0]) + CONDITIONS_MAX):
                        break
                    found = await self._write_alone(revisions[0])
                elif isinstance(answer, BaseException):
                    self._destination.has_failed = True  # others may have succeeded since
                    raise answer
                elif answer.succeeded:
                    found = answer.header.revision
                elif number:
                    break  # it arrived before the previous transaction
                else:
                    # A call whose answer was lost has executed it.
                    found = min(answer.header.revision, revision)
                revisions.popleft()
                self.revision = revision
                self.require_revision(found)

    async def _next_transactions(self, revisions: deque[list[Event]]) -> list[dict[str, Any]]:
        """Returns one transaction for each of the first revisions, as many as can be in flight together.

        Each compares one key of its own and one of its predecessor, so it succeeds only once and only in order.
        """
        transactions: list[dict[str, Any]] = []
        after_previous: list[dict[str, Any]] = []
        keys: set[bytes] = set()
        size_bytes = 0
        for events in islice(revisions, IN_FLIGHT_MAX):
            changed = {event.kv.key for event in events}
            is_large, repeats_keys = len(events) > self._operations_max, len(changed) < len(events)
            if transactions and (is_large or repeats_keys):
                break  # it needs all earlier revisions at the destination
            await self._leases.copy({event.kv.lease for event in events})
            if repeats_keys:
                return [{"success": await self._minimal_operations(events)}]
            if is_large:  # the conditions may outnumber the two transactions of the top level
                operations = nested(await self._in_ranges(events), self._operations_max - 1)
            else:
                operations = list(map(_operation, events))
            change = min(events, key=lambda event: event.type)  # a put, if there is one
            not_yet_applied = [_compare(change, "LESS", change.kv.mod_revision)]
            if change.type == Event.DELETE:
                not_yet_applied.append(_compare(change, "GREATER", 0))
            transactions.append({"compare": not_yet_applied + after_previous, "success": operations})
            revision_after = 0 if change.type == Event.DELETE else change.kv.mod_revision
            after_previous = [_compare(change, "EQUAL", revision_after)]
            if change.type == Event.DELETE and change.kv.key in keys:
                break  # the next transaction could not tell a deleted key from one that is not written yet
            keys |= changed
            size_bytes += _size_bytes(events)
            if size_bytes >= IN_FLIGHT_BYTES:
                break
        return transactions

    async def _in_ranges(self, events: list[Event]) -> list[dict[str, Any]]:
        """Returns the operations of a revision, with the deletions of adjacent keys merged into ranges."""
        deleted = {event.kv.key for event in events if event.type == Event.DELETE}
        kept = {event.kv.key for event in events} - deleted
        if len(deleted) > 1:
            start, end = min(deleted), max(deleted) + b"\0"
            found = await self._destination.call("KV/Range", key=start, range_end=end, keys_only=True)
            kept |= {kv.key for kv in found.kvs} - deleted
        separators = sorted(kept)
        ends = {}  # range end by the first key of each run of deleted keys; b"" for a single key
        for _, neighbours in groupby(sorted(deleted), key=lambda key: bisect(separators, key)):
            first, *others = neighbours
            ends[first] = others[-1] + b"\0" if others else b""
        return [
            _operation(event, ends.get(event.kv.key, b""))
            for event in events
            if event.type == Event.PUT or event.kv.key in ends
        ]

    async def _adjust_operations_max(self, wanted: int) -> bool:
        """Bisects for the destination's --max-txn-ops, up to ``wanted``. Returns whether our limit has changed."""
        before, allowed, refused, tried = self._operations_max, 1, wanted + 1, wanted
        while refused - allowed > 1:
            try:
                await self._destination.call("KV/Txn", compare=[{"key": b"\0"}] * tried)  # changes nothing
                allowed = tried
            except RpcError as error:
                if not is_over_a_limit(error):
                    raise
                refused = tried
            tried = (allowed + refused) // 2
        self._operations_max = allowed if allowed < wanted else max(before, allowed)
        return self._operations_max != before

    async def _write_alone(self, events: list[Event]) -> int:
        """Makes the changes of a revision with the smallest request. Returns the revision of the destination.

        The request has no conditions. If it is ever executed twice, the revisions differ and the command stops.
        """
        call = self._destination.call
        try:
            if lease := await self._lease_ended_by(events):
                return await self._leases.revoke(lease)
            match await self._minimal_operations(events):
                case [{"request_put": put}]:
                    answer = await call("KV/Put", **put)
                case [{"request_delete_range": deletion}]:
                    answer = await call("KV/DeleteRange", **deletion)
                case operations:
                    answer = await call("KV/Txn", success=operations)
        except RpcError as error:
            if not is_over_a_limit(error):
                raise
            raise Failure(_refusal(events, error.details)) from None
        return int(answer.header.revision)

    async def _minimal_operations(self, events: list[Event]) -> list[dict[str, Any]]:
        """Returns the operations of a revision without the values and leases that their keys have already."""
        if len({event.kv.key for event in events}) < len(events):
            return nested(_repeating(events), self._operations_max - 1)
        operations = await self._in_ranges(events)
        for put in (each["request_put"] for each in operations if "request_put" in each):
            await self._leases.maintain()
            for present in (await self._destination.call("KV/Range", key=put["key"])).kvs:
                if put["value"] and put["value"] == present.value:
                    put.update(value=b"", ignore_value=True)
                if put["lease"] and put["lease"] == present.lease:
                    put.update(lease=0, ignore_lease=True)
        return nested(operations, self._operations_max)

    async def _lease_ended_by(self, events: list[Event]) -> int:
        """Returns the lease of the destination whose revocation makes exactly these changes, or 0."""
        if not all(event.type == Event.DELETE for event in events):
            return 0
        found = await self._destination.call("KV/Range", key=events[0].kv.key, keys_only=True)
        lease = int(found.kvs[0].lease) if found.kvs else 0
        held = await self._destination.call("Lease/LeaseTimeToLive", ID=lease, keys=True)
        return lease if set(held.keys) == {event.kv.key for event in events} else 0


def nested(operations: list[dict[str, Any]], operations_max: int) -> list[dict[str, Any]]:
    """Returns operations in as few levels of transactions as possible. The levels share ``operations_max``.

    Returns them unchanged if no nesting is enough.
    """
    if len(operations) <= operations_max:
        return operations
    for levels_below in range(1, TXN_DEPTH_MAX):
        for parts in range(2, operations_max):
            left = operations_max - parts
            width, wider = divmod(left, levels_below)  # levels of equal width hold the most
            size = -(-len(operations) // parts)
            if size <= (width + 1) ** wider * width ** (levels_below - wider):
                groups = [operations[at : at + size] for at in range(0, len(operations), size)]
                return [{"request_txn": {"success": nested(group, left)}} for group in groups]
    return operations


def _size_bytes(events: list[Event]) -> int:
    """Returns the size of the events, which is at least that of their operations."""
    return sum(event.ByteSize() for event in events)


def _refusal(events: list[Event], reason: str) -> str:
    """Returns the message for a revision that does not fit into any request."""
    largest = max(events, key=Event.ByteSize).kv
    others = f" and {len(events) - 1} more" if len(events) > 1 else ""
    if TOO_MANY_OPERATIONS in reason:
        flag = f"--max-txn-ops {len(events) + CONDITIONS_MAX}"
    else:
        flag = f"--max-request-bytes {_size_bytes(events) + HEADER_BYTES}"
    return (
        f"the destination refuses revision {largest.mod_revision} of the source, which changes the key "
        f"{largest.key[:200]!r}{others}: {reason}. It has all earlier revisions. Restart its servers with {flag} or "
        "more, and run this command again"
    )


def _operation(event: Event, range_end: bytes = b"") -> dict[str, Any]:
    kv = event.kv
    if event.type == Event.DELETE:
        return {"request_delete_range": {"key": kv.key, "range_end": range_end}}
    return {"request_put": {"key": kv.key, "value": kv.value, "lease": kv.lease}}


def _repeating(events: list[Event]) -> list[dict[str, Any]]:
    """Returns the operations of a revision that changes a key twice, each in its own transaction.

    etcd allows two such cases: a nested transaction deletes what an earlier one has put, and a put follows a deletion
    without an end.
    """
    put_at = {event.kv.key: at for at, event in enumerate(events) if event.type == Event.PUT}
    ends = [ALL_FROM if put_at.get(event.kv.key, 0) > at else b"" for at, event in enumerate(events)]
    return [{"request_txn": {"success": [operation]}} for operation in map(_operation, events, ends)]


def _compare(event: Event, result: str, revision: int) -> dict[str, Any]:
    """Returns a condition for the revision of the event's key, which is 0 if there is no such key."""
    return {"key": event.kv.key, "target": "MOD", "result": result, "mod_revision": revision}
