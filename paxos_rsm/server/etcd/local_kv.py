"""Access to the store for the lock and election services of the same server, without gRPC.

Writes go through the server's own sessions and the log, and reads wait for a read index, as in the KV service. In
between, locks and elections look at the local state, which is at least as new as any result they have received.

Errors of the store have the code UNKNOWN and etcd's messages, because etcd's lock and election services pass on the
errors of their internal client.
"""

import asyncio
from typing import Any

from paxos_rsm.codec.kv import encode_command, result_to_pb
from paxos_rsm.errors import InvariantViolation
from paxos_rsm.ground.key_ranges import prefix_end
from paxos_rsm.ground.places import is_place, place_key
from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.kv.machine import KeyValueMachine
from paxos_rsm.machines.kv.selection import selected
from paxos_rsm.machines.kv.types import (
    REQUEST_TOO_LARGE,
    Command,
    KeyValue,
    KvError,
    Range,
    RangeResult,
    SortOrder,
    SortTarget,
)
from paxos_rsm.machines.kv.validation import check
from paxos_rsm.replica.own_sessions import OwnSessions
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.server.identity import LOG_IN, Login, status_of
from paxos_rsm.server.rpc import StatusError
from paxos_rsm.wire.codes import StatusCode
from paxos_rsm.wire.server_call import ServerCall


class LocalKv:
    def __init__(self, machine: KeyValueMachine, own_sessions: OwnSessions, calls: EtcdCalls) -> None:
        self._machine = machine
        self._own = own_sessions
        self._calls = calls
        self.headers = calls.headers

    # ---- writes ---------------------------------------------------------------------------------------------

    def encode(self, command: Command) -> bytes:
        """Encodes a command for the log. Raises StatusError if it is invalid in any state."""
        error = check(command)
        if error is None and len(data := encode_command(command)) > self._calls.request_bytes_max:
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
        """Returns the response to a submitted command, which a time-out does not revoke. Raises StatusError."""
        async with self._calls.in_etcds_words():
            result = await asyncio.shield(future)
        response = result_to_pb(result)
        if isinstance(response, KvError):
            raise refused(response)
        self._calls.headers.fill(response.header)
        return response

    async def execute(self, command: Command, call: ServerCall) -> Any:
        """Waits for a leader, executes a command and returns etcd's response. Raises StatusError."""
        return await self.answer(await self.submit(self.encode(command), call))

    async def login(self, call: ServerCall) -> Login:
        return await self._calls.login(call)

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

    @property
    def revision(self) -> int:
        return self._machine.revision

    def look(self, request: Range) -> tuple[KeyValue, ...]:
        result = self._machine.execute_query(request)
        if not isinstance(result, RangeResult):
            raise InvariantViolation(f"a range was answered with a {type(result).__name__}")
        return result.kvs

    def place(self, name: bytes, query: Range) -> KeyValue | None:
        """Returns the place in the queue of ``name`` that a query with a limit of 1 asks for."""
        found = self.look(query)
        if found and not is_place(name, found[0].key, found[0].lease):
            # Other keys begin with the name, too, maybe very many. Every place belongs to a lease.
            keys = [(place_key(name, lease.id), lease) for lease in self._machine.leases()]
            places = [self.get(key) for key, lease in keys if key in lease.attached]
            found = selected(query, self.revision, [each for each in places if each is not None]).kvs
        return found[0] if found else None

    def has_lease(self, number: int) -> bool:
        return self._machine.lease(number) is not None

    def get(self, key: bytes) -> KeyValue | None:
        found = self.look(Range(key))
        return found[0] if found else None


def refused(error: KvError) -> StatusError:
    return StatusError(StatusCode.UNKNOWN, error.message)


def first_created(prefix: bytes) -> Range:
    """Returns the query for the oldest key that starts with ``prefix``."""
    return Range(
        prefix, prefix_end(prefix), limit=1, sort_order=SortOrder.ASCEND, sort_target=SortTarget.CREATE
    )
