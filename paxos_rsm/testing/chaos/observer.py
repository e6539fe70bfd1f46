"""Polls the status of every server several times a second, and records changes of roles and of the leader.

A deposed leader may still report that it leads. Of several leaders, the one with the highest ballot counts. The verdict
does not depend on the observer.
"""

import asyncio
from collections.abc import Mapping

from paxos_rsm.client.transport.calls import ask_one
from paxos_rsm.client.transport.connections import open_channel
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.services import path_of
from paxos_rsm.testing.chaos.recorder import RunRecorder
from paxos_rsm.v1 import admin_pb2

POLL_S = 0.08
ANSWER_S = 0.4
"""Seconds to wait for a status. A server that takes longer is shown as down."""
DIGEST_S = 20.0
AGREED_S = 60.0
AGREEMENT_POLL_S = 0.2
STALL_TICK_S = 0.005
STALL_NOTED_MS = 20.0
DOWN = "down"

STATUS = path_of("Admin/Status")


class Observer:
    """Polls the servers between ``start`` and ``close``. Belongs to one event loop."""

    def __init__(self, endpoints: Mapping[str, str], recorder: RunRecorder) -> None:
        self._recorder = recorder
        self._tasks: list[asyncio.Task[None]] = []
        self._endpoints = endpoints
        self._channels = {name: open_channel(endpoint) for name, endpoint in endpoints.items()}
        self._rounds: dict[str, int] = {}
        """Round of the ballot of each server that reports to lead."""
        self.roles: dict[str, str] = dict.fromkeys(endpoints, DOWN)
        self.leader: str | None = None
        self.leader_changes: list[float] = []
        """Times at which another leader than before was seen, in ms."""
        self.stalls: list[tuple[float, float]] = []
        """Times and durations for which this event loop was blocked, in ms. They may explain slow answers."""
        self._last_leader: str | None = None

    def start(self) -> None:
        work = [*map(self._poll, self._channels), self._record_stalls()]
        self._tasks = [asyncio.create_task(each) for each in work]

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for channel in self._channels.values():
            await channel.close()

    async def ask(self, name: str, *, digest: bool = False) -> admin_pb2.StatusResponse | None:
        """Returns the status of a server, or None if it does not answer in time."""
        request = admin_pb2.StatusRequest(digest=digest)
        try:
            if digest:  # needs a login if access control is enabled
                endpoint = self._endpoints[name]
                return await ask_one(endpoint, STATUS, request, admin_pb2.StatusResponse, DIGEST_S)
            answer = await self._channels[name].unary(STATUS, request.SerializeToString(), timeout_s=ANSWER_S)
        except RpcError:
            return None
        return admin_pb2.StatusResponse.FromString(answer)

    async def states(self) -> dict[str, tuple[int, str] | None]:
        """Returns applied slot and digest of every server, or None for a server that does not answer."""
        answers = await asyncio.gather(*(self.ask(name, digest=True) for name in self._channels))
        return {
            name: None if answer is None else (answer.applied_slot, answer.digest.hex())
            for name, answer in zip(self._channels, answers, strict=True)
        }

    async def agreed_states(self) -> dict[str, tuple[int, str] | None]:
        """Returns the states of all servers once they are the same, or after a timeout."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + AGREED_S
        while True:
            states = await self.states()
            if len(set(states.values())) == 1 and None not in states.values():
                return states
            answered = [state for state in states.values() if state is not None]
            # Different states at the same slot: waiting does not help.
            diverged = len(set(answered)) > len({slot for slot, _ in answered})
            if diverged or loop.time() > deadline:
                return states
            await asyncio.sleep(AGREEMENT_POLL_S)

    def longest_stall_ms(self, begin_ms: float, end_ms: float) -> float:
        return max((ms for at, ms in self.stalls if begin_ms <= at <= end_ms), default=0.0)

    def changes_within(self, begin_ms: float, end_ms: float) -> int:
        return sum(1 for at in self.leader_changes if begin_ms <= at <= end_ms)

    async def _poll(self, name: str) -> None:
        loop = asyncio.get_running_loop()
        while True:
            asked = loop.time()
            answer = await self.ask(name)
            self._update(name, answer)
            await asyncio.sleep(max(POLL_S / 4, asked + POLL_S - loop.time()))

    def _update(self, name: str, answer: admin_pb2.StatusResponse | None) -> None:
        """Updates the role of a server and the leader from a status, and records changes as events."""
        role = DOWN if answer is None else answer.role
        self._rounds.pop(name, None)
        if answer is not None and role == "leader":
            self._rounds[name] = answer.ballot.round
        if role != self.roles[name]:
            self.roles[name] = role
            ballot_round = 0 if answer is None else answer.ballot.round
            self._recorder.event("role", server=name, role=role, round=ballot_round)
        self.leader = max(self._rounds, key=self._rounds.__getitem__, default=None)
        if self.leader is not None and self.leader != self._last_leader:
            elected_at = self._recorder.event("leader", server=self.leader, round=self._rounds[self.leader])
            if self._last_leader is not None:
                self.leader_changes.append(elected_at)
            self._last_leader = self.leader

    async def _record_stalls(self) -> None:
        """Records the times at which this event loop was blocked, by measuring how late a short sleep ends."""
        loop = asyncio.get_running_loop()
        while True:
            slept = loop.time()
            await asyncio.sleep(STALL_TICK_S)
            late_ms = (loop.time() - slept - STALL_TICK_S) * 1e3
            if late_ms >= STALL_NOTED_MS:
                self.stalls.append((self._recorder.now_ms(), late_ms))
