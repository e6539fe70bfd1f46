"""Opens a client for one command, after checking that a server can be reached.

Scripts need different exit codes for an unreachable server and a missing leader, but the client retries both until the
time limit. So :func:`dial` first connects to all servers, for at most ``--dial-timeout``. The command uses the
first connection that succeeds, which leads to the nearest server and saves a round trip.
"""

import asyncio
import contextlib
import logging
import random
import socket
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, NamedTuple, TypeVar, cast

from paxos_rsm.cli.failures import BadConnection, Failure, plain_reason
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.errors import ClientError, DeadlineExceeded, Unavailable, UnknownOutcome
from paxos_rsm.util.addresses import host_and_port, parse_address, socket_path
from paxos_rsm.wire.unix_sockets import short_path

if TYPE_CHECKING:
    import ssl

    from paxos_rsm.client import AsyncClient, MemberStatus

T = TypeVar("T")
OnConnection = Callable[[str, socket.socket], None]
"""Gets an endpoint and a TCP connection to it, from which nothing was read. The connection is closed afterwards."""

REDIAL_PAUSE_S = 0.1

QUORUM_ERRORS = (Unavailable, DeadlineExceeded, UnknownOutcome)
"""Errors that can be caused by a missing quorum."""

# Commands report in their own way that no server can be reached.
logging.getLogger("paxos_rsm.client.transport.outage").setLevel(logging.ERROR)


@contextlib.asynccontextmanager
async def connected(settings: GlobalOptions) -> "AsyncIterator[AsyncClient]":
    """Opens a client of the servers in ``settings``. Raises BadConnection if no server can be reached."""
    # Imported here so that help and completion do not load gRPC.
    from paxos_rsm.client import AsyncClient

    async with (
        dialled(settings, spread=True) as endpoints,
        AsyncClient(endpoints, timeout_s=settings.command_timeout_s) as client,
    ):
        try:
            yield client
        except ClientError as error:
            raise await _with_quorum_details(error, client, settings) from error


@contextlib.asynccontextmanager
async def dialled(settings: GlobalOptions, *, spread: bool = False) -> AsyncIterator[tuple[str, ...]]:
    """Waits until a server accepts a connection, and yields the endpoints for a client that reuses that connection.

    Among equally near servers, the first in the list wins, or a random one with ``spread``.
    """
    from paxos_rsm.client.transport.endpoints import Endpoint, parse_endpoints

    endpoints = settings.endpoints
    reached: dict[str, Endpoint] = {}  # the first to accept; an Endpoint is a str that can carry a connection
    with contextlib.ExitStack() as connections:

        def keep(endpoint: str, connection: socket.socket) -> None:
            if not reached:
                reached[endpoint] = parsed = parse_endpoints([endpoint])[0]
                if sys.platform != "win32":  # there, a socket can be registered with an event loop only once
                    parsed.dialled = [connections.enter_context(connection.dup())]

        order = random.sample(endpoints, len(endpoints)) if spread else endpoints
        await dial(order, settings.dial_timeout_s, keep)
        yield tuple(reached.get(each, each) for each in endpoints)


async def dial(endpoints: Sequence[str], timeout_s: float, on_connection: OnConnection | None = None) -> None:
    """Returns as soon as one endpoint accepts a connection. Raises BadConnection after ``timeout_s``."""
    deadline = time.monotonic() + timeout_s
    while True:
        attempts = [asyncio.create_task(_attempt(each, deadline, on_connection)) for each in endpoints]
        reasons = []
        for attempt in asyncio.as_completed(attempts):
            reason = await attempt
            if reason is None:
                for other in attempts:
                    other.cancel()
                return
            reasons.append(reason)
        if time.monotonic() + REDIAL_PAUSE_S >= deadline:
            raise BadConnection(
                f"no server could be reached ({'; '.join(sorted(reasons))}). Start a server there, or set --endpoints"
            )
        await asyncio.sleep(REDIAL_PAUSE_S)  # the server may be starting


