"""AsyncClient, the client for asyncio.

Calls that are made in the same iteration of the event loop share a message. They take effect in the order in which they
were made.

After InvalidArgument, Unavailable, ResourceExhausted and DeadlineExceeded a change was *not* made. After UnknownOutcome
and SessionExpired it may have been. A cancelled caller (``asyncio.timeout``, ``wait_for``) does not learn the outcome;
its command is executed at most once.
"""

from __future__ import annotations

import logging
import math
import ssl
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from copy import copy
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn, Self, TypeVar, overload

from paxos_rsm._proto import kv_pb2
from paxos_rsm.client.commands import (
    ALL_KEYS,
    Kind,
    SortBy,
    checked_ttl,
    delete_of,
    get_of,
    get_query,
    kv_command,
    lease_id,
    open_result,
    put_of,
    put_request,
    range_bounds,
    range_query,
    range_request,
    range_result,
    to_bytes,
)
from paxos_rsm.client.core import ClientCore
from paxos_rsm.client.namespace import ROOT, Namespace
from paxos_rsm.client.recipe_client import RecipeClient
from paxos_rsm.client.transport.credentials import credentials_from
from paxos_rsm.client.transport.endpoints import ChannelFactory, parse_endpoints
from paxos_rsm.client.transport.session import SessionStream
from paxos_rsm.client.transport.wire import put_command
from paxos_rsm.client.types import DeleteResult, GetResult, LeaseRef, PutResult, RangeResult, StrOrBytes
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.util.arguments import checked_flag, checked_number, checked_timeout, is_seconds

if TYPE_CHECKING:  # methods import these when they need them
    import asyncio
    from datetime import tzinfo

    from paxos_rsm.client.coordination.barrier import AsyncBarrier
    from paxos_rsm.client.coordination.elections import AsyncElection
    from paxos_rsm.client.coordination.group import AsyncGroup
    from paxos_rsm.client.coordination.hold import AsyncHold
    from paxos_rsm.client.coordination.locks import AsyncLock, AsyncReadWriteLock, AsyncSemaphore
    from paxos_rsm.client.coordination.view import AsyncLiveView
    from paxos_rsm.client.leases import AsyncLease, GrantResult, TimeToLive
    from paxos_rsm.client.members import Change, Member, MemberRef, MemberStatus
    from paxos_rsm.client.overview import Overview
    from paxos_rsm.client.scan import AsyncScan
    from paxos_rsm.client.transport.reads import Answer
    from paxos_rsm.client.txn import Compare, Op, TxnBuilder, TxnResult
    from paxos_rsm.client.watch import AsyncWatch, Leave
    from paxos_rsm.objects.remote import AsyncObject
    from paxos_rsm.util.tls.tls import Tls

T = TypeVar("T")
PartitionT = TypeVar("PartitionT", bound=int | str | bytes)

IN_FLIGHT_MAX = 32_768
"""Must stay below the number of results that a server keeps for a session (SESSION_RESULTS_MAX)."""

WAIT_S_MAX = 60
"""Seconds after which servers answer a query that waits."""

log = logging.getLogger(__name__)


