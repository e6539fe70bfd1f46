"""Groups: each member has an entry in the queue of the group's name, and every member follows the whole queue::

    workers/694d8f0c1a2b3c04    w1=10.0.0.5:80 (member)
    workers/694d8f0c1a2b3c31    w2=10.0.0.6:80 (member)

A name belongs to the process that registered it last, which deletes the older entries of that name. So a restarted
member replaces its old key at once. A member without an entry registers again, but not while another process has its
name. So two processes with one name do not keep evicting each other.
"""

import asyncio
import logging
import math
from collections.abc import Mapping
from typing import NamedTuple, Self
from urllib.parse import quote, unquote

from paxos_rsm.client.background import Background, Wrapper, acquiring, blocking, described_by
from paxos_rsm.client.coordination.follower import Follower
from paxos_rsm.client.coordination.runner import Retries
from paxos_rsm.client.kv.commands import checked_ttl, to_bytes
from paxos_rsm.client.kv.txn import Op
from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.client.methods.recipe_client import RecipeClient
from paxos_rsm.client.methods.store_methods import StoreMethods
from paxos_rsm.client.types import KeyValue, StrOrBytes
from paxos_rsm.errors import ClientError, InvalidArgument
from paxos_rsm.store.locking.admission import MEMBER
from paxos_rsm.store.locking.queue_entries import entry_key, is_queue_entry, shown
from paxos_rsm.util.tasks import start_task

LEAVE_S = 1.0
"""Seconds that leaving waits for the removal of the key. The removal is queued in any case."""

log = logging.getLogger(__name__)


class _Registration(NamedTuple):
    revision: int
    """Create revision of the entry."""
    key: bytes
    member: str
    value: bytes


def _members(follower: Follower[_Registration]) -> dict[str, bytes]:
    """Returns each member's value in join order. Of several entries with one name, the newest counts."""
    newest = {each.member: each for each in sorted(follower.entries.values())}
    return {each.member: each.value for each in sorted(newest.values())}