async def open_streams(
    endpoint: str, tls: "ssl.SSLContext | None" = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connects to a host or a Unix socket. Raises OSError."""
    address = parse_address(endpoint)
    host, port = host_and_port(address)
    if (path := socket_path(address)) is None:
        return await asyncio.open_connection(host, port, ssl=tls)
    with short_path(path) as short:
        if sys.platform == "win32":
            raise AssertionError("short_path refuses every path on Windows")
        return await asyncio.open_unix_connection(short, ssl=tls, server_hostname=host if tls else None)


class _Unread(asyncio.Protocol):
    """Leaves the server's first bytes in the socket."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).pause_reading()


async def _attempt(endpoint: str, deadline: float, on_connection: OnConnection | None) -> str | None:
    """Returns why ``endpoint`` cannot be connected to, or None if it can."""
    address = parse_address(endpoint)
    try:
        async with asyncio.timeout(max(0.0, deadline - time.monotonic())):
            if socket_path(address) is None:
                loop = asyncio.get_running_loop()
                transport, _ = await loop.create_connection(_Unread, *host_and_port(address))
                if on_connection is not None:
                    on_connection(endpoint, transport.get_extra_info("socket"))
                transport.close()
            else:
                _, writer = await open_streams(endpoint)
                writer.close()
    except TimeoutError:
        return f"{endpoint}: connection timed out"
    except ConnectionRefusedError:
        return f"{endpoint}: connection refused"
    except OSError as error:
        return f"{endpoint}: {(error.strerror or str(error)).lower()}"
    return None


def run(settings: GlobalOptions, work: "Callable[[AsyncClient], Awaitable[T]]") -> T:
    async def main() -> T:
        async with connected(settings) as client:
            return await work(client)

    return asyncio.run(main())


DIFFERENT_CLUSTERS_REMEDY = (
    "Correct --endpoints. If these servers are meant to be one cluster, back up the one whose data you need, and "
    "restore that file on all of them with the same --initial-cluster (`paxos-rsm snapshot save`, `snapshot restore`)"
)


def different_clusters(rows: "Iterable[MemberStatus]") -> str:
    """Returns a message that lists the endpoints of each cluster, or "" if all that answer belong to one.

    Clusters that were founded with the same settings have the same ids. Their members differ in their incarnations.
    """

    def same_cluster(one: "MemberStatus", other: "MemberStatus") -> bool:
        is_duplicate = one.member_id == other.member_id and one.incarnation != other.incarnation
        return one.cluster_id == other.cluster_id and not is_duplicate

    clusters: list[list[MemberStatus]] = []
    for row in (each for each in rows if not each.error):
        for cluster in clusters:
            if all(same_cluster(row, each) for each in cluster):
                cluster.append(row)
                break
        else:
            clusters.append([row])
    if len(clusters) < 2:
        return ""
    listing = [f"{', '.join(row.endpoint for row in each)} (id {each[0].cluster_id:x})" for each in clusters]
    return f"the endpoints belong to {len(clusters)} different clusters, which share no data: {'; '.join(listing)}"


HIDDEN_MEMBERS = "the servers name the members only to a user who is logged in"


class VoterCount(NamedTuple):
    answering: int
    """Voters that answer this machine. Of hidden voters, those that a server hears."""
    total: int
    hidden: int
    """Voters that have no row, because the servers name the members only to users."""

    def __str__(self) -> str:
        return f"{self.answering} of {self.total} members answer{'s' * (self.answering == 1)}"


def _awaits_founders(rows: "Sequence[MemberStatus]") -> bool:
    """Whether a new cluster cannot form because one of its initial members does not answer.

    Two other kinds of server also report the role ``forming``. One has lost its snapshot, so its applied slot is below
    its compacted slot. The other is joining a cluster, and lists no member but itself.
    """
    return any(row.error and row.member_id for row in rows) and all(
        row.role == "forming" and row.applied_slot >= row.compacted_slot for row in rows if not row.error
    )


def count_voters(rows: "Sequence[MemberStatus]") -> VoterCount:
    """Counts the voters. If no server lists the members, each unreachable endpoint is assumed to be a voter."""
    has_member_list = _awaits_founders(rows) or any(row.voters and not row.hides_members for row in rows)
    voters = [row for row in rows if not row.learner and (row.member_id or not has_member_list)]
    answering = sum(not row.error for row in voters)
    # The server that hears most voters is right: the others may be cut off.
    best = max((row for row in rows if row.hides_members), key=lambda row: row.connected_voters, default=None)
    if best is None or best.voters <= len(voters):
        return VoterCount(answering, len(voters), 0)
    hidden = best.voters - len(voters)
    return VoterCount(max(answering, min(best.connected_voters, answering + hidden)), best.voters, hidden)


def missing_quorum(rows: "Sequence[MemberStatus]") -> str:
    """Returns a message with the number of members that answer and are needed, or "" if a quorum answers."""
    count = count_voters(rows)
    is_forming = count.answering > 0 and _awaits_founders(rows)
    needed = count.total if is_forming else count.total // 2 + 1
    if count.answering >= needed or not count.total:
        return ""
    absent = [
        f"{' at '.join(filter(None, (row.name, row.endpoint)))}: {plain_reason(row.error)}"
        for row in rows
        if row.error and not row.learner
    ]
    absent += [HIDDEN_MEMBERS] if count.hidden else []
    purpose = " to form the cluster" if is_forming else ""
    return f"there is no quorum: {count}, and {needed} are needed{purpose} ({'; '.join(absent)})"


async def _with_quorum_details(
    error: ClientError, client: "AsyncClient", settings: GlobalOptions
) -> Exception:
    """Returns ``error``, or a Failure that adds which members are missing for a quorum."""
    if not isinstance(error, QUORUM_ERRORS):
        return error
    try:
        rows = await client.status(timeout_s=min(settings.dial_timeout_s, settings.command_timeout_s))
    except ClientError:
        return error
    missing = missing_quorum(rows)
    return Failure(f"{missing}. {error}") if missing else error
