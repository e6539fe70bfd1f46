"""Workers send heartbeats that move their timeouts, through faults, elections, pauses, full stops and stalled disks.

A worker that keeps sending never expires. One that has stopped expires once, never early, and on time without faults.
"""

import asyncio
from importlib import import_module

from paxos_rsm.config import Tuning
from paxos_rsm.grpcio import ServiceMachine, scheduled
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.testing.engine.disk import SYNC_S
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.testing.world.program import SEGMENT_BYTES
from paxos_rsm.testing.world.servers import SimulatedCluster
from tests.campaigns.programs.journal_operator import ManagedMember
from tests.campaigns.programs.rollout import is_ready
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package crew;
service Crew {
  rpc Beat(Worker) returns (Worker);
}
message Worker { string name = 1; }
"""
BEAT = "/crew.Crew/Beat"
TIMEOUT_S = 6
BEAT_S = TIMEOUT_S / 3
OUTAGE_S = TIMEOUT_S + 2
LATE_MS_MAX = 1000
"""Members with different clocks make the logged time jump a little."""
POLL_S = 0.1
WAIT_S = 60
"""Simulated seconds without faults after which a condition counts as never met."""
LIVE = "live"

stubs = compiled("crew", PROTO)
Worker = import_module("crew_pb2").Worker


class Crew(ServiceMachine, stubs.CrewServicer):
    last_beats_ms: dict[str, int] = {}  # noqa: RUF012
    expired: list[tuple[str, int]] = []  # noqa: RUF012
    """Each name with the milliseconds by which its timeout was late."""

    def Beat(self, worker, context):
        self.last_beats_ms[worker.name] = self.time_ms
        self.expire.schedule(worker.name, after=TIMEOUT_S, key=worker.name)
        return worker

    @scheduled
    def expire(self, name: str):
        self.expired.append((name, self.time_ms - self.last_beats_ms[name] - 1000 * TIMEOUT_S))


RELEASES = {each: type("Crew", (Crew,), {"__module__": __name__, "code_version": each}) for each in (1, 2)}


class CrewOperator:
    """Runs the members and the workers. Faults hit only the members, so a worker never misses a heartbeat itself."""

    def __init__(self, world, size):
        self.world = world
        self.members = []
        self.newest_release = 1
        self.call_s = 1
        """The timeout of a heartbeat."""
        self.dead = []
        """The workers that have sent a single heartbeat."""
        tuning = Tuning(log_segment_bytes=SEGMENT_BYTES)
        self.cluster = SimulatedCluster(world, self._supervise, size, self._make_service, tuning)

    def _supervise(self, machine, *arguments):
        self.members.append(ManagedMember(self, machine, arguments))
        return self.members[-1].supervised

    def _make_service(self):
        (member,) = [each for each in self.members if each.name == here().machine.name]
        member.service = RELEASES[member.release]()
        return member.service

    def excuse(self, reason):
        """Nothing excuses a refusal here."""

    def judge(self, member):
        self.world.fail(AssertionError(f"a member never fails: {member.name} stopped: {member.refusal}"))

    async def until(self, condition, rule):
        deadline_s = self.world.now + WAIT_S
        while not condition():
            assert self.world.now < deadline_s, f"{rule}: not within {WAIT_S} s"
            await self.world.sleep(POLL_S)

    async def await_members(self):
        await self.until(lambda: all(map(is_ready, self.members)), "the members are ready")

    # ---- the workers ---------------------------------------------------------------------------------------

    async def beat(self, name):
        """Calls all members at once, so that a fault of one delays nothing. Returns at the first answer."""
        calls = [asyncio.create_task(self._beat_at(each, name)) for each in self.cluster.endpoints]
        done, pending = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        for call in pending:
            call.cancel()
        for call in done:
            call.result()

    async def _beat_at(self, endpoint, name):
        while True:
            channel = Channel(endpoint)
            try:
                await channel.unary(BEAT, Worker(name=name).SerializeToString(), timeout_s=self.call_s)
                return
            except RpcError:
                await asyncio.sleep(0.25)
            finally:
                await channel.close()

    async def live(self):
        while True:
            await self.beat(LIVE)
            await asyncio.sleep(BEAT_S)

    async def add_dead_worker(self):
        name = f"dead {len(self.dead)}"
        await self.beat(name)
        self.dead.append(name)
        return name

    async def await_expiries(self):
        """Returns by worker how late its last timeout was."""

        def have_expired(member):
            return set(self.dead) <= dict(member.service.expired).keys()

        await self.until(lambda: all(map(have_expired, self.members)), "a dead worker always expires")
        expired = self.members[0].service.expired
        assert LIVE not in dict(expired), "a worker that keeps sending heartbeats never expires"
        assert all(late_ms >= 0 for _, late_ms in expired), f"no timeout is early: {expired}"
        return dict(expired)

    # ---- outages -------------------------------------------------------------------------------------------

    async def freeze_leader(self):
        leader = self.cluster[await self.cluster.wait_for_leader()]
        leader.freeze()
        await self.world.sleep(OUTAGE_S)
        leader.thaw()

    async def roll_out(self):
        self.newest_release += 1
        for member in self.members:
            await member.stop()
            member.start(self.newest_release)
            await self.until(lambda member=member: is_ready(member), f"{member.name} returns")
            if member is self.members[0]:
                await self.world.sleep(OUTAGE_S)

    async def stop_all(self):
        for member in self.members:
            if self.world.random.random() < 0.5:
                member.kill()
            await member.stop()
        await self.world.sleep(OUTAGE_S)
        for member in self.members:
            member.start(self.newest_release)

    async def stall_disks(self):
        """The processes go on, and so does the time in the frames that they send."""
        end_s = self.world.now + OUTAGE_S + BEAT_S
        self.call_s = WAIT_S  # each retry would move the timeout
        for member in self.members:
            member.supervised.machine.disk.draw_delay_s = lambda: max(end_s - self.world.now, SYNC_S)
        await self.world.sleep(end_s - self.world.now)
        self.call_s = 1


async def heartbeats(world, work_s):
    draw = world.random
    operator = CrewOperator(world, draw.choice([1, 3, 3]))
    living = asyncio.create_task(operator.live())
    living.add_done_callback(lambda _: living.cancelled() or world.fail(living.exception()))

    # 1. Random faults.
    dying = asyncio.create_task(operator.add_dead_worker())
    await world.sleep(work_s)
    await world.heal()
    await dying

    # 2. Each kind of outage, for longer than the timeout.
    outages = [operator.freeze_leader, operator.roll_out, operator.stop_all, operator.stall_disks]
    for outage in draw.sample(outages, len(outages)):
        await operator.await_members()
        await world.sleep(draw.uniform(0, BEAT_S))
        await operator.add_dead_worker()
        world.note("operator", outage.__name__)
        await outage()
    await operator.await_members()
    await operator.await_expiries()

    # 3. A calm service is punctual, although its only caller is slower than the tolerance.
    name = await operator.add_dead_worker()
    late_ms = (await operator.await_expiries())[name]
    assert late_ms <= LATE_MS_MAX, f"without an outage, a timeout is on time: {late_ms} ms late"
    living.cancel()