class AsyncClient:
    """A client of one cluster, for one event loop.

    ::

        async with AsyncClient(["127.0.0.1:2379", "127.0.0.1:2381"]) as kv:
            await kv.put("greeting", "hello")
            print((await kv.get("greeting")).value)

    On its first call, the client connects to one of ``endpoints``, and it fails over to another when that server fails.
    Pass the endpoints as a list or a comma-separated string of ``host:port`` or ``https://host:port``. A command is
    executed at most once, even if it has to be sent several times. After a fork, the child reconnects and holds none of
    the parent's locks.

    :param endpoints: if None, the client reads PAXOS_RSM_ENDPOINTS (default: ``127.0.0.1:2379``) and PAXOS_RSM_CACERT,
    _CERT, _KEY, _USER and _PASSWORD, as the command line does. Otherwise it ignores these variables.
    :param timeout_s: default timeout for a call, in seconds.
    :param session_timeout_s: seconds without contact after which the cluster expires this client's session. None uses
    the cluster's default.
    :param in_flight_max: maximum number of commands that are sent and not yet answered. Further calls wait.
    :param cluster_id: the only cluster that the client accepts. With 0, it accepts the cluster of the first server that
    answers, and any replacement restored from that cluster's backup.
    :param refresh_endpoints_s: minimum seconds between updates of the list of servers, which happen when the client
    connects. With None, only :meth:`refresh_endpoints` updates the list.
    :param tls: TLS files, or an SSL context that only this client uses. https:// endpoints work without it if a CA
    trusted by the system signed the servers' certificates. http:// endpoints ignore it.
    :param user: the user to log in as, with ``password``. Both are ignored unless access control is enabled. A client
    with a certificate needs neither.
    :param channel_factory: makes the client use grpcio. It is called as ``channel_factory(target, options=[...])`` for
    each connection, and returns a ``grpc.aio`` channel. It decides TLS, so ``tls`` and https:// are refused with it.
    """

    def __init__(
        self,
        endpoints: Sequence[str] | str | None = None,
        *,
        timeout_s: float = 5.0,
        session_timeout_s: float | None = None,
        in_flight_max: int = 8_192,
        cluster_id: int = 0,
        refresh_endpoints_s: float | None = None,
        tls: Tls | ssl.SSLContext | None = None,
        user: str | None = None,
        password: str | None = None,
        channel_factory: ChannelFactory | None = None,
    ) -> None:
        self.timeout_s = checked_timeout(timeout_s)
        if not 1 <= in_flight_max <= IN_FLIGHT_MAX:
            raise InvalidArgument(f"in_flight_max={in_flight_max!r} is not within 1..{IN_FLIGHT_MAX}")
        if not 0 <= cluster_id < 2**64:
            raise InvalidArgument(f"cluster_id={cluster_id!r} is not a cluster's id")
        if session_timeout_s is not None and not 0.001 <= session_timeout_s < 2**32 / 1000:
            raise InvalidArgument(f"session_timeout_s={session_timeout_s!r} is not a time in seconds")
        if refresh_endpoints_s is not None and not refresh_endpoints_s >= 0:
            raise InvalidArgument(f"refresh_endpoints_s={refresh_endpoints_s!r} is not a time in seconds")
        if endpoints is None:
            from paxos_rsm.client.environment import endpoints_from_environment

            addresses = endpoints_from_environment(tls, user, password, channel_factory)
        else:
            credentials = credentials_from(user, password)
            addresses = parse_endpoints(endpoints, tls, credentials, factory=channel_factory)
        self._session = SessionStream(
            addresses,
            in_flight_max=in_flight_max,
            session_timeout_ms=round((session_timeout_s or 0) * 1000),
            cluster_id=cluster_id or max(each.cluster_id for each in addresses),
        )
        self._core = ClientCore(addresses, self._session, refresh_endpoints_s)
        self._set_namespace(ROOT)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __copy__(self) -> Self:
        copied = object.__new__(type(self))
        vars(copied).update(vars(self))
        return copied

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            f"a {type(self).__name__} has connections, so it cannot be pickled: create one in the other process"
        )

    @property
    def endpoints(self) -> tuple[str, ...]:
        """Addresses of the servers: ``host:port``, or ``https://host:port`` with TLS."""
        return self._core.endpoints

    async def close(self) -> None:
        """Releases locks, resigns from elections, and closes the connections. Does nothing on a :meth:`namespace`.

        Other leases are left to expire, and calls in progress fail.
        """
        if self._namespace is ROOT:
            await self._core.close()

    def namespace(self, prefix: StrOrBytes, *, objects: bool | None = None) -> AsyncClient:
        """Returns a view of this client that adds ``prefix`` to every key it uses and removes it from every result.

        This includes ranges, transactions, watches, locks and elections. The view shares this client's connections.

        Replicated objects are shared between namespaces, and the first use of one logs a warning. ``objects=False``
        suppresses the warning. With ``objects=True``, object names are prefixed too. In the namespace ``staging/``, for
        example, ``shop`` becomes ``staging/shop`` and ``carts/42`` becomes ``carts/staging/42``. Nested views inherit
        the choice.
        """
        view: AsyncClient = copy(self)
        view._set_namespace(self._namespace.within(prefix, objects))
        return view

    def _set_namespace(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self._strip = namespace.length
        self._key: Callable[[StrOrBytes], bytes] = to_bytes if namespace is ROOT else namespace.key

    # ---- keys --------------------------------------------------------------------------------------------

    async def put(
        self,
        key: StrOrBytes,
        value: StrOrBytes = b"",
        *,
        lease: LeaseRef = 0,
        prev_kv: bool = False,
        ignore_value: bool = False,
        ignore_lease: bool = False,
        timeout_s: float | None = None,
    ) -> PutResult:
        """Writes a key. With ``prev_kv``, the result includes the previous version.

        ::

            await kv.put("greeting", "hello")

        The key is attached to ``lease`` and deleted when the lease ends. Without ``lease``, the key is detached from
        its old lease. ``ignore_value`` keeps the current value, and ``ignore_lease`` keeps the current lease. Raises
        LeaseNotFound if the lease does not exist, and InvalidArgument if either option is used on a missing key.
        """
        if lease != 0 or prev_kv or ignore_value or ignore_lease:
            request = put_request(self._key(key), value, lease, prev_kv, ignore_value, ignore_lease)
            command = kv_pb2.KvCommand(put=request).SerializeToString()
        else:
            command = put_command(self._key(key), to_bytes(value, "a value"))
        raw = await self._session.submit(command, self._timeout(timeout_s))
        return put_of(open_result(raw, "put").put, self._strip)

    async def get(
        self,
        key: StrOrBytes,
        *,
        revision: int = 0,
        serializable: bool = False,
        timeout_s: float | None = None,
    ) -> GetResult:
        """Reads a key, optionally at a past ``revision``. The result's value is None if the key does not exist.

        The read is linearizable. With ``serializable`` the connected server answers at once from its own state, which
        may be stale. Raises Compacted for a compacted revision, and OutOfRange for a future one.
        """
        query = get_query(self._key(key), revision, serializable)
        answer = await self._session.query(query, serializable, self._timeout(timeout_s))
        found = open_result(answer.result, "range").range
        return get_of(to_bytes(key), found, answer.applied_slot, answer.leader_age_ms)

    async def range(
        self,
        key: StrOrBytes | None = None,
        end: StrOrBytes | None = None,
        *,
        prefix: StrOrBytes | None = None,
        limit: int = 0,
        revision: int = 0,
        sort_by: SortBy | None = None,
        descending: bool = False,
        keys_only: bool = False,
        count_only: bool = False,
        serializable: bool = False,
        min_mod_revision: int = 0,
        max_mod_revision: int = 0,
        min_create_revision: int = 0,
        max_create_revision: int = 0,
        timeout_s: float | None = None,
    ) -> RangeResult:
        """Reads the keys from ``key`` to ``end`` (exclusive), all keys that start with ``prefix``, or all keys.

        A ``key`` without ``end``, or with an empty one, selects a single key. ``end=b"\\0"`` means no upper bound. Keys
        are sorted by name, or by ``sort_by``. The ``min_`` and ``max_`` arguments filter keys by revision, and 0
        disables a filter. See :meth:`get` for the other arguments, and :meth:`scan` for ranges of unknown size.
        """
        request = range_request(
            self._namespace.bounds(range_bounds(key, end, prefix) or ALL_KEYS),
            limit=limit,
            revision=revision,
            sort_by=sort_by,
            descending=descending,
            keys_only=keys_only,
            count_only=count_only,
            serializable=serializable,
            min_mod_revision=min_mod_revision,
            max_mod_revision=max_mod_revision,
            min_create_revision=min_create_revision,
            max_create_revision=max_create_revision,
        )
        answer = await self._session.query(range_query(request), serializable, self._timeout(timeout_s))
        return await range_result(answer, self._strip)

    def scan(
        self,
        key: StrOrBytes | None = None,
        end: StrOrBytes | None = None,
        *,
        prefix: StrOrBytes | None = None,
        page: int = 1_000,
        revision: int = 0,
        descending: bool = False,
        keys_only: bool = False,
        serializable: bool = False,
        timeout_s: float | None = None,
    ) -> AsyncScan:
        """Iterates over a range of any size, in key order, as it is now or was at ``revision``.

        ::

            async for kv in client.scan(prefix="jobs/"):
                print(kv.key, kv.value)

        It reads pages of up to ``page`` keys, all at the same revision. ``timeout_s`` applies to each page. Raises
        Compacted if the revision is compacted during the scan.
        """
        from paxos_rsm.client.scan import AsyncScan

        timeout, session = self._timeout(timeout_s), self._session
        request = range_request(
            self._namespace.bounds(range_bounds(key, end, prefix) or ALL_KEYS),
            revision=revision,
            descending=descending,
            keys_only=keys_only,
            serializable=serializable,
        )
        return AsyncScan(partial(session.query, timeout_s=timeout), request, page, self._namespace)

    async def delete(
        self,
        key: StrOrBytes | None = None,
        end: StrOrBytes | None = None,
        *,
        prefix: StrOrBytes | None = None,
        prev_kv: bool = False,
        timeout_s: float | None = None,
    ) -> DeleteResult:
        """Deletes one key, the keys from ``key`` to ``end`` (exclusive), or all that start with ``prefix``.

        Returns the number of deleted keys, as an int. With ``prev_kv``, its ``prev_kvs`` are the deleted keys.
        """
        bounds = range_bounds(key, end, prefix)
        if bounds is None:
            raise InvalidArgument("no key was given; give prefix='' to delete all keys")
        start, range_end = self._namespace.bounds(bounds)
        fields = {"key": start, "range_end": range_end, "prev_kv": checked_flag("prev_kv", prev_kv)}
        result = await self._execute("delete_range", timeout_s, **fields)
        return delete_of(result.delete_range, self._strip)

    async def compare_and_swap(
        self,
        key: StrOrBytes,
        expected: StrOrBytes | None,
        new: StrOrBytes,
        *,
        lease: LeaseRef = 0,
        ignore_lease: bool = False,
        timeout_s: float | None = None,
    ) -> bool:
        """Writes ``new`` if the current value is ``expected``, and returns whether it did.

        An ``expected`` of None means that the key must not exist. Like :meth:`put`, this call attaches the key to
        ``lease``, or else detaches it from its old lease, so that it no longer expires. ``ignore_lease`` keeps the
        current lease.
        """
        from paxos_rsm.client.txn import Compare, Op

        put = Op.put(key, new, lease=lease, ignore_lease=ignore_lease)
        if ignore_lease and expected is None:
            raise InvalidArgument(
                "a key that does not exist has no lease to keep; give lease=, not ignore_lease"
            )
        condition = Compare.missing(key) if expected is None else Compare.value(key, "==", expected)
        return (await self._txn([condition], [put], [], timeout_s)).succeeded

    @overload
    def txn(self, *, timeout_s: float | None = None) -> TxnBuilder[Coroutine[Any, Any, TxnResult]]: ...

    @overload
    def txn(
        self,
        compares: Sequence[Compare],
        success: Sequence[Op],
        failure: Sequence[Op] = (),
        *,
        timeout_s: float | None = None,
    ) -> Coroutine[Any, Any, TxnResult]: ...

    def txn(
        self,
        compares: Sequence[Compare] | None = None,
        success: Sequence[Op] = (),
        failure: Sequence[Op] = (),
        *,
        timeout_s: float | None = None,
    ) -> Coroutine[Any, Any, TxnResult] | TxnBuilder[Coroutine[Any, Any, TxnResult]]:
        """Executes ``success`` if all ``compares`` hold, otherwise ``failure``, as one atomic step.

        ::

            await kv.txn([Compare.value("owner", "==", "me")], [Op.put("job", "done")], [Op.get("owner")])

        Pass lists or tuples. Iterators are rejected, because they would be exhausted if you retried the transaction.
        Called without lists, the method returns a builder:
        ``await kv.txn().when(...).then(...).otherwise(...).commit()``.
        """
        from paxos_rsm.client.txn import builder_of

        if compares is None:
            return builder_of(self._txn, success, failure, timeout_s)
        return self._txn(compares, success, failure, timeout_s)

    async def _txn(
        self,
        compares: Sequence[Compare],
        success: Sequence[Op],
        failure: Sequence[Op],
        timeout_s: float | None,
    ) -> TxnResult:
        from paxos_rsm.client.txn import for_old_servers, txn_command, txn_result

        command, reads_only = txn_command(compares, success, failure, self._namespace)
        # The caller may change its lists meanwhile.
        compares, success, failure = tuple(compares), tuple(success), tuple(failure)
        timeout = self._timeout(timeout_s)
        if reads_only:
            raw = (await self._session.query(command, False, timeout)).result
        else:
            raw = await self._session.submit(command, timeout)
        try:
            return txn_result(raw, success, failure, self._strip)
        except InvalidArgument as error:
            if not (success := for_old_servers(success, error)):
                raise
        return await self._txn(compares, success, failure, timeout_s)

    async def compact(self, revision: int, *, timeout_s: float | None = None) -> None:
        """Discards the history before ``revision``.

        Raises Compacted if that history is already gone, and OutOfRange if the revision is in the future.
        """
        await self._execute("compact", timeout_s, revision=checked_number("revision", revision))

    # ---- watches -----------------------------------------------------------------------------------------

    def watch(
        self,
        key: StrOrBytes | None = None,
        end: StrOrBytes | None = None,
        *,
        prefix: StrOrBytes | None = None,
        start_revision: int = 0,
        prev_kv: bool = False,
        progress: bool = False,
        leave_out: Leave | Iterable[Leave] = (),
        timeout_s: float | None = None,
    ) -> AsyncWatch:
        """Watches a key, a range, or all keys. Reports each change once, in order, across server failures.

        ::

            async with kv.watch(prefix="jobs/") as watch:
                async for event in watch:
                    print(event.kind, event.key, event.value)

        ``start_revision`` is the first revision to report, or 0 for new changes only. ``prev_kv`` adds the previous
        version of the key to each event. ``progress`` requests a periodic ``"progress"`` event while nothing changes.
        ``leave_out`` filters out ``"put"`` or ``"delete"`` events. ``timeout_s`` limits the wait for a server to create
        the watch.

        This call does not start the watch. It starts when you enter its block, call ``start()`` or first wait for an
        event.
        """
        from paxos_rsm._proto.watch_pb2 import WatchCreateRequest
        from paxos_rsm.client.subscription import Subscription
        from paxos_rsm.client.watch import AsyncWatch, filters_of

        if type(start_revision) is not int or not 0 <= start_revision < 2**63:
            raise InvalidArgument(f"start_revision={start_revision!r} is not a revision")
        start, range_end = self._namespace.bounds(range_bounds(key, end, prefix) or ALL_KEYS)
        if not start and not range_end:
            raise InvalidArgument("the key is empty; give prefix='' to watch all keys")
        request = WatchCreateRequest(
            key=start,
            range_end=range_end,
            start_revision=start_revision,
            filters=filters_of(leave_out),
            prev_kv=checked_flag("prev_kv", prev_kv),
            progress_notify=checked_flag("progress", progress),
            fragment=True,
        )
        return AsyncWatch(self._core.watches, Subscription(request, self._strip), self._timeout(timeout_s))

    # ---- leases ------------------------------------------------------------------------------------------

    def lease(self, ttl_s: int, *, id: int = 0, timeout_s: float | None = None) -> AsyncLease:
        """Returns a lease that keeps itself alive. ``async with`` (or ``grant()``) grants it and revokes it at the end.

        ``ttl_s`` is the time to live in whole seconds, which the cluster may increase. ``id`` is the lease ID, or 0 to
        have one assigned. ``timeout_s`` applies to granting and revoking.
        """
        from paxos_rsm.client.leases import AsyncLease

        return AsyncLease(self._core, ttl_s, id, self._timeout(timeout_s))

    async def grant(self, ttl_s: int, *, id: int = 0, timeout_s: float | None = None) -> GrantResult:
        """Grants a lease that expires after ``ttl_s`` seconds unless you call :meth:`keep_alive_once` in time.

        Raises InvalidArgument if ``id`` is already in use, and OutOfRange if ``ttl_s`` is too long.
        """
        from paxos_rsm.client.leases import GrantResult
        from paxos_rsm.locking.lease_ids import with_lease_id

        result = await with_lease_id(
            lease_id(id),
            lambda number: self._execute("lease_grant", timeout_s, ID=number, TTL=checked_ttl(ttl_s)),
        )
        return GrantResult(result.lease_grant.ID, result.lease_grant.TTL)

    async def revoke(self, lease: LeaseRef, *, timeout_s: float | None = None) -> None:
        """Revokes a lease and deletes its keys. Raises LeaseNotFound if the lease does not exist."""
        await self._execute("lease_revoke", timeout_s, ID=lease_id(lease))

    async def keep_alive_once(self, lease: LeaseRef, *, timeout_s: float | None = None) -> int:
        """Renews a lease. Returns its TTL in seconds, or 0 if the lease does not exist."""
        return (await self._execute("lease_keep_alive", timeout_s, ID=lease_id(lease))).lease_keep_alive.TTL

    async def time_to_live(
        self, lease: LeaseRef, *, keys: bool = False, timeout_s: float | None = None
    ) -> TimeToLive:
        """Returns a lease's remaining time and, with ``keys``, its keys. The result is falsy if there is no lease."""
        from paxos_rsm.client import leases

        keys = checked_flag("keys", keys)
        result = await leases.time_to_live(self._core.calls, lease_id(lease), keys, self._timeout(timeout_s))
        return replace(result, keys=self._namespace.strip(result.keys))

    async def leases(self, *, timeout_s: float | None = None) -> list[int]:
        """Returns the IDs of all leases, sorted."""
        from paxos_rsm.client import leases

        return await leases.list_leases(self._core.calls, self._timeout(timeout_s))

    # ---- locks and elections -----------------------------------------------------------------------------

    def lock(
        self,
        name: StrOrBytes,
        *,
        ttl_s: int = 10,
        lease: AsyncLease | None = None,
        raise_if_lost: bool = False,
        timeout_s: float | None = None,
        owner: StrOrBytes | None = None,
        max_hold_s: float | None = None,
    ) -> AsyncLock:
        """Returns a cluster-wide mutual exclusion lock with a fencing token.

        ::

            async with kv.lock("locks/printer") as lock:
                await lock.guard(print_it(fence=lock.fencing_token))

        The lock is released ``ttl_s`` seconds after its holder dies or loses contact. Pass ``lease`` to use an existing
        lease instead of a new one. With ``raise_if_lost``, leaving the block raises LeaseLost if the lock was lost.
        ``timeout_s`` is how long to wait for other holders before raising Busy, and 0 means no waiting. ``owner`` is
        the holder name that other clients see, by default the host name and process ID.

        ``max_hold_s`` seconds after its admission, a holder loses the lock, even though its work may still be running.
        The client then logs a warning, sets ``lost`` and deletes the key. By default there is no limit.

        The lock is also a decorator, and callers may share it. The keys have etcd's format, NAME/LEASE, so etcd's own
        lock command respects the lock.
        """
        from paxos_rsm.client.coordination.hold_request import HoldRequest
        from paxos_rsm.client.coordination.locks import AsyncLock

        claim = HoldRequest(RecipeClient(self), to_bytes(name, "a name"), ttl_s, lease, max_hold_s=max_hold_s)
        return AsyncLock(claim, raise_if_lost, timeout_s, owner)

    def semaphore(
        self,
        name: StrOrBytes,
        limit: int,
        *,
        ttl_s: int = 10,
        lease: AsyncLease | None = None,
        raise_if_lost: bool = False,
        timeout_s: float | None = None,
        owner: StrOrBytes | None = None,
        max_hold_s: float | None = None,
    ) -> AsyncSemaphore:
        """Returns a lock that admits up to ``limit`` holders, in order of arrival. See :meth:`lock`.

        Each caller applies its own limit, so the limit can change during a rolling deployment.
        """
        from paxos_rsm.client.coordination.hold_request import HoldRequest
        from paxos_rsm.client.coordination.locks import AsyncSemaphore, up_to

        name = to_bytes(name, "a name")
        claim = HoldRequest(RecipeClient(self), name, ttl_s, lease, up_to(limit), max_hold_s)
        return AsyncSemaphore(claim, raise_if_lost, timeout_s, owner)

    def read_write_lock(
        self,
        name: StrOrBytes,
        *,
        ttl_s: int = 10,
        lease: AsyncLease | None = None,
        raise_if_lost: bool = False,
        timeout_s: float | None = None,
        owner: StrOrBytes | None = None,
        max_hold_s: float | None = None,
    ) -> AsyncReadWriteLock:
        """Returns a lock for many readers or one writer. First come, first served. See :meth:`lock`.

        ::

            schema = kv.read_write_lock("schema")
            async with schema.read():
                ...
        """
        from paxos_rsm.client.coordination.locks import AsyncReadWriteLock

        lock = self.lock(
            name,
            ttl_s=ttl_s,
            lease=lease,
            raise_if_lost=raise_if_lost,
            timeout_s=timeout_s,
            owner=owner,
            max_hold_s=max_hold_s,
        )
        return AsyncReadWriteLock(lock)

    def election(
        self,
        name: StrOrBytes,
        *,
        ttl_s: int = 10,
        lease: AsyncLease | None = None,
        raise_if_lost: bool = False,
    ) -> AsyncElection:
        """Returns an election, in which one candidate leads and any client can see which. See :meth:`lock`."""
        from paxos_rsm.client.coordination.elections import AsyncElection
        from paxos_rsm.client.coordination.hold_request import HoldRequest

        claim = HoldRequest(RecipeClient(self), to_bytes(name, "a name"), ttl_s, lease)
        return AsyncElection(claim, raise_if_lost)

    # ---- groups, barriers and views ----------------------------------------------------------------------

    def group(
        self, name: StrOrBytes, member: str | None = None, *, value: StrOrBytes = b"", ttl_s: int = 10
    ) -> AsyncGroup:
        """Returns a group of processes. Inside the block, this process is a member and can see all the others.

        ::

            async with kv.group("workers", "w1", value="10.0.0.5:80") as group:
                print(group.members)

        The process registers under the name ``member``, and registers again after an outage or if its key is deleted.
        If two processes use one name, the last to join owns it. Without ``member``, the process only observes. A member
        that dies or loses contact is removed after ``ttl_s`` seconds.
        """
        from paxos_rsm.client.coordination.group import AsyncGroup

        return AsyncGroup(self, name, member, value, ttl_s)

    def barrier(self, name: StrOrBytes, parties: int, *, ttl_s: int = 10) -> AsyncBarrier:
        """Returns a reusable barrier, which lets ``parties`` callers of ``wait`` pass together.

        ::

            index = await kv.barrier("epoch", 4).wait(timeout_s=60)

        A party that gave up does not count. A party that dies stops counting after ``ttl_s`` seconds.
        """
        from paxos_rsm.client.coordination.barrier import AsyncBarrier

        return AsyncBarrier(self, name, parties, ttl_s)

    async def update(
        self,
        key: StrOrBytes,
        change: Callable[[bytes | None], StrOrBytes | Awaitable[StrOrBytes]],
        *,
        timeout_s: float | None = None,
    ) -> bytes:
        """Atomically replaces a value with ``change(value)``, and returns the new value. Keeps the key's lease.

        ::

            await kv.update("orders", lambda old: str(int(old or 0) + 1))

        ``change`` gets None if the key does not exist. It is called again if another client has written meanwhile, so
        it must have no side effects. It is not called again after UnknownOutcome. ``timeout_s`` applies to each
        request. If you pass it, no new attempt starts once that time has elapsed.
        """
        from paxos_rsm.client.coordination.update import Update

        return await Update(self, key, change, timeout_s).run()

    @overload
    async def view(
        self, prefix: StrOrBytes, *, wait: bool = True, timeout_s: float | None = None
    ) -> AsyncLiveView[bytes]: ...

    @overload
    async def view(
        self, prefix: StrOrBytes, *, type: type[T], wait: bool = True, timeout_s: float | None = None
    ) -> AsyncLiveView[T]: ...

    @overload
    async def view(
        self, prefix: StrOrBytes, *, type: Any, wait: bool = True, timeout_s: float | None = None
    ) -> AsyncLiveView[Any]: ...

    async def view(
        self, prefix: StrOrBytes, *, type: Any = bytes, wait: bool = True, timeout_s: float | None = None
    ) -> AsyncLiveView[Any]:
        """Reads the keys that start with ``prefix``, and returns a read-only mapping that stays up to date.

        ::

            flags = await kv.view("flags/", type=Flag)
            await flags.put("beta", Flag(enabled=True))
            print(flags["beta"].enabled)

        ``type`` is a dataclass, a pydantic model or a JSON type such as ``dict[str, int]``; values are then stored as
        JSON. Reading the mapping makes no network call. ``timeout_s`` applies to each page of the first read.

        With ``wait=False`` the call returns at once, even during an outage. The view is then empty, and ``is_loaded``
        is False, until its first read has succeeded.
        """
        from paxos_rsm.client.coordination.view import AsyncLiveView, follower_of

        view = AsyncLiveView[Any](self, prefix, type)
        wait = checked_flag("wait", wait)
        await follower_of(view).start(self._timeout(timeout_s), wait)
        return view

    # ---- work that moves between processes ----------------------------------------------------------------

    async def run_as_leader(
        self,
        name: StrOrBytes,
        work: Callable[[AsyncHold], Awaitable[Any]],
        *,
        ttl_s: int = 10,
        grace_s: float = 10.0,
        owner: StrOrBytes | None = None,
    ) -> None:
        """Calls ``work(lock)`` while this process leads, and campaigns again after any loss or outage.

        ::

            await kv.run_as_leader("beat", work)

        When ``work`` must stop, ``lock.lost`` is set, and AsyncClient cancels it. The call returns when the client is
        closed, or when ``work`` returns while it leads. LeaseLost, Unavailable, DeadlineExceeded and UnknownOutcome
        from ``work`` are logged. Any other exception ends the call and frees the lock.

        A dead leader is replaced after ``ttl_s`` seconds. When the client is closed or the call is interrupted,
        ``work`` has ``grace_s`` seconds to return, during which the lock stays valid. See :meth:`lock` for ``owner``.
        """
        from paxos_rsm.client.coordination.leader import lead
        from paxos_rsm.client.coordination.runner import Runner

        await Runner(self, name, work, ("lock",), ttl_s, grace_s, owner).run(lead)

    async def run_partitions(
        self,
        name: StrOrBytes,
        partitions: Iterable[PartitionT],
        work: Callable[[PartitionT, AsyncHold], Awaitable[Any]],
        *,
        ttl_s: int = 10,
        grace_s: float = 10.0,
        owner: StrOrBytes | None = None,
    ) -> None:
        """Calls ``work(partition, lock)`` for each partition that this process owns, until the client is closed.

        ::

            await kv.run_partitions("billing", range(12), work)

        A partition is an int, a str or bytes. The processes that use ``name`` share the partitions evenly. When a
        partition moves, its next owner starts after ``work`` has returned here. If ``work`` returns without being told
        to stop, it is called again after a second. See :meth:`run_as_leader` for errors and the other arguments.
        """
        from paxos_rsm.client.coordination.partitions import by_name, share
        from paxos_rsm.client.coordination.runner import Runner

        runner = Runner(self, name, work, ("partition", "lock"), ttl_s, grace_s, owner)
        await runner.run(partial(share, by_name(partitions)))

    async def run_every(
        self,
        name: StrOrBytes,
        interval_s: float,
        work: Callable[[float, AsyncHold], Awaitable[Any]],
        *,
        repeat: bool = True,
        max_hold_s: float | None = None,
        ttl_s: int = 10,
        grace_s: float = 10.0,
        owner: StrOrBytes | None = None,
    ) -> None:
        """Calls ``work(scheduled_at, lock)`` once in each interval, in one of the processes that use ``name``.

        ::

            await kv.run_every("report", 3600, work)

        ``scheduled_at`` is the start of the interval in seconds since 1970, by a server's clock. Runs never overlap,
        and missed intervals are skipped. An exception in ``work`` is logged, and the run counts as done. With
        ``repeat``, another process repeats a run whose process died, or that was told to stop. The call returns when
        the client is closed. See :meth:`run_as_leader` for the other arguments. After ``max_hold_s``, a run loses its
        lock. Even if it does not stop, other processes then continue at once, and this one after ``grace_s``.
        """
        from paxos_rsm.client.coordination.intervals import Timetable, follow
        from paxos_rsm.client.coordination.runner import Runner

        runner = Runner(self, name, work, ("scheduled_at", "lock"), ttl_s, grace_s, owner, max_hold_s)
        await runner.run(partial(follow, Timetable(self, name, interval_s, repeat=repeat)))

    async def run_cron(
        self,
        name: StrOrBytes,
        expression: str,
        work: Callable[[float, AsyncHold], Awaitable[Any]],
        *,
        tz: str | tzinfo = "UTC",
        max_delay_s: float = 3600,
        repeat: bool = True,
        max_hold_s: float | None = None,
        ttl_s: int = 10,
        grace_s: float = 10.0,
        owner: StrOrBytes | None = None,
    ) -> None:
        """Calls ``work(scheduled_at, lock)`` on a cron schedule, in one of the processes that use ``name``.

        ::

            await kv.run_cron("report", "30 2 * * *", work, tz="Europe/Berlin")

        The first run is at the next scheduled time. A missed run is made up once, if it is less than ``max_delay_s``
        late. Daylight saving time follows Debian's cron. Needs the extra ``cron``. Raises InvalidArgument for a bad
        expression or time zone. See :meth:`run_every` for the guarantees and the other arguments.
        """
        from paxos_rsm.client.coordination.cron import CronTimetable
        from paxos_rsm.client.coordination.intervals import follow
        from paxos_rsm.client.coordination.runner import Runner

        runner = Runner(self, name, work, ("scheduled_at", "lock"), ttl_s, grace_s, owner, max_hold_s)
        await runner.run(partial(follow, CronTimetable(self, name, expression, tz, max_delay_s, repeat)))

    # ---- any state machine -------------------------------------------------------------------------------

    async def submit(self, command: bytes, *, timeout_s: float | None = None) -> bytes:
        """Executes a command on the servers' state machine, exactly once, and returns its result."""
        return await self._session.submit(_checked_bytes(command), self._timeout(timeout_s))

    async def query(
        self, request: bytes, *, serializable: bool = False, wait_s: float = 0, timeout_s: float | None = None
    ) -> bytes:
        """Queries the servers' state machine without changing it. See :meth:`get` for ``serializable``.

        With ``wait_s``, the server waits up to that many seconds (at most 60) for a non-empty answer; see
        ``ObservableStateMachine``. ``timeout_s`` starts counting after the wait.
        """
        return (await self._query(request, serializable, timeout_s, wait_s)).result

    def _query(
        self, request: bytes, serializable: bool, timeout_s: float | None, wait_s: float = 0
    ) -> asyncio.Future[Answer]:
        """Checks and queues a query. A query that waits uses a separate stream, which tolerates longer silence."""
        wait_ms = _checked_wait_ms(wait_s)
        serializable = checked_flag("serializable", serializable)
        session = self._core.waiting if wait_ms else self._session
        timeout = self._timeout(timeout_s) + wait_s
        return session.query(_checked_bytes(request), serializable, timeout, wait_ms)

    def object(
        self, cls: type[T], name: str = "", *, serializable: bool = False, timeout_s: float | None = None
    ) -> AsyncObject[T]:
        """Returns a handle to a replicated object, which must be of the given class; see ``paxos_rsm.objects``.

        ::

            inventory = client.object(Inventory)
            await inventory.call(Inventory.add, "bolt", 3)

        ``name`` is the name in the servers' ``--object`` setting, or empty if they run only this object
        (``--machine``). For a folder such as ``--object carts/=...``, append any text, as in ``carts/42``. With
        ``serializable``, the connected server answers queries at once from its own state, which may be stale.
        """
        from paxos_rsm.objects.remote import AsyncObject

        namespace = self._namespace
        if namespace.prefix and namespace.objects is None and not self._core.has_warned_of_shared_objects:
            self._core.has_warned_of_shared_objects = True
            log.warning(
                "the object %r is shared with other namespaces. Write namespace(prefix, objects=True) to separate "
                "them, or objects=False to share them",
                name,
            )
        calls = _ObjectCalls(self, self._core, self._query, self._timeout)
        return AsyncObject(calls, cls, name, serializable, timeout_s, namespace.of_objects)

    # ---- the cluster -------------------------------------------------------------------------------------

    async def members(self, *, timeout_s: float | None = None) -> list[Member]:
        """Returns the members of the cluster, sorted by name."""
        from paxos_rsm.client.members import list_members

        return await list_members(self._core.calls, self._timeout(timeout_s))

    async def member_add(
        self, peer_url: str, *, learner: bool = False, timeout_s: float | None = None
    ) -> Member:
        """Adds a member. Afterwards, start its server with ``--initial-cluster-state existing``.

        The member first receives the log as a learner, without a vote. It becomes a voter once it has caught up. With
        ``learner``, it waits for :meth:`member_promote` instead. Raises InvalidArgument if the cluster refuses the
        change.
        """
        from paxos_rsm.client.members import add_member, member_of, members_of

        learner = checked_flag("learner", learner)
        answer = await add_member(self._core.calls, _checked_url(peer_url), learner, self._timeout(timeout_s))
        self._core.use_members(members_of(answer.members))
        return member_of(answer.member)

    async def member_remove(self, member: MemberRef, *, timeout_s: float | None = None) -> list[Member]:
        """Permanently removes a member, given by ID or name, and returns the remaining members sorted by name.

        The removed member's server stops.
        """
        return await self._change_member("MemberRemove", member, timeout_s)

    async def member_update(
        self, member: MemberRef, peer_url: str, *, timeout_s: float | None = None
    ) -> list[Member]:
        """Changes the peer URL of a member. Returns all members, sorted by name."""
        return await self._change_member("MemberUpdate", member, timeout_s, peerURLs=[_checked_url(peer_url)])

    async def member_promote(self, member: MemberRef, *, timeout_s: float | None = None) -> list[Member]:
        """Promotes a learner to a voter, and returns all members sorted by name.

        Raises InvalidArgument if the learner has not caught up.
        """
        return await self._change_member("MemberPromote", member, timeout_s)

    async def _change_member(
        self, change: Change, member: MemberRef, timeout_s: float | None, **fields: Any
    ) -> list[Member]:
        """Applies a membership change, updates this client's endpoints, and returns the new members."""
        from paxos_rsm.client.members import change_member, members_of

        answer = await change_member(self._core.calls, member, change, self._timeout(timeout_s), **fields)
        members = members_of(answer.members)
        self._core.use_members(members)
        return members

    async def move_leader(self, to: MemberRef | None = None, *, timeout_s: float | None = None) -> int:
        """Transfers the leadership to another voter, given by id or name, or to the most up-to-date one.

        Returns the id of the new leader. Raises InvalidArgument if that voter cannot lead, and Unavailable if the
        transfer fails for another reason.
        """
        from paxos_rsm.client.members import move_leader

        return (await move_leader(self.endpoints, to, self._timeout(timeout_s))).after

    async def refresh_endpoints(self, *, timeout_s: float | None = None) -> tuple[str, ...]:
        """Adds the members' client URLs to the endpoints that were given to this client. Returns the new list."""
        return await self._core.refresh_endpoints(self._timeout(timeout_s))

    async def status(self, *, timeout_s: float | None = None) -> list[MemberStatus]:
        """Returns the status of every member. A member that does not answer is listed with its ``error``.

        With access control, a client that is not logged in gets only its endpoints, with ``hides_members`` set.
        """
        from paxos_rsm.client.members import ask_members

        return await ask_members(self.endpoints, self._timeout(timeout_s))

    async def overview(self, *, timeout_s: float | None = None) -> Overview:
        """Returns the latest figures of all members, the cluster's problems, and the waiters for each lock.

        One server answers for the whole cluster, and the client learns the other servers' addresses from it. Lock names
        are reported in full, even in a :meth:`namespace`.
        """
        from paxos_rsm.client.overview import ask_overview

        return await ask_overview(self._core, self._timeout(timeout_s))

    async def _execute(self, kind: Kind, timeout_s: float | None, **fields: Any) -> kv_pb2.KvResult:
        """Executes a key-value command with the request ``fields``, and decodes its result."""
        raw = await self._session.submit(kv_command(kind, **fields), self._timeout(timeout_s))
        return open_result(raw, kind)

    def _timeout(self, timeout_s: float | None) -> float:
        return self.timeout_s if timeout_s is None else checked_timeout(timeout_s)


class _ObjectCalls:
    """The client's interface for an AsyncObject. It returns futures, which saves a coroutine for each command."""

    def __init__(
        self,
        client: AsyncClient,
        core: ClientCore,
        query: Callable[..., Awaitable[Answer]],
        timeout: Callable[..., float],
    ) -> None:
        self.query, self.clean_up, self.leases = client.query, core.clean_up, core.object_leases
        self._query, self._submit, self._timeout = query, core.session.submit, timeout
        self.restores = lambda: core.session.cluster.replacements
        if getattr(client.submit, "__func__", None) is not AsyncClient.submit:
            # The program has replaced the method, for example to count commands.
            self.submit = client.submit  # type: ignore[method-assign]

    def submit(self, command: bytes, *, timeout_s: float | None = None) -> Awaitable[bytes]:
        return self._submit(command, self._timeout(timeout_s))

    async def read(
        self, request: bytes, *, serializable: bool = False, timeout_s: float | None = None
    ) -> tuple[bytes, int]:
        answer = await self._query(request, serializable, timeout_s)
        return answer.result, answer.leader_age_ms


def _checked_url(peer_url: object) -> str:
    if isinstance(peer_url, str) and peer_url:
        return peer_url
    raise InvalidArgument(f"peer_url={peer_url!r} is not one URL, such as 'http://db4.example:2380'")


def _checked_wait_ms(wait_s: float) -> int:
    if is_seconds(wait_s) and 0 <= wait_s <= WAIT_S_MAX:
        return math.ceil(wait_s * 1000)
    raise InvalidArgument(f"wait_s={wait_s!r} is not a time of 0 to {WAIT_S_MAX} seconds")


def _checked_bytes(data: bytes) -> bytes:
    if not isinstance(data, bytes):
        raise InvalidArgument(f"a command or a query is bytes, not {type(data).__name__}")
    return data
