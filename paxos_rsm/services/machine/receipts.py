"""The results of calls with an idempotency key. They are replicated state, so a retry finds them at any member."""

import logging
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from operator import attrgetter
from struct import Struct
from zlib import crc32

from paxos_rsm.machines.upgrade import THIRD_FORMAT
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.machine.terms import Terms
from paxos_rsm.services.messages.calls import CALLER, FULL, IDEMPOTENCY_KEY, failure
from paxos_rsm.util.varint import length_prefix
from paxos_rsm.v1.servicer_pb2 import ServiceCall, ServiceSnapshot

log = logging.getLogger(__name__)

WARN_USAGE = 0.8
"""Share of ``idempotency_bytes`` above which a member warns."""
RECOVERED_USAGE = 0.7
"""Share of ``idempotency_bytes`` to which the usage must fall before the member warns again."""
FILLS_UP = "idempotency keys fill over 80% of idempotency_bytes. At 100%, new keys fail. Raise it"
BATCH_RECEIPTS = 256
"""Number of receipts that a snapshot encodes at once."""
BATCH_BYTES_MAX = 1 << 20
"""Maximum bytes of such a batch. The receipts of a larger one are encoded one by one."""

# The following constants are part of the format.
ID_BYTES = 16
HEAD = Struct(f">{ID_BYTES}sQII")
"""What precedes the result in a receipt: the hash of the key, the time, and two checksums of the request."""
WITHOUT_METADATA = 0
"""The value from which those checksums start before format 3."""
EMPTY_METADATA = crc32(b"metadata")
"""The same in format 3, if a call has no metadata. It differs, so that such a receipt matches no call that has some."""
OVERHEAD_BYTES = 200
"""Bytes that each receipt counts in addition to its size, for Python's objects."""
KEPT_SHARE = 4
"""The newest 1/KEPT_SHARE of ``idempotency_bytes`` stays at any age, because the logged time may jump."""
REUSED = failure(StatusCode.INVALID_ARGUMENT, "not executed: another request has used this idempotency key")


