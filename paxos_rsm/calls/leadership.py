"""Tells whether there is a leader, and how long to wait for one.

Requests wait while an election takes some hundred milliseconds, but no longer: a server that is cut off from the
majority should send its clients to other servers.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from paxos_rsm.calls.callers.identity import status_of
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.machine.types import KvError

LEADER_WAIT_ELECTIONS = 3
"""Election timeouts for which requests wait for a leader: enough for one failed election."""
DEADLINE_SHARE = 0.8
"""Share of the deadline that a call waits for a leader, so that the client gets a reason and not a timeout."""

# Both APIs use etcd's messages, which clients compare.
NO_LEADER = KvError(StatusCode.UNAVAILABLE, "etcdserver: no leader")
TIMED_OUT = KvError(StatusCode.UNAVAILABLE, "etcdserver: request timed out")


def requires_leader(call: ServerCall) -> bool:
    """Whether the client wants an error if there is no leader: etcd's ``WithRequireLeader``."""
    return ("hasleader", "true") in call.invocation_metadata()


class Leadership:
    def __init__(
        self, replica: ReplicaHandle, tuning: Tuning, on_no_leader: Callable[[], None] | None = None
    ) -> None:
        """Calls ``on_no_leader`` when there has been no leader for ``leader_wait_ms``."""
        self.has_leader = False
        self._replica = replica
        self._least_ms = tuning.election_timeout_ms
        self._timeout_s = tuning.request_timeout_ms / 1000
        self._known = asyncio.Event()
        self._on_no_leader = on_no_leader
        self._timer: asyncio.TimerHandle | None = None
        self._changed_at = 0.0
        replica.watch_leader(self._changed)

    @property
    def leader_wait_ms(self) -> int:
        """Milliseconds for which requests wait for a leader. It grows with the round trip to the farthest member."""
        return LEADER_WAIT_ELECTIONS * (self._least_ms + self._replica.status().farthest_ms)

    @property
    def election_left_s(self) -> float:
        """Seconds for which an ordinary election still explains the missing leader. Negative once it does not."""
        return self._changed_at + self.leader_wait_ms / 1000 - asyncio.get_running_loop().time()

    def _changed(self, has_leader: bool) -> None:
        """Wakes the waiting requests if there is a leader. Otherwise starts the timer for ``on_no_leader``."""
        self.has_leader, self._changed_at = has_leader, asyncio.get_running_loop().time()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if has_leader:
            self._known.set()
            return
        self._known.clear()
        if self._on_no_leader is not None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(self.leader_wait_ms / 1000, self._on_no_leader)

    async def wait(self, timeout_s: float) -> bool:
        """Waits for a leader, at most ``timeout_s``. Returns whether there is one."""
        if not self.has_leader and timeout_s > 0:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._known.wait()
        return self.has_leader

    async def require(self, call: ServerCall, *, waits: bool = False) -> None:
        """Waits for a leader for about the time of an election. Raises StatusError if there is still none.

        A client that has set etcd's ``WithRequireLeader`` gets the error at once, unless ``waits``.
        """
        if self.has_leader:
            return
        if requires_leader(call) and not waits:
            raise status_of(NO_LEADER)
        if not await self.wait(self.bounded_s(call, self.leader_wait_ms / 1000)):
            raise status_of(NO_LEADER)

    def bounded_s(self, call: ServerCall, wait_s: float) -> float:
        """Shortens a wait for a leader, so that it ends before the call's deadline and the request timeout."""
        remaining_s: float | None = call.time_remaining()
        return min(wait_s, self._timeout_s, wait_s if remaining_s is None else remaining_s * DEADLINE_SHARE)