class AsyncGroup:
    """A group of processes; see :meth:`AsyncClient.group`."""

    def __init__(
        self, client: StoreMethods, name: StrOrBytes, member: str | None, value: StrOrBytes, ttl_s: int
    ) -> None:
        self._name = to_bytes(name, "a name")
        if not self._name:
            raise InvalidArgument("a group has a name; this one is empty")
        if member is not None and not (to_bytes(member, "a member") and isinstance(member, str)):
            raise InvalidArgument(f"member={member!r} is not a name; give a str, or None to only observe")
        self._value = to_bytes(value, "a value")
        if member is None and self._value:
            raise InvalidArgument("a value belongs to a member; give the member's name, too")
        self._client = RecipeClient(client)
        self._member = member
        self._ttl_s = checked_ttl(ttl_s)
        self._follower: Follower[_Registration] | None = None
        self._lease: AsyncLease | None = None
        """The lease of this member's latest entry."""
        self._registrar: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        await self.join()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.leave()

    @property
    def members(self) -> dict[str, bytes]:
        """The members and their values in join order, cached locally. An outage leaves the last known list."""
        self._followed.resume()
        return _members(self._followed)

    @property
    def age_s(self) -> float:
        """Seconds since a server last confirmed :attr:`members`. Under two seconds, except during an outage."""
        self._followed.resume()
        return self._followed.age_s

    async def wait(
        self, known: Mapping[str, bytes] | None = None, *, timeout_s: float | None = None
    ) -> dict[str, bytes]:
        """Waits until the members, their values or their order differ from ``known``, and returns the members.

        :param known: an earlier value of :attr:`members`. Pass it to avoid missing a change. None waits for the next
            change.
        :param timeout_s: seconds to wait. None means no limit.
        :raises DeadlineExceeded: nothing changed in time.
        :raises Unavailable: the group was left, or the client was closed.
        """
        known = self.members if known is None else known
        # Values of another type would always differ, so a loop of waits would spin.
        if not hasattr(known, "items") or not all(isinstance(each, bytes) for each in known.values()):
            raise InvalidArgument(f"wait takes an earlier value of members, not {known!r}; name timeout_s")
        before = list(known.items())
        await self._followed.until(lambda: list(self.members.items()) != before, timeout_s)
        return self.members

    async def join(self, *, timeout_s: float | None = None) -> None:
        """Registers the member and reads the others. Called by ``async with``.

        If no server answers in time, the call raises Unavailable, DeadlineExceeded or UnknownOutcome, and withdraws the
        registration.

        :param timeout_s: seconds to wait for each request, by default the client's timeout.
        :raises InvalidArgument: this object has already joined.
        """
        reach_s = self._client.timeout(timeout_s)
        if self._follower is not None and not self._follower.is_stopped:
            raise InvalidArgument(f"this object has joined {shown(self._name)} already; leave it first")
        follower = self._follower = Follower(self._client, self._name + b"/", self._registration)
        try:
            self._client.core.on_close(self.abandon)
            revision = 0 if self._member is None else await self._register(reach_s)
            await follower.start(reach_s)
            if revision:
                await self._evict_older(revision, reach_s)
                retries = Retries(f"keep {self._member!r} in the group {shown(self._name)}", ClientError)
                registering = retries.until(self._stay_registered)
                self._registrar = start_task(registering, name="paxos_rsm client group")
        except BaseException:
            self.abandon()
            raise

    async def leave(self) -> None:
        """Leaves the group. Called at the end of ``async with``. If no server is reachable, the key expires instead."""
        if (removed := self.abandon()) is not None:
            await asyncio.wait([removed], timeout=LEAVE_S)

    def abandon(self) -> "asyncio.Future[bytes] | None":
        """Queues the removal of the member's key. Returns the pending result, or None if there is no key."""
        self._client.core.closers.pop(self.abandon, None)
        if self._registrar is not None:
            self._registrar.cancel()
        if self._follower is not None:
            self._follower.stop()
        lease, self._lease = self._lease, None
        return None if lease is None else lease.abandon()

    @property
    def _followed(self) -> Follower[_Registration]:
        """The local copy of the group's entries. Raises InvalidArgument before the first :meth:`join`."""
        if self._follower is None:
            raise InvalidArgument(f"the group {shown(self._name)} was not joined; use it in a with block")
        return self._follower

    def _registration(self, kv: KeyValue, _before: object) -> _Registration | None:
        """Parses a key below the group's name. Returns None unless it is the entry of a member."""
        member, separator, value = kv.value.removesuffix(MEMBER).partition(b"=")
        if not separator or not kv.value.endswith(MEMBER) or not is_queue_entry(self._name, kv.key, kv.lease):
            return None
        return _Registration(kv.create_revision, kv.key, unquote(member), value)

    async def _register(self, timeout_s: float) -> int:
        """Creates an entry with a new lease, and only then ends the previous one. Returns the entry's revision."""
        lease = await self._client.api.lease(self._ttl_s).grant(timeout_s=timeout_s)
        try:
            value = quote(self._member or "", safe=":/@ ").encode() + b"=" + self._value + MEMBER
            put = Op.put(entry_key(self._name, lease.id), value, lease=lease)
            registered = await self._client.api.txn([], [put], timeout_s=timeout_s)
        except BaseException:
            lease.abandon()
            raise
        previous, self._lease = self._lease, lease
        if previous is not None:
            previous.abandon()
        return registered.revision

    async def _evict_older(self, revision: int, timeout_s: float) -> None:
        """Deletes the entries with this member's name that are older than its own entry of ``revision``."""
        await self._followed.reach(revision, timeout_s)
        for rival in self._registrations(own=False):
            if rival.revision < revision:
                await self._client.api.txn([], [Op.delete(rival.key)], timeout_s=timeout_s)

    async def _stay_registered(self) -> bool:
        """Performs one step of keeping the member registered. Always returns False, so that ``Retries`` repeats it.

        If this process or another one has an entry with the member's name, waits until that entry is gone. Otherwise,
        registers again.
        """
        if self._lease is not None and self._lease.alive and self._registrations(own=True):
            await self._lease.guard(self._followed.until(lambda: not self._registrations(own=True)))
        elif self._registrations(own=False):
            text = "another process has joined %r as %r; this one registers again when that one has left"
            log.warning(text, self._name, self._member)
            await self._followed.until(lambda: not self._registrations(own=False))
        else:
            await self._evict_older(await self._register(self._ttl_s), math.inf)
        return False

    def _registrations(self, *, own: bool) -> list[_Registration]:
        """Returns the entries with this member's name: its ``own``, or those of other processes."""
        key, entries = self._lease and entry_key(self._name, self._lease.id), self._followed.entries.values()
        return [each for each in entries if each.member == self._member and (each.key == key) == own]


class Group(Wrapper[AsyncGroup]):
    """A group of processes, for threads; see :meth:`Client.group`."""

    def __init__(self, background: Background, group: AsyncGroup) -> None:
        super().__init__(background, group)

    def __enter__(self) -> Self:
        self.join()
        return self

    def __exit__(self, *_: object) -> None:
        self.leave()

    join = acquiring(AsyncGroup.join)
    wait = blocking(AsyncGroup.wait)

    @property
    @described_by(AsyncGroup.members)
    def members(self) -> dict[str, bytes]:
        return _members(self._followed())

    @property
    @described_by(AsyncGroup.age_s)
    def age_s(self) -> float:
        return self._followed().age_s

    @described_by(AsyncGroup.leave)
    def leave(self) -> None:
        if not self._background.stopped:
            self._background.run(self._async.leave)

    def _followed(self) -> Follower[_Registration]:
        """Returns the follower. In a forked child, first waits briefly for current values."""
        follower = self._async._followed  # noqa: SLF001
        if follower.is_inherited and not self._background.stopped:
            self._background.run(follower.refresh)
        return follower
