"""An overload ends when its cause ends. See docs/internals/simulator.md for the definitions.

Links or disks are limited, clients write at a steady rate, and one trigger causes a backlog. No caller retries.
Bystanders hold locks, and write nothing.
"""

import asyncio
from collections import deque
from dataclasses import dataclass
from itertools import cycle, permutations
from math import inf

from paxos_rsm import AsyncClient
from paxos_rsm.config import Tuning
from paxos_rsm.errors import ClientError
from paxos_rsm.testing.engine.bandwidth import LOSS_AFTER_S, Bandwidth
from paxos_rsm.testing.world.program import SEGMENT_BYTES
from tests.campaigns.programs.store import until

MB = 1_000_000
BURST, LARGE_VALUE, RESTART = "a burst", "a large value", "a restart"
FAILOVER, CATCH_UP_FAILOVER = "a failover", "a failover during a catch-up"
PERIODIC = "periodic bursts"
TRIGGERS = (BURST, RESTART, LARGE_VALUE, FAILOVER, BURST, CATCH_UP_FAILOVER, PERIODIC)
WITHOUT_CRASH = (BURST, LARGE_VALUE, PERIODIC)
PERIODS = 4
LINKS, DISKS = "links", "disks"
ALL, FOLLOWER, LEADER = "all members", "one follower", "the leader"
CAPACITIES = {LINKS: (0.25 * MB, 0.5 * MB, 1.25 * MB, 2.5 * MB, 6.25 * MB), DISKS: (1 * MB, 2 * MB, 4 * MB)}
"""Bytes per second, in ascending order."""
LARGE_VALUE_BYTES = 1_400_000
BACKLOG_BYTES_MAX = 24 * MB
CLIENTS = 6
WRITES_PER_S = 8

LATENCY_MAX_S = 2.0
LAG_MAX_S = 1.0
"""Seconds by which the state and the disk of a current member may be behind."""
GRACE_S = 5.0
"""Seconds that a recovery may take beyond twice the ideal time."""
RATIO_MAX = 1.5
"""Maximum bytes per useful byte, for backlogs from RATIO_FROM_BYTES."""
RATIO_FROM_BYTES = 10 * MB
LOCKS_BYTES_PER_S_MIN = 0.5 * MB
"""Minimum capacity of the links on which no bystander may lose its lock."""

WARM_UP_S = 2.5
STABLE_S = 6.0
"""Seconds for which a recovery must last."""
OVERTIME_S = 10.0
"""Seconds for which a run continues after its limit, so that the report tells a late recovery from none."""
SAMPLE_S = 0.1


@dataclass(frozen=True)
class OverloadScenario:
    trigger: str
    members: int
    resource: str
    limited: str
    bytes_per_s: float
    load: float
    """The share of ``bytes_per_s`` that the steady writes use."""
    values: int
    """Number of values in the backlog."""
    value_bytes: int
    by_snapshot: bool
    timeout_s: float
    repair_s: float = 0.0
    """Seconds of each retransmission stall on a saturated link."""
    through_follower: bool = False
    """Whether the writers know only one follower."""

    @classmethod
    def draw(cls, world):
        random, trigger = world.random, TRIGGERS[world.seed % len(TRIGGERS)]
        catches_up = trigger in (RESTART, CATCH_UP_FAILOVER)
        resource = random.choice((LINKS, LINKS, DISKS))
        if trigger == LARGE_VALUE:
            bytes_per_s = CAPACITIES[resource][0] * random.choice((1, 2))
            values, value_bytes = 1, LARGE_VALUE_BYTES
        elif trigger == PERIODIC:
            bytes_per_s = random.choice(CAPACITIES[resource][:3])
            value_bytes = random.choice((50_000, 200_000, 700_000))
            values = int(bytes_per_s * random.uniform(3, 5) / value_bytes)
        else:
            bytes_per_s = random.choice(CAPACITIES[resource])
            value_bytes = random.choice((50_000, 200_000))
            values = int(min(bytes_per_s * random.uniform(3, 12), BACKLOG_BYTES_MAX) / value_bytes)
        # With the other triggers, a limit at the leader alone would often have no effect.
        places = (ALL, ALL, FOLLOWER, LEADER) if trigger in WITHOUT_CRASH else (ALL, FOLLOWER)
        is_narrow = resource == LINKS and bytes_per_s < 2 * MB
        return cls(
            trigger=trigger,
            members=random.choice((3, 3, 3, 3, 5)),
            resource=resource,
            limited=random.choice(places),
            bytes_per_s=bytes_per_s,
            load=random.choice((0.1, 0.2, 0.3, 0.4, 0.5)),
            values=random.choice((0, values)) if trigger == FAILOVER else values,
            value_bytes=value_bytes,
            by_snapshot=catches_up and resource == LINKS and random.random() < 0.5,
            timeout_s=random.choice((5.0, 60.0)),
            repair_s=random.choice((0.0, 0.0, 0.7, 1.4)) if is_narrow else 0.0,
            through_follower=trigger in WITHOUT_CRASH and random.random() < 0.3,
        )

    @property
    def backlog_bytes(self):
        return self.values * self.value_bytes

    @property
    def spare_bytes_per_s(self):
        return self.bytes_per_s * (LOSS_AFTER_S / (LOSS_AFTER_S + self.repair_s) - self.load)

    @property
    def must_keep_locks(self):
        has_capacity = self.resource == LINKS and self.bytes_per_s >= LOCKS_BYTES_PER_S_MIN
        return has_capacity and self.trigger in WITHOUT_CRASH

    def __str__(self):
        return (
            f"{self.trigger}{' by snapshot' if self.by_snapshot else ''} with {self.values} values of "
            f"{self.value_bytes // 1000} kB, {self.members} members, {self.resource} of "
            f"{self.bytes_per_s / MB:g} MB/s at {self.limited}, load {self.load:.0%}, timeout {self.timeout_s:g} s, "
            f"stalls of {self.repair_s:g} s{', through one follower' if self.through_follower else ''}"
        )


