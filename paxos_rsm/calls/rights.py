"""The rights that methods need once access control is enabled, and their check.

This module has the table of the native services, and ``server/etcd/rights.py`` that of etcd's. A test compares both
with the descriptors of all services, and another one calls every method to make the table in ``SECURITY.md``.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from enum import Enum, auto
from typing import TypeAlias

from paxos_rsm.calls.callers.identity import Identities, claim_of, status_of
from paxos_rsm.calls.leadership import NO_LEADER, TIMED_OUT, Leadership
from paxos_rsm.calls.methods import parse
from paxos_rsm.calls.reads.queries import Queries, until_readable
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.errors import Unavailable
from paxos_rsm.machines.base import Caller
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.v1 import admin_pb2


class Need(Enum):
    """What a method requires: nothing, any user, the role ``root``, or a check by the service or state machine."""

    ANYBODY = auto()
    USER = auto()
    ROOT = auto()
    CHECKED = auto()


ANYBODY, USER, ROOT, CHECKED = Need

RightsTable: TypeAlias = Mapping[str, Mapping[str, Need | Callable[[bytes], Need]]]
"""Needs by service, without its package, and by method. A function derives the need from the request."""


def _status(request: bytes) -> Need:
    """Only a digest needs root: without one, Status says no more than ``/metrics``, and omits the members."""
    return ROOT if parse(admin_pb2.StatusRequest, request).digest else ANYBODY


NATIVE_RIGHTS: RightsTable = {
    "Session": {"Stream": CHECKED},
    "Admin": {
        "Status": _status,
        "Overview": USER,
        **dict.fromkeys(("Settings", "TakeSnapshot", "SetLogLevel", "Log", "ReportBackup"), ROOT),
    },
}


def _need_of(table: RightsTable, call: ServerCall) -> tuple[str, Need]:
    """Returns the service of a call, and the right that the call needs."""
    service, _, method = call.path.rpartition(".")[2].partition("/")  # from /package.Service/Method
    need = table.get(service, {}).get(method, ROOT)
    return service, need if isinstance(need, Need) else need(call.request)


async def check_rights(
    table: RightsTable,
    identities: Identities,
    caller_of: Callable[[ServerCall], Awaitable[Caller | None]],
    call: ServerCall,
) -> None:
    """Raises StatusError if the caller lacks the right that the table lists for the method, by default ROOT."""
    if not identities.is_on:
        return
    service, need = _need_of(table, call)
    if need in (ANYBODY, CHECKED):
        return
    caller = await caller_of(call)
    error = identities.refusal(caller, is_root=need is ROOT)
    # The state machine writes the audit records for allowed changes of access control.
    if identities.audit is not None and (error is not None or (need is ROOT and service != "Auth")):
        user = "" if caller is None else caller.user
        identities.audit.call(user, call.path, "" if error is None else error.message)
    if error is not None:
        raise status_of(error)


class NativeRights:
    def __init__(self, queries: Queries, tuning: Tuning) -> None:
        self._replica, self._identities = queries.replica, queries.identities
        self._leadership = Leadership(queries.replica, tuning)
        self._timeout_s = tuning.request_timeout_ms / 1000

    async def check(self, call: ServerCall) -> None:
        """Raises StatusError if the call is refused, and Unavailable if the server cannot know who is root."""
        if self._replica.waits_for_snapshot and _need_of(NATIVE_RIGHTS, call)[1] is ROOT:
            raise Unavailable(
                "this server waits for a snapshot, so it cannot check permissions; retry, or use another server"
            )
        await check_rights(NATIVE_RIGHTS, self._identities, self._caller_of, call)

    async def _caller_of(self, call: ServerCall) -> Caller | None:
        """Returns the caller. For an unknown token, first waits until the local state is up to date."""
        if self._identities.is_unknown(claim_of(call)):  # another server may have issued the token just now
            await self._leadership.require(call)
            try:
                async with asyncio.timeout(self._timeout_s):
                    await until_readable(self._replica)
            except TimeoutError:
                raise status_of(TIMED_OUT) from None
            except Unavailable:
                raise status_of(NO_LEADER) from None
        return self._identities.caller(call)
