"""``mirror``: copies every change of one cluster to another that was started from its backup.

Each of them may be an etcd or ours. So a cluster can move in either direction with a few seconds without writes.

The copy has the same revisions: each revision of the source becomes one transaction at the destination. After a lost
connection, the revision of the destination says where to continue. Any other change there would shift its revisions,
so the command stops if they differ.

Several transactions are in flight, and the destination may receive them in any order. So each has two conditions: the
previous transaction was executed, and this one was not. A call whose answer was lost may have executed it.

A revision with more changes than a transaction may have becomes nested transactions, and its deletions become ranges.
One that is refused for its size is sent alone, in its smallest form. If that fails, too, the command stops.

All keys of both clusters are compared before the first change is copied, and again before success is reported.

Clients renew their leases at the source only. The command renews those of the destination, so that none expires there.
A lease that ends at the source is revoked at the destination after its keys were deleted.
"""

import asyncio
import contextlib
import signal
import time
from bisect import bisect
from collections import deque
from collections.abc import Sequence
from itertools import count, groupby, islice, zip_longest
from typing import TYPE_CHECKING, Any

import click

from paxos_rsm.cli.direct import error_from
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import FILE, Parsed, Settings, option, parse_endpoints, subcommand
from paxos_rsm.key_ranges import ALL_FROM

if TYPE_CHECKING:
    from paxos_rsm._proto import watch_pb2
    from paxos_rsm.wire.channel import Call

OPERATIONS_MAX = 128
"""Maximum number of operations in a transaction, by default. A nested one may have what its parent leaves."""
OVER_A_LIMIT = ("request is too large", "message larger than max", "too many operations")
"""Words with which etcd and our servers refuse a request for its size."""
PAGE_BYTES = 4 << 20
PAGE_KEYS_MAX = 10_000
"""Size that pages of the comparison aim at, and their maximum number of keys."""
IN_FLIGHT_MAX = 256
"""Maximum number of transactions in flight."""
PAUSE_S = 0.5
"""Seconds between attempts to connect, and the longest time without a look at the leases."""
COMPARE_LEASES_S = 5.0
LEASE_S = 60
"""Time to live of a lease that has ended at the source before it could be copied."""
START_AGAIN = "It must start from a backup of the source and get no other writes"


@subcommand("mirror")
@click.argument("destination", type=Parsed("host:port,...", parse_endpoints))
@option(
    "--refuse-writes",
    "On Ctrl-C, first make the source refuse all changes, by the alarm CORRUPT. `alarm disarm` ends this.",
)
@option("--dest-user NAME:PASSWORD", "User at the destination, who needs the role root.", str)
@option("--dest-cacert FILE", "Authorities that may sign the destination's certificates. Uses TLS.", FILE)
@option("--dest-cert FILE", "Client certificate for the destination.", FILE)
@option("--dest-key FILE", "Key of this certificate.", FILE)
def mirror(
    settings: Settings,
    /,
    destination: tuple[str, ...],
    refuse_writes: bool,
    dest_user: str | None,
    dest_cacert: str | None,
    dest_cert: str | None,
    dest_key: str | None,
) -> None:
    """Copy every change of the cluster at --endpoints to DESTINATION, until Ctrl-C.

    Both may be etcd or paxos_rsm. DESTINATION must start from a backup of the other cluster and get no other writes.
    It gets the same keys, revisions and leases. Start this command before DESTINATION, because it keeps leases from
    expiring there. Changes of users and roles are not copied.

    Ctrl-C ends the command when DESTINATION has all changes that were made until then. The exit status is 0 only if
    all keys of both clusters were compared and are equal.

    Examples:
      paxos-rsm mirror --endpoints 10.0.0.9:2379 10.0.0.1:2379,10.0.0.2:2379 --refuse-writes
    """
    target = Settings(
        endpoints=destination,
        command_timeout_s=settings.command_timeout_s,
        ca_file=dest_cacert or "",
        cert_file=dest_cert or "",
        key_file=dest_key or "",
        user=dest_user or "",
    )
    target.prepare_endpoints()

    async def until_interrupted() -> None:
        stopping = asyncio.Event()
        loop = asyncio.get_running_loop()

        def interrupted() -> None:
            stopping.set()
            loop.remove_signal_handler(signal.SIGINT)
            click.echo("copying the last changes; press Ctrl-C again to stop at once", err=True)

        with contextlib.suppress(NotImplementedError):  # on Windows, Ctrl-C ends the command at once
            loop.add_signal_handler(signal.SIGINT, interrupted)
        await copy_changes(settings, target, stopping, refuse_writes=refuse_writes)

    asyncio.run(until_interrupted())


