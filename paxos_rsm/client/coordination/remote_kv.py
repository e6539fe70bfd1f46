"""The store as locks and elections (``locking``) use it, through an AsyncClient and within its namespace."""

from collections.abc import AsyncGenerator, Iterable
from contextlib import suppress

from paxos_rsm.client.kv.commands import open_result
from paxos_rsm.client.methods.recipe_client import RecipeClient
from paxos_rsm.client.types import KeyValue
from paxos_rsm.errors import Compacted
from paxos_rsm.store.locking.queue_entries import is_queue_entry
from paxos_rsm.v1 import kv_pb2 as pb


class RemoteKv:
    """Implements QueueStore. Each call waits at most ``timeout_s`` for a server, by default the client's timeout."""

    def __init__(self, client: RecipeClient, timeout_s: float | None = None) -> None:
        self._client = client
        self._timeout_s = timeout_s

    def encode(self, txn: pb.TxnRequest) -> bytes:
        """Returns the transaction as a serialized command, with the namespace's prefix added to its keys."""
        return pb.KvCommand(txn=self._client.namespace.txn(txn)).SerializeToString()

    async def write(self, txn: pb.TxnRequest) -> pb.TxnResponse:
        timeout_s = self._client.timeout(self._timeout_s)
        return self.decode(await self._client.core.session.submit(self.encode(txn), timeout_s))

    async def read(self, txn: pb.TxnRequest) -> pb.TxnResponse:
        """Executes a read-only transaction as a linearizable query, which writes nothing to the log."""
        timeout_s = self._client.timeout(self._timeout_s)
        answer = await self._client.core.session.query(self.encode(txn), False, timeout_s)
        return self.decode(answer.result)

    def decode(self, raw: bytes) -> pb.TxnResponse:
        """Decodes the result of a transaction, and removes the namespace's prefix from its keys."""
        response = open_result(raw, "txn").txn
        if length := self._client.namespace.length:
            for each in response.responses:
                for kv in each.response_range.kvs:
                    kv.key = kv.key[length:]
        return response

    async def candidates(self, name: bytes) -> tuple[Iterable[pb.KeyValue], int]:
        """Returns all entries in the queue of ``name``, and the revision at which they were read."""
        scan = self._client.api.scan(prefix=name + b"/", timeout_s=self._timeout_s)
        entries = [_message(kv) async for kv in scan if is_queue_entry(name, kv.key, kv.lease)]
        return entries, scan.revision

    async def until_deleted(self, key: bytes, after: int, own_key: bytes) -> None:
        """Waits until the queue entry ``key`` is gone after the revision ``after``. Also returns after a compaction."""
        # No watch of ``own_key``: a hold watches it. A put can end an entry, too, by detaching the key from its lease.
        name = key.rpartition(b"/")[0]
        # No generator: a hold may start this after ``asyncio.run`` has cancelled all tasks, and asyncio then fails
        # to close a generator that is running.
        with suppress(Compacted):
            watch = self._client.api.watch(key, start_revision=after + 1, timeout_s=self._timeout_s)
            async with watch:
                async for event in watch:
                    if not is_queue_entry(name, key, event.kv.lease):
                        return

    async def changes(self, key: bytes, end: bytes, after: int) -> AsyncGenerator[pb.KeyValue, None]:
        """Yields each change to the key range after the revision ``after``. Ends if that history is compacted."""
        with suppress(Compacted):
            async with self._client.api.watch(
                key, end=end or None, start_revision=after + 1, timeout_s=self._timeout_s
            ) as watch:
                async for event in watch:
                    yield _message(event.kv)


def _message(kv: KeyValue) -> pb.KeyValue:
    return pb.KeyValue(
        key=kv.key,
        value=kv.value,
        create_revision=kv.create_revision,
        mod_revision=kv.mod_revision,
        lease=kv.lease,
    )
