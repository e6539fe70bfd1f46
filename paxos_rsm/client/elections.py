"""Elections: candidates queue in the store, the first one leads, and all clients can see which one. See locks.py."""

from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import Self

from paxos_rsm.client.commands import to_bytes
from paxos_rsm.client.locks import Contender
from paxos_rsm.client.txn import Compare, Op
from paxos_rsm.client.types import RangeResult, StrOrBytes
from paxos_rsm.errors import Compacted, LeaseLost
from paxos_rsm.ground.places import is_place


@dataclass(frozen=True, slots=True)
class Leader:
    """The leader of an election."""

    key: bytes
    """Key of the leader: ELECTION/LEASE."""
    value: bytes
    """Value that the leader has published with ``campaign`` or ``proclaim``."""
    fencing_token: int
    """Create revision of the leader's key. Each later leader has a higher one."""
    revision: int
    """Revision of the store at which this leader was reported."""


class AsyncElection(Contender):
    """An election of the cluster; see :meth:`AsyncClient.election`.

    ::

        async with kv.election("elections/worker") as election:
            await election.campaign("host-7")
            await election.guard(lead(fence=election.fencing_token))

    One object is one candidate. Leaving the block resigns.
    """

    async def __aenter__(self) -> Self:
        return self

    # ---- candidates --------------------------------------------------------------------------------------

    async def campaign(self, value: StrOrBytes, *, timeout_s: float | None = None) -> int:
        """Waits until this candidate leads, at most ``timeout_s`` seconds, and returns the fencing token.

        Other clients see ``value``. Raises DeadlineExceeded, LeaseLost if the given lease is lost, and
        InvalidArgument if this object is already a candidate. After an error or a cancellation its key is deleted.
        """
        await self._enter(to_bytes(value, "a value"), timeout_s)
        return self._token

    async def resign(self, *, timeout_s: float | None = None) -> None:
        """Gives up the leadership or the candidacy. The next candidate leads. Does nothing if this is no candidate."""
        await self._leave(timeout_s)

    async def proclaim(self, value: StrOrBytes, *, timeout_s: float | None = None) -> None:
        """Changes the value that other clients see. Raises LeaseLost if this candidate does not lead."""
        if not self._is_first or self._lease is None:
            raise self._not_first()
        key = self._key
        done = await self._client.txn(
            [Compare.create_revision(key, "==", self._token)],
            [Op.put(key, to_bytes(value, "a value"), lease=self._lease)],
            timeout_s=timeout_s,
        )
        if not done:
            raise LeaseLost(f"the key {key!r} is gone: its lease has expired, or it was deleted")

    @property
    def leads(self) -> bool:
        """Whether this candidate leads, according to the local clock."""
        return self._is_first

    # ---- all clients -------------------------------------------------------------------------------------

    async def leader(self, *, timeout_s: float | None = None) -> Leader | None:
        """Returns the leader, or None if there is none."""
        oldest = Op.range(prefix=self._name + b"/", limit=1, sort_by="create_revision")
        seen = await self._client.txn([], [oldest], timeout_s=timeout_s)
        found, revision = seen.responses[0], seen.revision
        if not isinstance(found, RangeResult) or not found:
            return None
        first = found[0]
        if not is_place(self._name, first.key, first.lease):
            places, revision = await self._places()
            if not places:
                return None
            first = places[0]
        return Leader(first.key, first.value, first.create_revision, revision)

    async def observe(self) -> AsyncGenerator[Leader, None]:
        """Yields the present leader, each later one, and each value that they proclaim, without end.

        It may skip a leader that leads for a short time only. Raises Unavailable if no server answers in time.
        """
        while True:
            leader = await self.leader()
            if leader is None:
                async with self._client.watch(prefix=self._name + b"/", leave_out="delete") as candidates:
                    if await self.leader() is None:
                        await candidates.next()
                continue
            yield leader
            try:
                async with self._client.watch(leader.key, start_revision=leader.revision + 1) as watch:
                    async for event in watch:
                        if event.kind == "delete":
                            break
                        yield Leader(leader.key, event.value, leader.fencing_token, event.revision)
            except Compacted:
                continue  # look again
