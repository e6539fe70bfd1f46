"""Answers KV.RangeStream: a range in chunks, which together are the response of Range.

All chunks are of one revision, and only the last one has the header, ``more`` and ``count``. The next chunk is read
when the previous one has left for the socket. In between, the stream holds no view of the store, so a client that does
not read keeps no compaction from freeing memory. As in etcd, a compaction beyond its revision ends the stream.
"""

from collections import deque
from contextlib import closing

from paxos_rsm.calls.callers.identity import Login
from paxos_rsm.errors import InvariantViolation
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.limits import SMALL_BYTES
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.kv_hash import revision_error
from paxos_rsm.server.etcd.service_calls import EtcdCalls, Streamed
from paxos_rsm.store.codec import fill_kv
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.large_range import LargeRange
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.records import KEY, LEASE, VALUE, Record
from paxos_rsm.store.machine.selection import is_filtered, is_in_order
from paxos_rsm.store.machine.types import KvError, KvRangeResult, Range, SortOrder, SortTarget
from paxos_rsm.v1 import kv_pb2 as pb

NOT_SORTED = KvError(StatusCode.UNIMPLEMENTED, "RangeStream does not support custom sort orders")
NOT_FILTERED = KvError(StatusCode.UNIMPLEMENTED, "RangeStream does not support revision filters")

FIRST_CHUNK_KEYS = 10
"""Number of keys in the first chunk. As in etcd, it doubles while a chunk is below half the size of a request."""


def stream_refusal(request: Range) -> KvError | None:
    """Returns the error for a range that Range accepts and RangeStream does not, or None."""
    if request.sort_order and (request.sort_target, request.sort_order) != (SortTarget.KEY, SortOrder.ASCEND):
        return NOT_SORTED
    return NOT_FILTERED if is_filtered(request) else None


def begin_stream(machine: KeyValueMachine, calls: EtcdCalls, request: Range) -> Streamed | KvError:
    """Begins to read a range at the present state."""
    result = machine.begin_range(request)
    if isinstance(result, KvError):
        return result
    if isinstance(result, LargeRange):
        with result.view:  # closes it, because the stream opens a view for each batch
            if not is_in_order(request):  # a sort target without a sort order
                return NOT_SORTED
    return Streamed(_RangeStream(machine, calls, request, result).send)


class _RangeStream:
    def __init__(
        self, machine: KeyValueMachine, calls: EtcdCalls, request: Range, result: KvRangeResult | LargeRange
    ) -> None:
        self._machine = machine
        self._calls = calls
        self._request = request
        self._revision = request.revision if request.revision > 0 else result.revision
        self._header_revision = result.revision
        self._count = result.count
        self._pending: deque[Record] = deque()
        """Records that were read and are in no chunk yet."""
        self._next_key: bytes | None = request.key
        """The key at which the next batch begins. None after the last one."""
        if isinstance(result, KvRangeResult):
            self._pending += result.kvs
            self._keys_left, self._more = len(result.kvs), result.more
        else:
            self._more = 0 < request.limit < result.count  # limit 0 means no limit
            self._keys_left = request.limit if self._more else result.count
            self._read_batch()

    async def send(self, call: ServerCall) -> None:
        """Sends all chunks and ends the call. Raises StatusError."""
        with self._calls.leader_streams.registered(call):
            await self._send_chunks(call)

    async def _send_chunks(self, call: ServerCall) -> None:
        login, keys_max = self._calls.identities.login(call), FIRST_CHUNK_KEYS
        while True:
            chunk = await self._next_chunk(keys_max, login, call)
            await call.write(chunk)
            if not self._keys_left:
                call.finish()
                return
            if len(chunk) < self._calls.request_bytes_max // 2:
                keys_max *= 2
            await self._pause(login)

    async def _next_chunk(self, keys_max: int, login: Login, call: ServerCall) -> bytes:
        """Encodes the next keys. Large values end a chunk early, at twice the size of a request."""
        chunk = pb.RangeStreamResponse(range_response=pb.RangeResponse())
        response, pending = chunk.range_response, self._pending
        size_bytes, bytes_max, is_reserved = 0, 2 * self._calls.request_bytes_max, False
        for _ in range(min(keys_max, self._keys_left)):
            while not pending:
                await self._pause(login)
                self._read_batch()
            size_bytes += len(pending[0][KEY]) + len(pending[0][VALUE])
            if size_bytes > bytes_max and response.kvs:
                break
            if size_bytes > SMALL_BYTES and not is_reserved:
                await call.response_memory.reserve(max(size_bytes, bytes_max))
                await self._pause(login)
                is_reserved = True
            fill_kv(response.kvs.add(), pending.popleft())
        self._keys_left -= len(response.kvs)
        if not self._keys_left:
            response.header.CopyFrom(self._calls.headers.make(self._header_revision))
            response.more, response.count = self._more, self._count
        return chunk.SerializeToString()

    async def _pause(self, login: Login) -> None:
        """Lets the server do other work. Raises StatusError if the stream cannot continue afterwards."""
        await self._calls.large.pace.step()
        self._calls.require_state()
        self._calls.refuse(
            self._calls.identities.lasting_refusal(login, self._request)
            or revision_error(self._machine, self._revision)
        )

    def _read_batch(self) -> None:
        """Reads the next records, which may be none."""
        if self._next_key is None:
            raise InvariantViolation("a range has fewer keys than were counted: a bug in paxos_rsm")
        end = None if self._request.range_end == ALL_FROM else self._request.range_end
        with closing(self._machine.view()) as view:
            records, self._next_key = view.batch(self._next_key, end, self._revision)
        if self._request.keys_only:
            records = [(*record[:VALUE], b"", record[LEASE]) for record in records]
        self._pending += records