async def copy_changes(
    settings: Settings, target: Settings, stopping: asyncio.Event, *, refuse_writes: bool = False
) -> None:
    """Copies changes until ``stopping`` is set and the target has all of them. Connects again if necessary."""
    from paxos_rsm.client.endpoints import may_repeat
    from paxos_rsm.client.failures import MAY_SUCCEED_LATER
    from paxos_rsm.wire.codes import RpcError

    source, destination = _Cluster(settings), _Cluster(target)
    unreachable: _Cluster | None = None
    has_begun = False
    try:
        while True:
            attempt = _Mirror(source, destination, stopping, refuse_writes)
            try:
                await attempt.run(is_continued=has_begun)
                return
            except RpcError as error:
                failed = destination if destination.has_failed else source
                if error.code not in MAY_SUCCEED_LATER and not may_repeat(failed.endpoint, error.details):
                    raise error_from(
                        error, failed.endpoint, failed.method, settings.command_timeout_s
                    ) from None
                if attempt.has_begun or failed is not unreachable:
                    click.echo(f"waiting for {failed}: {error.details}", err=True)
                unreachable, has_begun = failed, has_begun or attempt.has_begun
                failed.use_next()
            await asyncio.sleep(PAUSE_S)
    finally:
        await source.close()
        await destination.close()


class _Cluster:
    """Calls one server of a cluster, under etcd's names of the services. All calls raise RpcError."""

    def __init__(self, settings: Settings) -> None:
        from paxos_rsm.client.endpoints import credentials_of, open_channel

        self._endpoints = list(settings.endpoints)
        for credentials in filter(None, map(credentials_of, self._endpoints)):
            credentials.method = "/etcdserverpb.Auth/Authenticate"
        self._channels = list(map(open_channel, self._endpoints))
        self._timeout_s = settings.command_timeout_s
        self.method = ""
        self.has_failed = False
        """Whether the last call has failed."""

    def __str__(self) -> str:
        return ",".join(sorted(self._endpoints))

    @property
    def endpoint(self) -> str:
        """The server that is called."""
        return self._endpoints[0]

    def use_next(self) -> None:
        """Calls the next server from now on."""
        self.has_failed = False
        self._endpoints.append(self._endpoints.pop(0))
        self._channels.append(self._channels.pop(0))

    async def call(self, method: str, **fields: Any) -> Any:
        """Returns the response of a method such as ``KV/Put``."""
        (response,) = await self.call_each(method, [fields])
        return response

    async def call_each(self, method: str, requests: Sequence[dict[str, Any]]) -> list[Any]:
        """Returns the responses to requests in one call. A unary method takes only one."""
        from paxos_rsm.codec.services import message_types

        self.method, self.has_failed = method, True
        request_type, response_type = message_types(method)
        stream = await self._channels[0].stream(f"/etcdserverpb.{method}", timeout_s=self._timeout_s)
        try:
            for number, fields in enumerate(requests, 1):
                stream.write_nowait(request_type(**fields).SerializeToString(), end=number == len(requests))
            responses = [response_type.FromString(await stream.read() or b"") for _ in requests]
        finally:
            stream.cancel()
        self.has_failed = False
        return responses

    async def watch(self, start_revision: int) -> "Call":
        """Watches all keys."""
        from paxos_rsm._proto import watch_pb2

        watch = await self._channels[0].stream("/etcdserverpb.Watch/Watch")
        request = watch_pb2.WatchCreateRequest(key=b"\0", range_end=ALL_FROM, start_revision=start_revision)
        watch.write_nowait(watch_pb2.WatchRequest(create_request=request).SerializeToString())
        return watch

    async def close(self) -> None:
        """Closes the connections."""
        for channel in self._channels:
            await channel.close()