class Receipts:
    """A receipt for each recent key, oldest first. Each is one bytes value, which a snapshot takes as it is.

    Invariant: a receipt stays for at least ``idempotency_ms``. Refusing a new call is safe, but forgetting an earlier
    one could execute it twice.
    """

    def __init__(self, stored: Iterable[bytes] = ()) -> None:
        self.replace(stored)

    def replace(self, stored: Iterable[bytes]) -> None:
        """Replaces all receipts with those of a snapshot."""
        self._by_id = OrderedDict((receipt[:ID_BYTES], receipt) for receipt in stored)
        self._size_bytes = sum(len(receipt) + OVERHEAD_BYTES for receipt in self)
        self._has_warned = False

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._by_id.values())

    def encoded(self) -> tuple[int, Iterator[bytes]]:
        """Returns the size of the present receipts as fields of a ServiceSnapshot, and those fields in batches."""
        # The view of the base class is much faster. It has the same order, because no receipt is ever moved.
        receipts = list(dict.values(self._by_id))
        batches = (ServiceSnapshot(receipts=batch).SerializeToString() for batch in _batches(receipts))
        return _encoded_bytes(receipts), batches

    def once(
        self, call: ServiceCall, request: bytes, time_ms: int, terms: Terms, execute: Callable[[], bytes]
    ) -> bytes:
        """Executes a command at most once for its key. ``request`` is the call's request after normalizing.

        From format 3 on, the logged metadata counts as a part of the request, because the result may depend on it.

        ==============================  ==========================================
        the call has                    the result
        ==============================  ==========================================
        no key                          that of ``execute``
        a known key, the same request   that in the receipt
        a known key, another request    REUSED
        a new key, the table is full    FULL
        a new key                       that of ``execute``, which gets a receipt
        ==============================  ==========================================
        """
        key = _key_of(call)
        if not key:
            return execute()
        key_id = blake2b(b"%s %s" % (call.path.encode(), key), digest_size=ID_BYTES).digest()
        metadata_crc = _crc_of_metadata(call) if terms.format >= THIRD_FORMAT else WITHOUT_METADATA

        receipt = self._by_id.get(key_id)
        if receipt is not None:
            for start_crc in (metadata_crc, WITHOUT_METADATA):  # the receipt may be from an earlier format
                if _matches(receipt, _checksums(call, request, start_crc)):
                    return receipt[HEAD.size :]
            return REUSED

        self._drop_before(time_ms - terms.idempotency_ms, kept_bytes=terms.idempotency_bytes // KEPT_SHARE)
        self._warn_if_filling(self._size_bytes / terms.idempotency_bytes)
        if self._size_bytes > terms.idempotency_bytes:
            return FULL
        result = execute()
        receipt = HEAD.pack(key_id, time_ms, *_checksums(call, request, metadata_crc)) + result
        self._by_id[key_id] = receipt
        self._size_bytes += len(receipt) + OVERHEAD_BYTES
        return result

    def usage(self, now_ms: int, terms: Terms) -> float:
        """Returns the used share of the table. Only a new key drops receipts, so 0 if all of them have expired."""
        if not self._by_id:
            return 0
        newest = next(reversed(self._by_id.values()))
        _, newest_ms, _, _ = HEAD.unpack_from(newest)
        if newest_ms < now_ms - terms.idempotency_ms:
            return 0
        return self._size_bytes / terms.idempotency_bytes

    def _warn_if_filling(self, usage: float) -> None:
        if usage <= RECOVERED_USAGE:
            self._has_warned = False
        elif usage > WARN_USAGE and not self._has_warned:
            log.warning(FILLS_UP)
            self._has_warned = True

    def _drop_before(self, before_ms: int, kept_bytes: int) -> None:
        """Drops the oldest receipts while they are from before ``before_ms``, and the table exceeds ``kept_bytes``."""
        while self._size_bytes > kept_bytes:
            oldest = next(iter(self._by_id.values()))
            key_id, time_ms, _, _ = HEAD.unpack_from(oldest)
            if time_ms >= before_ms:
                break
            del self._by_id[key_id]
            self._size_bytes -= len(oldest) + OVERHEAD_BYTES


def _key_of(call: ServiceCall) -> bytes:
    """Returns the idempotency key of a call. Empty: it has none."""
    for header in call.metadata:
        if header.key == IDEMPOTENCY_KEY:
            return header.value
    return b""


def _crc_of_metadata(call: ServiceCall) -> int:
    """Covers the entries from ``metadata_keys``. Their order counts only among entries of one name."""
    crc = EMPTY_METADATA
    if len(call.metadata) == 1:  # only the key
        return crc
    for header in sorted(call.metadata, key=attrgetter("key")):
        if header.key not in (IDEMPOTENCY_KEY, CALLER):  # the receipt's ID covers these
            name = header.key.encode()
            crc = crc32(b"%d %s %d %s" % (len(name), name, len(header.value), header.value), crc)
    return crc


def _checksums(call: ServiceCall, request: bytes, start_crc: int) -> tuple[int, int]:
    sent_crc = crc32(call.request, start_crc)  # still matches after an upgrade has changed the terms
    normalized_crc = crc32(request, start_crc)  # still matches if a client serializes a map in another order
    return sent_crc, normalized_crc


def _matches(receipt: bytes, checksums: tuple[int, int]) -> bool:
    _, _, first_sent_crc, first_normalized_crc = HEAD.unpack_from(receipt)
    sent_crc, normalized_crc = checksums
    return bool(sent_crc == first_sent_crc or normalized_crc == first_normalized_crc)


def _encoded_bytes(receipts: Sequence[bytes]) -> int:
    """Returns the size of the receipts as fields of a ServiceSnapshot, without encoding them."""
    total_bytes = 0
    for size_bytes, count in Counter(map(len, receipts)).items():
        prefix = length_prefix(ServiceSnapshot.RECEIPTS_FIELD_NUMBER, size_bytes)
        total_bytes += count * (len(prefix) + size_bytes)
    return total_bytes


def _batches(receipts: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    for start in range(0, len(receipts), BATCH_RECEIPTS):
        batch = receipts[start : start + BATCH_RECEIPTS]
        if sum(map(len, batch)) <= BATCH_BYTES_MAX:
            yield batch
        else:
            for receipt in batch:
                yield [receipt]