class OpenLoopWrites:
    """Starts each write without waiting for earlier ones. The clients take turns."""

    def __init__(self, world, clients):
        self._world, self._clients = world, cycle(clients)
        self._pending = {}
        """The start time of each write in flight, by its number."""
        self._slow_at = -inf
        self.started = self.failed = self.revision = 0

    def start(self, size):
        self.started += 1
        self._pending[self.started] = self._world.now
        return asyncio.create_task(self._put(self.started, size))

    async def _put(self, number, size):
        began = self._pending[number]
        try:
            result = await next(self._clients).put(f"key/{number}", b"v" * size)  # zeros cost more CPU time
            self.revision = max(self.revision, result.revision)
            is_slow = self._world.now - began >= LATENCY_MAX_S
        except ClientError:
            self.failed += 1
            is_slow = True
        del self._pending[number]
        if is_slow:
            self._slow_at = max(self._slow_at, began)

    async def run(self, bytes_per_s):
        while True:
            self.start(int(bytes_per_s / WRITES_PER_S))
            await self._world.sleep(1 / WRITES_PER_S)

    @property
    def overdue(self):
        """The start times of the writes in flight that are already slow."""
        return [began for began in self._pending.values() if self._world.now - began >= LATENCY_MAX_S]

    @property
    def slow_at(self):
        """The start time of the latest write that was slow or has failed."""
        return max([self._slow_at, *self.overdue])


class MemberMeter:
    """Compares the bytes that a member receives and logs from now on with the useful ones.

    Every write has its own key, so the store grows by the useful bytes. The entries would not show them, because they
    may contain copies of a command.
    """

    def __init__(self, world, server, replica):
        self.server = server
        self.store = replica.replica.machine._machine
        self.snapshots = []
        """The size of each snapshot that the member has installed."""
        self._links = [each for (_, to), each in world.network.limits.items() if to is server.machine]
        self._before = self._carried_bytes()
        self._skipped_bytes = self.store.state_bytes
        """Bytes of the store that did not come from new entries."""
        replica.install_watchers.append(self._on_install)

    def _on_install(self, begins):
        if begins:
            self._skipped_bytes -= self.store.state_bytes
        else:
            self._skipped_bytes += self.store.state_bytes
            self.snapshots.append(self.store.state_bytes)

    def _carried_bytes(self):
        return sum(link.carried_bytes for link in self._links), self.server.machine.disk.limit.carried_bytes

    def ratios(self):
        """Returns the bytes per useful byte on the links to the member, and in its log."""
        received, logged = (now - then for now, then in zip(self._carried_bytes(), self._before, strict=True))
        entry_bytes = max(1, self.store.state_bytes - self._skipped_bytes)
        # A later snapshot contains the earlier ones.
        return received / (entry_bytes + max(self.snapshots, default=0)), logged / entry_bytes


