"""Entries in the queue of a lock or an election, and the transactions that create, change and delete them."""

import re
from collections.abc import Iterable
from operator import attrgetter
from typing import Any

from paxos_rsm.errors import InvalidArgument
from paxos_rsm.store.key_ranges import prefix_end
from paxos_rsm.store.locking.admission import MEMBER
from paxos_rsm.util.structs import record
from paxos_rsm.v1 import kv_pb2 as pb

MEMBER_VALUE = re.compile(rb"[^=]+=|\d+( passed \d+)? \(")
"""Begins the value of a group's member, or of a barrier's party."""


@record
class QueueEntry:
    """A contender's key in a queue, as reported by the transaction of :func:`entry`."""

    key: bytes
    lease: int
    revision: int
    """Create revision of the key: its position in the queue, and the fencing token."""
    written: int
    """Revision of that transaction. A key with a later modification was taken over by another caller."""
    older_max: int
    """Upper limit for the number of entries ahead."""
    may_be_held: bool
    """Whether the key already existed, and the transaction saw no entry ahead of it."""
    front: list[pb.KeyValue] | None = None
    """All entries at the revision ``written``, the oldest first and this one last. None in a long queue."""

    @property
    def is_first(self) -> bool:
        return not self.older_max


def entry_key(name: bytes, lease: int) -> bytes:
    return b"%s/%x" % (name, lease)


def shown(name: bytes) -> str:
    """Returns a name or a key in quotes, for a message."""
    return repr(name.decode(errors="backslashreplace"))


def is_queue_entry(name: bytes, key: bytes, lease: int) -> bool:
    """Whether a key, which belongs to ``lease``, is in the queue of ``name``.

    The queue of ``jobs`` ignores the key ``jobs/1`` and the lock ``jobs/eu``.
    """
    return lease != 0 and key == entry_key(name, lease)


def in_order(name: bytes, kvs: Iterable[pb.KeyValue]) -> list[pb.KeyValue]:
    """Returns the entries of ``name`` among some keys, the oldest first."""
    entries = [each for each in kvs if is_queue_entry(name, each.key, each.lease)]
    return sorted(entries, key=attrgetter("create_revision"))


def refuse_members(name: bytes, ahead: Iterable[pb.KeyValue]) -> None:
    """Raises InvalidArgument if a group or a barrier uses ``name``. Its members would block the queue indefinitely."""
    for each in ahead:
        is_marked = each.value.endswith(MEMBER) and MEMBER_VALUE.match(each.value)
        if is_marked and is_queue_entry(name, each.key, each.lease):
            raise InvalidArgument(f"{shown(name)} is a group or a barrier; use another name for this call")


def keys_below(name: bytes) -> tuple[bytes, bytes]:
    """Returns the range with the entries of ``name``. It may have other keys, too."""
    return name + b"/", prefix_end(name + b"/")


def by_age(name: bytes, limit: int, *, newest_first: bool = False, **options: Any) -> pb.RequestOp:
    """Returns the query for the oldest or the newest keys below ``name``."""
    order = pb.RangeRequest.DESCEND if newest_first else pb.RangeRequest.ASCEND
    options |= {"limit": limit, "sort_order": order, "sort_target": pb.RangeRequest.CREATE}
    return query(*keys_below(name), **options)


def query(key: bytes, end: bytes = b"", **options: Any) -> pb.RequestOp:
    """Returns the query for a key or a range. ``options`` are fields of RangeRequest."""
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, range_end=end, **options))


def entry(
    name: bytes, lease: int, value: bytes, listed: int = 1, *, keys_only: bool = True, takes_over: bool = True
) -> pb.TxnRequest:
    """Returns the transaction that creates the key of ``lease`` in the queue, and lists up to ``listed`` of its keys.

    If the key exists and ``takes_over`` is set, the transaction overwrites its value and reads the oldest key.
    """
    key, txn = entry_key(name, lease), pb.TxnRequest()
    txn.compare.add(key=key, target=pb.Compare.CREATE, create_revision=0)
    put, listing = txn.success.add().request_put, txn.success.add().request_range
    put.key, put.value, put.lease, put.prev_kv = key, value, lease, takes_over
    # All other keys are older than a new one. So the usual entry makes no server sort the queue.
    (listing.key, listing.range_end), listing.limit, listing.keys_only = keys_below(name), listed, keys_only
    if takes_over:
        txn.failure.extend([txn.success[0], by_age(name, 1, keys_only=True)])
    return txn


def none_created_after(name: bytes, revision: int) -> pb.Compare:
    """Returns the condition that no existing key below ``name`` was created after ``revision``."""
    key, end = keys_below(name)
    less, target = pb.Compare.LESS, pb.Compare.CREATE
    return pb.Compare(key=key, range_end=end, result=less, target=target, create_revision=revision + 1)


def entered(name: bytes, lease: int, response: pb.TxnResponse) -> QueueEntry:
    """Parses the response to the transaction of :func:`entry`."""
    key, written = entry_key(name, lease), response.header.revision
    found = response.responses[1].response_range
    if response.succeeded:  # the key is new, so its create revision is `written`
        front = None if found.more else in_order(name, found.kvs)
        return QueueEntry(key, lease, written, written, found.count - 1, False, front)
    # The key existed, and was taken over.
    oldest, own = found.kvs[0], response.responses[0].response_put.prev_kv
    may_be_held = oldest.key == key or not is_queue_entry(name, oldest.key, oldest.lease)
    older_max = 0 if oldest.key == key else found.count - 1
    return QueueEntry(key, lease, own.create_revision, written, older_max, may_be_held)


def proclamation(key: bytes, revision: int, lease: int, value: bytes) -> pb.TxnRequest:
    """Returns the transaction that changes the value of the key that was created at ``revision``.

    Without ``lease`` the key keeps the one that it has. A key without a lease would never be deleted.
    """
    put = pb.PutRequest(key=key, value=value, lease=lease, ignore_lease=not lease)
    return pb.TxnRequest(compare=[_is_created_at(key, revision)], success=[pb.RequestOp(request_put=put)])


def release(key: bytes, revision: int | None) -> pb.TxnRequest:
    """Returns the transaction that deletes the key that was created at ``revision``; None: at any revision."""
    return _deletion(key, [] if revision is None else [_is_created_at(key, revision)])


def presence(queue_entry: QueueEntry) -> pb.TxnRequest:
    """Returns the transaction that changes nothing, and succeeds if the entry's key still exists with its lease."""
    has_lease = pb.Compare(key=queue_entry.key, target=pb.Compare.LEASE, lease=queue_entry.lease)
    return pb.TxnRequest(compare=[_is_created_at(queue_entry.key, queue_entry.revision), has_lease])


def withdrawal(queue_entry: QueueEntry) -> pb.TxnRequest:
    """Returns the transaction that deletes an entry, unless another caller has taken it over."""
    is_unchanged = pb.Compare(key=queue_entry.key, target=pb.Compare.MOD, mod_revision=queue_entry.written)
    return _deletion(queue_entry.key, [is_unchanged])


def _deletion(key: bytes, conditions: list[pb.Compare]) -> pb.TxnRequest:
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))
    return pb.TxnRequest(compare=conditions, success=[delete])


def _is_created_at(key: bytes, revision: int) -> pb.Compare:
    """Returns the condition that a key was created at ``revision``; 0: that it does not exist."""
    return pb.Compare(key=key, target=pb.Compare.CREATE, create_revision=revision)
