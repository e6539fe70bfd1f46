"""Access to the store for the lock and election services of the same server, without gRPC.

Writes go through the server's own sessions and the log, and reads wait for a read index, as in the KV service. In
between, queues (``locking``) read the local state, which is at least as new as any result that they have received.

Errors of the store have the code UNKNOWN and etcd's messages, because etcd's lock and election services pass on the
errors of their internal client.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, cast

from paxos_rsm.calls.callers.identity import LOG_IN, Login, status_of
from paxos_rsm.calls.sessions.own_sessions import OwnSessions
from paxos_rsm.machines.base import Caller
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.service_calls import STOPPED, EtcdCalls
from paxos_rsm.server.etcd.watch.watch_hub import HubWatch, KeyEvent, WatchHub
from paxos_rsm.store.codec import Request, command_from_request, fill_kv, request_from_pb, result_to_pb
from paxos_rsm.store.locking.queue_entries import entry_key
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.records import Record
from paxos_rsm.store.machine.types import (
    REQUEST_TOO_LARGE,
    Command,
    KeyVersion,
    KvError,
    KvRangeResult,
    Range,
    Txn,
)
from paxos_rsm.store.machine.validation import check
from paxos_rsm.util.ordered_set import OrderedSet
from paxos_rsm.v1 import kv_pb2 as pb

UNREAD_MAX = 1_000
"""Maximum number of changes that wait for a slow observer. With more, it continues at the present state."""
WATCH_AGAIN_S = 0.1
"""Seconds before a watch that has ended is created again."""


class _UnreadChanges:
    """A WatchSink that keeps the records of its events."""

    def __init__(self) -> None:
        self.records: deque[Record] = deque()
        self.has_changed = asyncio.Event()
        self.has_ended = False

    def events(self, watch: HubWatch, revision: int, events: Sequence[KeyEvent]) -> None:
        self.records.extend(event.record for event in events)
        if len(self.records) > UNREAD_MAX:
            self.records.clear()
            self.has_ended = True
            watch.cancel()
        self.has_changed.set()

    def ended(self, watch: HubWatch, compact_revision: int, resume_revision: int, reason: str) -> None:
        self.has_ended = True
        self.has_changed.set()


class LocalKv:
    """Implements QueueStore."""

    def __init__(
        self, machine: KeyValueMachine, own_sessions: OwnSessions, calls: EtcdCalls, hub: WatchHub
    ) -> None:
        self._machine = machine
        self._own = own_sessions
        self._calls = calls
        self._hub = hub
        self.headers = calls.headers
        self.login = calls.login
        self.leader_streams = calls.leader_streams
        self._watching: OrderedSet[_UnreadChanges] = OrderedSet()
        self.is_stopping = False

    # ---- writes ---------------------------------------------------------------------------------------------

    def encode(self, request: Request) -> bytes:
        """Encodes a request for the log. Raises StatusError if it is invalid in any state."""
        error = check(request_from_pb(request))
        if error is None and len(data := command_from_request(request)) > self._calls.request_bytes_max:
            error = REQUEST_TOO_LARGE
        if error is not None:
            raise refused(error)
        return data

    async def submit(
        self, data: bytes, call: ServerCall | None = None, caller: Caller | None = None
    ) -> "asyncio.Future[Any]":
        """Submits an encoded command for the user of ``call`` or for ``caller``.

        Raises StatusError if it was not sent.
        """
        async with self._calls.in_etcds_words():
            if call is not None:
                self._calls.refuse(None)
                await self._calls.need_leader(call)
                caller = await self._calls.caller(call)
            else:
                caller = self._calls.identities.renewed(caller)
            return self._own.submit(data, caller)

    async def answer(self, future: "asyncio.Future[Any]") -> Any:
        """Waits for the response to a submitted command. A timeout does not revoke the command. Raises StatusError."""
        async with self._calls.in_etcds_words():
            result = await asyncio.shield(future)
        response = result_to_pb(result)
        if isinstance(response, KvError):
            raise refused(response)
        self._calls.headers.fill(response.header)
        return response

    async def execute(self, request: Request, call: ServerCall) -> Any:
        """Waits for a leader, executes a request and returns etcd's response. Raises StatusError."""
        return await self.answer(await self.submit(self.encode(request), call))

    # ---- reads ----------------------------------------------------------------------------------------------

    async def read_index(self, call: ServerCall) -> None:
        """Waits until the local state has everything that was acknowledged before. Raises StatusError."""
        self._calls.refuse(None)
        await self._calls.read_index(call)

    def require(self, login: Login, command: Command) -> None:
        """Raises StatusError unless the user, who has just logged in, may execute the command at the local state."""
        error = self._calls.identities.command_refusal(login.caller, command)
        if error is not None:
            raise refused(error)

    def require_still(self, login: Login, command: Command) -> None:
        """Raises StatusError if the user has lost the right to execute the command."""
        error = self._calls.identities.lasting_refusal(login, command)
        if error is not None:
            raise status_of(error) if error == LOG_IN else refused(error)

    def has_lease(self, number: int) -> bool:
        return self._machine.lease(number) is not None

    async def read(self, txn: pb.TxnRequest) -> pb.TxnResponse:
        # These queries come from the recipe, so they need none of the checks for a client's request.
        result = self._machine.read(cast(Txn, request_from_pb(txn)))
        return cast(pb.TxnResponse, result_to_pb(result))

    async def candidates(self, name: bytes) -> tuple[Iterable[pb.KeyValue], int]:
        """Returns a queue's entries and the revision. Searches by lease, as many other keys may begin with the name."""
        keys = [
            key for lease in self._machine.leases() if (key := entry_key(name, lease.id)) in lease.attached
        ]
        results = [self._machine.read(Range(key)) for key in keys]
        entries = [_as_pb(result.kvs[0]) for result in results if isinstance(result, KvRangeResult)]
        return entries, self._machine.revision

    # ---- watches --------------------------------------------------------------------------------------------

    async def until_deleted(self, key: bytes, after: int, own_key: bytes) -> None:
        with self._watch([(key, b""), (own_key, b"")], after, puts=False) as unread:
            await self._until_changed(unread)

    async def changes(self, key: bytes, end: bytes, after: int) -> AsyncGenerator[pb.KeyValue, None]:
        with self._watch([(key, end)], after, puts=True) as unread:
            while await self._until_changed(unread):
                while unread.records:
                    yield _as_pb(unread.records.popleft())

    @contextmanager
    def _watch(self, ranges: list[tuple[bytes, bytes]], after: int, puts: bool) -> Iterator[_UnreadChanges]:
        unread = _UnreadChanges()
        watches = [self._hub.watch(unread, key, end, after + 1, puts) for key, end in ranges]
        self._watching.add(unread)
        try:
            yield unread
        finally:
            self._watching.remove(unread)
            for watch in watches:
                watch.cancel()

    async def _until_changed(self, unread: _UnreadChanges) -> bool:
        """Waits for changes. Returns False if the watch has ended. Raises StatusError if the server stops."""
        if not self.is_stopping:
            await unread.has_changed.wait()
        if self.is_stopping:
            raise status_of(STOPPED)
        if unread.has_ended:
            await asyncio.sleep(WATCH_AGAIN_S)
            return False
        unread.has_changed.clear()
        return True

    def stop(self) -> None:
        """Fails all calls that wait for changes, now or later."""
        self.is_stopping = True
        for unread in self._watching:
            unread.has_changed.set()


def _as_pb(record: KeyVersion | Record) -> pb.KeyValue:
    message = pb.KeyValue()
    fill_kv(message, record)
    return message


def refused(error: KvError) -> StatusError:
    return StatusError(StatusCode.UNKNOWN, error.message)