class RecoveryMonitor:
    """Samples the members, and finds the time from which writes are quick and the members are current."""

    def __init__(self, world, cluster, writes):
        self._world, self._cluster, self._writes = world, cluster, writes
        self._meters = [MemberMeter(world, each, cluster.replicas[each.name]) for each in cluster]
        self._revisions = deque([writes.revision], maxlen=round(LAG_MAX_S / SAMPLE_S) + 1)
        """The highest acknowledged revision at each sample of the last LAG_MAX_S."""
        self._ballots = self._leading_ballots()
        self.lagged_at = -inf

    @property
    def meters(self):
        return [each for each in self._meters if each.server.is_running]

    @property
    def leader_changes(self):
        return len(self._ballots) - 1

    def _leading_ballots(self):
        return {ballot for ballot, _ in leaders_of(self._cluster)}

    def _is_current(self, meter):
        disk_lag_s = meter.server.machine.disk.limit.free_at - self._world.loop.now
        return meter.store.revision >= self._revisions[0] and disk_lag_s < LAG_MAX_S

    async def measure(self, timeout_s):
        """Returns the seconds until a lasting recovery, or infinity if none begins within ``timeout_s``."""
        world, began = self._world, self._world.now
        while world.now < began + timeout_s + STABLE_S:
            await world.sleep(SAMPLE_S)
            self._ballots |= self._leading_ballots()
            self._revisions.append(self._writes.revision)
            if not all(map(self._is_current, self.meters)):
                self.lagged_at = world.now
            recovered_at = max(began, self.lagged_at, self._writes.slow_at)
            if world.now - recovered_at >= STABLE_S and not self._writes.overdue:
                return recovered_at - began
        return inf


def leaders_of(cluster):
    """Returns the ballot and the name of each running server that considers itself the leader."""
    nodes = {each.name: cluster.replicas[each.name].replica.node for each in cluster if each.is_running}
    return [(node.leader[1], name) for name, node in nodes.items() if node.role == "leader"]


def endpoint_of(cluster, server):
    return cluster.endpoints[list(cluster).index(server)]


def set_limits(world, cluster, scenario, limited):
    """Limits the resource at these servers. All other links and disks only count their bytes."""

    def limit(resource, *servers):
        applies = resource == scenario.resource and any(each in limited for each in servers)
        return Bandwidth(scenario.bytes_per_s, repair_s=scenario.repair_s) if applies else Bandwidth(inf)

    for server in cluster:
        server.machine.disk.limit = limit(DISKS, server)
    for sender, receiver in permutations(cluster, 2):
        world.network.limits[sender.machine, receiver.machine] = limit(LINKS, sender, receiver)


async def restart(world, cluster, server):
    """Starts a server, and waits until it has read its log."""
    old = cluster.replicas.get(server.name)
    server.start()
    while cluster.replicas.get(server.name) is old:
        await world.sleep(0.001)


async def fail_over(world, cluster, scenario, backlog_bytes):
    """Stops the leader in the first half of an ideal recovery. Returns the backlog that is ideally left then."""
    done_bytes = backlog_bytes * world.random.uniform(0.05, 0.5)
    await world.sleep(done_bytes / scenario.spare_bytes_per_s)
    await until(world, lambda: leaders_of(cluster))
    _, name = max(leaders_of(cluster))
    world.random.choice((cluster[name].kill, cluster[name].lose_power))()
    return backlog_bytes - done_bytes


async def hold_locks(world, clients):
    """Returns a held default lock of each client. Their renewals are spread over time."""
    locks = [client.lock(f"locks/{number}") for number, client in enumerate(clients)]
    for lock in locks:
        await lock.acquire()
        await world.sleep(3.3 / len(locks))
    return locks