class _Mirror:
    """Copies changes until a connection is lost."""

    def __init__(
        self, source: _Cluster, destination: _Cluster, stopping: asyncio.Event, refuse_writes: bool
    ) -> None:
        self._source = source
        self._destination = destination
        self._stopping = stopping
        self._refuse_writes = refuse_writes
        self._renew_at: dict[int, float] = {}
        """When to renew each lease of the destination."""
        self._compare_leases_at = 0.0
        self._revision = 0
        """The last revision that the destination has."""
        self.has_begun = False
        """Whether both clusters were reached."""

    async def run(self, *, is_continued: bool) -> None:
        """Returns when both clusters have the same keys after ``stopping`` was set. Raises Failure if they differ.

        ``is_continued``: an earlier attempt has compared the keys that the destination started with.
        """
        from paxos_rsm._proto import watch_pb2

        leases = await self._destination.call("Lease/LeaseLeases")
        self._renew_at = {lease.ID: 0.0 for lease in leases.leases}
        await self._keep_leases()
        await self._check_start(is_continued)
        watch = await self._source.watch(self._revision + 1)
        reading = asyncio.ensure_future(watch.read())
        events: list[watch_pb2.Event] = []
        try:
            end: int | None = None
            while end is None or self._revision < end:
                if self._stopping.is_set() and end is None:
                    if self._refuse_writes:
                        await self._source.call("Maintenance/Alarm", action="ACTIVATE", alarm="CORRUPT")
                    end = await self._revision_of(self._source)
                    continue
                await asyncio.wait([reading], timeout=PAUSE_S)
                await self._keep_leases()
                if not reading.done():
                    continue
                response = watch_pb2.WatchResponse.FromString(reading.result() or b"")
                if response.compact_revision:
                    raise Failure(
                        f"the source has compacted revision {self._revision + 1} before it was copied. Start the "
                        "destination again from a new backup"
                    )
                if response.canceled or not response.header.cluster_id:
                    raise Failure(
                        f"the source has ended the watch: {response.cancel_reason or 'without a reason'}"
                    )
                reading = asyncio.ensure_future(watch.read())
                events += response.events
                await asyncio.sleep(0)  # the next response may be there
                if not response.fragment and (not reading.done() or len(events) >= IN_FLIGHT_MAX):
                    by_revision = groupby(events, key=lambda event: event.kv.mod_revision)
                    await self._copy(deque([list(changes) for _, changes in by_revision]))
                    events = []
        finally:
            reading.cancel()
            watch.cancel()
        await self._check_end()

    async def _check_start(self, is_continued: bool) -> None:
        """Finds the revision to continue from. Raises Failure if the clusters have different keys there."""
        self._revision = await self._revision_of(self._destination)
        newest = await self._revision_of(self._source)
        counts = [
            (
                await each.call(
                    "KV/Range", key=b"\0", range_end=ALL_FROM, revision=self._revision, count_only=True
                )
            ).count
            for each in (self._source, self._destination)
            if newest >= self._revision
        ]
        if len(set(counts)) != 1:
            raise Failure(
                f"the destination is at revision {self._revision} with other keys than the source, which is at "
                f"{newest}. {START_AGAIN}"
            )
        if not is_continued:
            await self._compare_keys()
        self.has_begun = True
        click.echo(f"copying changes from revision {self._revision + 1} on; the source is at {newest}")

    async def _check_end(self) -> None:
        """Reports success. Raises Failure if the clusters differ."""
        await self._compare_keys()
        self._compare_leases_at = 0.0
        self._renew_at = dict.fromkeys(self._renew_at, 0.0)
        await self._keep_leases()
        self._require_revision(await self._revision_of(self._destination))
        newest = await self._revision_of(self._source)
        click.echo(f"both clusters are at revision {self._revision}")
        if newest > self._revision:
            click.echo(
                f"Warning: the source has gone on to revision {newest}, which is not copied. Stop its clients or use "
                "--refuse-writes, and run this command again",
                err=True,
            )

    async def _compare_keys(self) -> None:
        """Raises Failure unless all keys are equal at the last copied revision, with their versions and leases."""
        page = {"key": b"\0", "range_end": ALL_FROM, "revision": self._revision}
        limit = 16
        while True:
            await self._keep_leases()
            original = await self._source.call("KV/Range", **page, limit=limit)
            copy = await self._destination.call("KV/Range", **page, limit=limit)
            for theirs, ours in zip_longest(original.kvs, copy.kvs):
                if theirs != ours and theirs and ours and theirs.lease not in self._renew_at:
                    theirs.lease = 0  # etcd shows a lease that does not exist, and a restore has removed it
                if theirs != ours:
                    key = min(each.key for each in (theirs, ours) if each)
                    raise Failure(
                        f"the destination differs from the source at revision {self._revision}, first in the key "
                        f"{key[:200]!r}. {START_AGAIN}"
                    )
            if not (original.more or copy.more):
                return
            page["key"] = original.kvs[-1].key + b"\0"
            limit = max(1, min(4 * limit, PAGE_KEYS_MAX, limit * PAGE_BYTES // original.ByteSize()))

    def _require_revision(self, found: int) -> None:
        if found != self._revision:
            raise Failure(
                f"revision {self._revision} of the source became {found} at the destination, "
                "which has got other writes. Start it again from a new backup"
            )

    async def _revision_of(self, cluster: _Cluster) -> int:
        answer = await cluster.call("KV/Range", key=b"\0", count_only=True)
        return int(answer.header.revision)

    async def _copy(self, revisions: "deque[list[watch_pb2.Event]]") -> None:
        """Makes the changes of each revision."""
        while revisions:
            await self._keep_leases()
            transactions = await self._next_transactions(revisions)
            answers = await asyncio.gather(
                *(self._destination.call("KV/Txn", **each) for each in transactions), return_exceptions=True
            )
            for number, answer in enumerate(answers):
                revision = revisions[0][0].kv.mod_revision
                if _is_over_a_limit(answer):
                    found = await self._copy_alone(revisions[0], transactions[number]["success"])
                elif isinstance(answer, BaseException):
                    self._destination.has_failed = True  # others may have succeeded since
                    raise answer
                elif answer.succeeded:
                    found = answer.header.revision
                elif number:
                    break  # it arrived before the previous transaction
                else:
                    found = min(
                        answer.header.revision, revision
                    )  # a call whose answer was lost has executed it
                revisions.popleft()
                self._revision = revision
                self._require_revision(found)

    async def _next_transactions(self, revisions: "deque[list[watch_pb2.Event]]") -> list[dict[str, Any]]:
        """Returns transactions that can be in flight together."""
        transactions: list[dict[str, Any]] = []
        follows: list[dict[str, Any]] = []
        keys: set[bytes] = set()
        for events in islice(revisions, IN_FLIGHT_MAX):
            changed = {event.kv.key for event in events}
            is_large, repeats_keys = len(events) > OPERATIONS_MAX, len(changed) < len(events)
            if transactions and (is_large or repeats_keys):
                break  # it needs all earlier revisions at the destination
            for lease in {event.kv.lease for event in events} - self._renew_at.keys() - {0}:
                await self._grant(lease)
            if repeats_keys:
                return [{"success": _nested(_repeating(events), OPERATIONS_MAX - 1)}]
            operations = _nested(await self._in_ranges(events)) if is_large else list(map(_operation, events))
            change = min(events, key=lambda event: event.type)  # a put, if there is one
            is_new = [_compare(change, "LESS", change.kv.mod_revision)]
            if change.type:
                is_new.append(_compare(change, "GREATER", 0))
            transactions.append({"compare": is_new + follows, "success": operations})
            follows = [_compare(change, "EQUAL", 0 if change.type else change.kv.mod_revision)]
            if change.type and change.kv.key in keys:
                break  # the next transaction could not tell a deleted key from one that is not written yet
            keys |= changed
        return transactions

    async def _in_ranges(self, events: "list[watch_pb2.Event]") -> list[dict[str, Any]]:
        """Returns the operations of a revision. One of them deletes all keys that have no other key between them."""
        deleted = {event.kv.key for event in events if event.type}
        kept = {event.kv.key for event in events} - deleted
        if deleted:
            found = await self._destination.call(
                "KV/Range", key=min(deleted), range_end=max(deleted) + b"\0", keys_only=True
            )
            kept |= {kv.key for kv in found.kvs} - deleted
        between = sorted(kept)
        ends = {}
        for _, neighbours in groupby(sorted(deleted), key=lambda key: bisect(between, key)):
            first, *others = neighbours
            ends[first] = others[-1] + b"\0" if others else b""
        return [
            _operation(event, ends.get(event.kv.key, b""))
            for event in events
            if not event.type or event.kv.key in ends
        ]

    async def _copy_alone(self, events: "list[watch_pb2.Event]", operations: list[dict[str, Any]]) -> int:
        """Makes the changes of a revision with the smallest request. Returns the revision of the destination.

        The request has no conditions. If it is ever executed twice, the revisions differ and the command stops.
        """
        from paxos_rsm.wire.codes import RpcError

        call = self._destination.call
        try:
            if lease := await self._lease_ended_by(events):
                answer = await call("Lease/LeaseRevoke", ID=lease)
                self._renew_at.pop(lease, None)
            elif len(events) == 1 and not events[0].type:
                answer = await call("KV/Put", **_operation(events[0])["request_put"])
            else:
                answer = await call("KV/Txn", success=operations)
        except RpcError as error:
            if not _is_over_a_limit(error):
                raise
            size = sum(len(event.kv.key) + len(event.kv.value) for event in events)
            raise Failure(
                f"the destination refuses revision {events[0].kv.mod_revision} of the source, which changes "
                f"{len(events)} keys with {size} bytes: {error.details}. It has all earlier revisions. Restart its "
                "servers with a higher limit (--max-request-bytes; for etcd also --max-txn-ops) and run this command "
                "again, or start them from a new backup"
            ) from None
        return int(answer.header.revision)

    async def _lease_ended_by(self, events: "list[watch_pb2.Event]") -> int:
        """Returns the lease of the destination whose revocation makes exactly these changes, or 0."""
        if not all(event.type for event in events):
            return 0
        found = await self._destination.call("KV/Range", key=events[0].kv.key, keys_only=True)
        lease = int(found.kvs[0].lease) if found.kvs else 0
        held = await self._destination.call("Lease/LeaseTimeToLive", ID=lease, keys=True)
        return lease if set(held.keys) == {event.kv.key for event in events} else 0

    async def _keep_leases(self) -> None:
        """Renews the leases that need it. Copies new ones from time to time, and revokes those that have ended.

        The renewals come first, so that they do not depend on the source.
        """
        now = time.monotonic()
        due = [lease for lease, at in self._renew_at.items() if at <= now]
        if due:
            requests = [{"ID": lease} for lease in due]
            for answer in await self._destination.call_each("Lease/LeaseKeepAlive", requests):
                if answer.TTL > 0:
                    self._renew_at[answer.ID] = now + answer.TTL / 3
                else:
                    del self._renew_at[answer.ID]  # it has ended; the next comparison copies it again
        if now >= self._compare_leases_at:
            self._compare_leases_at = now + COMPARE_LEASES_S
            answer = await self._source.call("Lease/LeaseLeases")
            theirs = {lease.ID for lease in answer.leases}
            for lease in theirs - self._renew_at.keys():
                await self._grant(lease)
            for lease in self._renew_at.keys() - theirs:
                if not (await self._destination.call("Lease/LeaseTimeToLive", ID=lease, keys=True)).keys:
                    await self._destination.call("Lease/LeaseRevoke", ID=lease)
                    del self._renew_at[lease]

    async def _grant(self, lease: int) -> None:
        """Copies a lease."""
        ttl_s = (await self._source.call("Lease/LeaseTimeToLive", ID=lease)).grantedTTL or LEASE_S
        await self._destination.call("Lease/LeaseGrant", ID=lease, TTL=ttl_s)
        self._renew_at[lease] = time.monotonic() + ttl_s / 3


def _is_over_a_limit(answer: object) -> bool:
    from paxos_rsm.wire.codes import RpcError

    return isinstance(answer, RpcError) and any(words in answer.details for words in OVER_A_LIMIT)


def _operation(event: "watch_pb2.Event", range_end: bytes = b"") -> dict[str, Any]:
    kv = event.kv
    if event.type:
        return {"request_delete_range": {"key": kv.key, "range_end": range_end}}
    return {"request_put": {"key": kv.key, "value": kv.value, "lease": kv.lease}}


def _nested(operations: list[dict[str, Any]], operations_max: int = OPERATIONS_MAX) -> list[dict[str, Any]]:
    """Returns operations in as few levels of transactions as possible. The levels share ``operations_max``."""
    levels = next(each for each in count(1) if (operations_max // each) ** each >= len(operations))
    width = operations_max // levels
    for _ in range(levels - 1):
        starts = range(0, len(operations), width)
        operations = [{"request_txn": {"success": operations[at : at + width]}} for at in starts]
    return operations


def _repeating(events: "list[watch_pb2.Event]") -> list[dict[str, Any]]:
    """Returns the operations of a revision that changes a key twice, each in its own transaction.

    etcd allows two such cases: a nested transaction deletes what an earlier one has put, and a put follows a deletion
    without an end.
    """
    put_at = {event.kv.key: at for at, event in enumerate(events) if not event.type}
    return [
        {
            "request_txn": {
                "success": [_operation(event, ALL_FROM if put_at.get(event.kv.key, 0) > at else b"")]
            }
        }
        for at, event in enumerate(events)
    ]


def _compare(event: "watch_pb2.Event", result: str, revision: int) -> dict[str, Any]:
    """Returns a condition for the revision of the event's key, which is 0 if there is no such key."""
    return {"key": event.kv.key, "target": "MOD", "result": result, "mod_revision": revision}
