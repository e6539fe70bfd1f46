"""Sends the entry into a queue right behind the grant of its lease, so that both take one commit.

The session executes them in this order. If the drawn id belongs to another client's lease, the grant is refused, and
the entry attaches a key to that lease. So an early entry never changes an existing key, and its key is deleted unless
the grant succeeds.
"""

import asyncio
from contextlib import suppress
from functools import partial

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.client.remote_kv import QueueClient, RemoteKv
from paxos_rsm.errors import ClientError
from paxos_rsm.util.clean_up import UNDO_S
from paxos_rsm.util.locking.places import entry, place_key, release


class EarlyEntry:
    def __init__(self, client: QueueClient, name: bytes, value: bytes, timeout_s: float) -> None:
        self._core = client._core
        self._store = RemoteKv(client)
        self._name = name
        self._value = value
        self._timeout_s = timeout_s
        self._sent: tuple[int, asyncio.Future[bytes]] | None = None
        """The id in the last grant, and the result of its entry."""

    async def grant(self, lease: AsyncLease) -> AsyncLease:
        """Grants ``lease`` and sends its entry."""
        lease._behind_grant = self._send
        try:
            return await lease.grant(timeout_s=self._timeout_s)
        except BaseException:
            self._discard()
            raise
        finally:
            lease._behind_grant = None

    async def response(self) -> pb.TxnResponse | None:
        """Returns the response to the entry. None means that the caller must send an ordinary entry."""
        if self._sent is None:
            return None
        response = self._store.decode(await self._sent[1])
        return response if response.succeeded else None

    def _send(self, lease: int) -> None:
        self._discard()
        txn = entry(self._name, lease, self._value)
        del txn.failure[:]
        with suppress(ClientError):  # an ordinary entry follows
            result = self._core.session.submit(self._store.encode(txn), self._timeout_s)
            result.add_done_callback(lambda done: done.cancelled() or done.exception())  # it may stay unread
            self._sent = lease, result

    def _discard(self) -> None:
        if self._sent is not None:
            (lease, result), self._sent = self._sent, None
            result.add_done_callback(partial(self._delete_key, lease))

    def _delete_key(self, lease: int, result: "asyncio.Future[bytes]") -> None:
        with suppress(ClientError):
            response = self._store.decode(result.result())
            if response.succeeded:
                deletion = release(place_key(self._name, lease), response.header.revision)
                self._core.undo(self._store.encode(deletion), UNDO_S)