async def check_recovery(world, scenario, writes, monitor, backlog_bytes, locks):
    began, ideal_s = world.now, backlog_bytes / scenario.spare_bytes_per_s
    limit_s = 2 * ideal_s + GRACE_S
    took_s = await monitor.measure(limit_s + OVERTIME_S)
    ratios = {each.server.name: each.ratios() for each in monitor.meters}
    snapshots = sum(len(each.snapshots) for each in monitor.meters)
    lost = sum(not lock.held for lock in locks)
    report = (
        f"{scenario}: recovery {took_s:.1f} s, ideal {ideal_s:.1f} s, limit {limit_s:.1f} s; "
        f"slow writes until {max(0, writes.slow_at - began):.1f} s, "
        f"lag until {max(0, monitor.lagged_at - began):.1f} s; {writes.failed} of {writes.started} writes failed; "
        f"{lost} of {len(locks)} locks lost; "
        f"leader changes {monitor.leader_changes}, snapshots {snapshots}; bytes per useful byte on links/in logs: "
        + ", ".join(f"{name} {links:.2f}/{log:.2f}" for name, (links, log) in ratios.items())
    )
    for figure in report.removeprefix(f"{scenario}: ").split("; "):  # a trace cuts off long lines
        world.note("overload", figure)
    assert not (lost and scenario.must_keep_locks), f"bystanders suffer from {report}"
    assert took_s <= limit_s, f"late recovery from {report}"
    if backlog_bytes >= RATIO_FROM_BYTES and not monitor.leader_changes:
        assert max(map(max, ratios.values())) <= RATIO_MAX, f"too many copies after {report}"
    assert snapshots or not scenario.by_snapshot, f"no snapshot was tested by {report}"


async def play_scenario(world, cluster, scenario, writes):
    locks = await hold_locks(world, [cluster.client() for _ in range(CLIENTS)])
    leader = cluster[await cluster.wait_for_leader()]
    follower = world.random.choice([each for each in cluster if each is not leader])
    world.note("overload", f"the leader is {leader.name}, and the chosen follower is {follower.name}")
    if scenario.through_follower:
        writes = OpenLoopWrites(
            world, [AsyncClient(endpoint_of(cluster, follower), timeout_s=scenario.timeout_s)]
        )
    catches_up = scenario.trigger in (RESTART, CATCH_UP_FAILOVER)
    if catches_up:
        # The follower misses most of its backlog before the limits begin, which saves simulated time.
        follower.kill()
        await writes.start(1)
        await world.sleep(LAG_MAX_S)  # Otherwise the log is kept for the old watermarks of the other members.
        for _ in range(scenario.values):
            await writes.start(scenario.value_bytes)
    set_limits(
        world, cluster, scenario, {ALL: cluster, LEADER: [leader], FOLLOWER: [follower]}[scenario.limited]
    )
    steady_bytes_per_s = scenario.load * scenario.bytes_per_s
    steady = asyncio.create_task(writes.run(steady_bytes_per_s))
    await world.sleep(WARM_UP_S)
    assert writes.slow_at < world.now - WARM_UP_S, f"writes are slow even before {scenario}"

    world.note("overload", str(scenario))
    backlog_bytes = scenario.backlog_bytes
    if catches_up:
        backlog_bytes += steady_bytes_per_s * WARM_UP_S
        await restart(world, cluster, follower)
    else:
        for period in range(PERIODS if scenario.trigger == PERIODIC else 1):
            if period:
                await world.sleep(2 * backlog_bytes / scenario.spare_bytes_per_s)
            for _ in range(scenario.values):
                writes.start(scenario.value_bytes)
    monitor = RecoveryMonitor(world, cluster, writes)
    if scenario.trigger in (FAILOVER, CATCH_UP_FAILOVER):
        backlog_bytes = 2 * await fail_over(world, cluster, scenario, backlog_bytes)
    await check_recovery(world, scenario, writes, monitor, backlog_bytes, locks)
    steady.cancel()


async def overload(world, _work_s):
    """The scenario determines the duration. Random faults are off, because they would hide the time of the recovery."""
    await world.heal()
    scenario = OverloadScenario.draw(world)
    snapshots = {"snapshot_log_bytes": scenario.backlog_bytes // 2} if scenario.by_snapshot else {}
    cluster = await world.cluster(
        scenario.members, tuning=Tuning(log_segment_bytes=SEGMENT_BYTES, **snapshots)
    )
    endpoints, clients = deque(cluster.endpoints), []
    for _ in range(CLIENTS):
        endpoints.rotate()
        clients.append(AsyncClient(list(endpoints), timeout_s=scenario.timeout_s))
        await clients[-1].put("connected")
    await play_scenario(world, cluster, scenario, OpenLoopWrites(world, clients))
