"""The results of calls with an idempotency key. They are replicated state, so a retry finds them at any member."""

import logging
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from struct import Struct
from zlib import crc32

from paxos_rsm._proto.servicer_pb2 import ServiceCall, ServiceSnapshot
from paxos_rsm.servicer.machine.terms import Terms
from paxos_rsm.servicer.messages.calls import FULL, IDEMPOTENCY_KEY, failure
from paxos_rsm.util.varint import length_prefix
from paxos_rsm.wire.codes import StatusCode

log = logging.getLogger("paxos_rsm.services.servicer.receipts")  # operators filter by this name

WARN_USAGE, RECOVERED_USAGE = 0.8, 0.7
"""Shares of ``idempotency_bytes`` at which a member warns, and below which it may warn again."""
FILLS_UP = (
    "idempotency keys fill over 80% of idempotency_bytes. At 100%, new keys fail. Raise it, and code_version"
)
BATCH, BATCH_BYTES_MAX = 256, 1 << 20
"""Number of receipts that are encoded at once. If they have more bytes than this, each is encoded alone."""

# The following constants are part of the format.
ID_BYTES = 16
HEAD = Struct(f">{ID_BYTES}sQII")
"""What precedes the result in a receipt: the hash of the key, the time, and two checksums of the request."""
OVERHEAD_BYTES = 200
"""Bytes that each receipt counts in addition to its size, for Python's objects."""
KEPT_SHARE = 4
"""The newest 1/KEPT_SHARE of ``idempotency_bytes`` stays at any age, because the logged time may jump."""
REUSED = failure(StatusCode.INVALID_ARGUMENT, "not executed: another request has used this idempotency key")


def _batches(receipts: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    for start in range(0, len(receipts), BATCH):
        batch = receipts[start : start + BATCH]
        yield from [batch] if sum(map(len, batch)) <= BATCH_BYTES_MAX else zip(batch)


class Receipts:
    """A receipt for each recent key, oldest first. Each is one bytes value, which a snapshot takes as it is.

    Invariant: a receipt stays for at least ``idempotency_ms``. Refusing a new call is safe, but forgetting an earlier
    one could execute it twice.
    """

    def __init__(self, stored: Iterable[bytes] = ()) -> None:
        self._by_id = OrderedDict((receipt[:ID_BYTES], receipt) for receipt in stored)
        self._size_bytes = sum(len(receipt) + OVERHEAD_BYTES for receipt in self)
        self._has_warned = False

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._by_id.values())

    def encoded(self) -> tuple[int, Iterator[bytes]]:
        """Returns the size of the present receipts as fields of a ServiceSnapshot, and those fields in batches."""
        receipts = list(
            dict.values(self._by_id)
        )  # much faster, and in the same order, because none is ever moved
        field, sizes = ServiceSnapshot.RECEIPTS_FIELD_NUMBER, Counter(map(len, receipts))
        size_bytes = sum(count * (len(length_prefix(field, size)) + size) for size, count in sizes.items())
        return size_bytes, (ServiceSnapshot(receipts=each).SerializeToString() for each in _batches(receipts))

    def once(
        self, call: ServiceCall, request: bytes, time_ms: int, terms: Terms, execute: Callable[[], bytes]
    ) -> bytes:
        """Returns the first result for the call's key, or else that of ``execute``. ``request`` is normalized."""
        key = b""
        for each in call.metadata:  # a generator is slower
            if each.key == IDEMPOTENCY_KEY:
                key = each.value
                break
        if not key:
            return execute()
        key_id = blake2b(b"%s %s" % (call.path.encode(), key), digest_size=ID_BYTES).digest()
        # The first survives an upgrade. The second survives a client that serializes a map in another order.
        as_sent, as_normalized = crc32(call.request), crc32(request)
        if receipt := self._by_id.get(key_id):
            _, _, first_sent, first_normalized = HEAD.unpack_from(receipt)
            is_retry = as_sent == first_sent or as_normalized == first_normalized
            return receipt[HEAD.size :] if is_retry else REUSED
        self._drop_before(time_ms - terms.idempotency_ms, kept_bytes=terms.idempotency_bytes // KEPT_SHARE)
        self._warn_if_filling(self._size_bytes / terms.idempotency_bytes)
        if self._size_bytes > terms.idempotency_bytes:
            return FULL
        result = execute()
        receipt = self._by_id[key_id] = HEAD.pack(key_id, time_ms, as_sent, as_normalized) + result
        self._size_bytes += len(receipt) + OVERHEAD_BYTES
        return result

    def usage(self, now_ms: int, terms: Terms) -> float:
        """Returns the used share of the table. Only a new key drops receipts, so 0 if all of them have expired."""
        newest = next(reversed(self._by_id.values()), None)
        is_idle = newest is None or HEAD.unpack_from(newest)[1] < now_ms - terms.idempotency_ms
        return 0 if is_idle else self._size_bytes / terms.idempotency_bytes

    def _warn_if_filling(self, usage: float) -> None:
        if usage > WARN_USAGE and not self._has_warned:
            log.warning(FILLS_UP)
        self._has_warned = usage > (RECOVERED_USAGE if self._has_warned else WARN_USAGE)

    def _drop_before(self, before_ms: int, kept_bytes: int) -> None:
        while self._size_bytes > kept_bytes:
            key_id, time_ms, _, _ = HEAD.unpack_from(next(iter(self)))
            if time_ms >= before_ms:
                break
            self._size_bytes -= len(self._by_id.pop(key_id)) + OVERHEAD_BYTES
