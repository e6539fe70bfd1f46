"""Long leases, with shortened constants, in a cluster whose leaders never last for a TTL.

No lease may end within a TTL of its last renewal, not counting the time in which all servers were down. Each must end
once leaders have worked for a TTL, apart from what each interruption may cost.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from unittest.mock import patch

from paxos_rsm.config import Tuning
from paxos_rsm.errors import DeadlineExceeded, InvalidArgument, LeaseNotFound, Unavailable
from paxos_rsm.server.etcd import store_leases
from paxos_rsm.slot_log.replica.timing.lease_ages import PRECISION, AgeRules
from paxos_rsm.testing.world.random_faults import DRIFT
from tests.campaigns.programs.store import client_from
from tests.integration.waiting import until_voter

TTL_S = 8
CHECKPOINT_S = 0.4
HOLDERS = 6
TERM_S = 2.0, 5.0
"""Range of the seconds between two disruptions."""
PROBE_S = 0.1
LOSS_S = CHECKPOINT_S + 2 * PROBE_S
"""Seconds of its age that a lease may lose at an interruption, and before its first checkpoint."""
LATEST_S = TTL_S * (1 + DRIFT + 1 / PRECISION) + 2 * LOSS_S


@dataclass
class ClusterTime:
    worked_s: float = 0.0
    """A lower bound of the time that must count for leases."""
    down_s: float = 0.0
    """A lower bound of the time that must not count."""


async def measure(world, cluster, kv, time):
    """Adds up the periods in which one leader decides writes quickly. Their size also causes snapshots."""
    steady_since, ballot = world.now, None
    while True:
        began, before = world.now, ballot
        await world.sleep(PROBE_S)
        await kv.put("probe", bytes(4_000))
        ballot = max(each.replica.node.promised for each in cluster.replicas.values())
        if ballot != before or world.now - began > 1.5 * PROBE_S:
            steady_since = world.now
        elif began - steady_since >= LOSS_S:
            time.worked_s += world.now - began


async def disrupt(world, cluster, kv, time):
    """Keeps changing the leader: by a hand-over, a crash, an outage, or a new member that replaces an old one."""
    while True:
        await world.sleep(world.random.uniform(*TERM_S))
        kind, successor = world.random.choice(("hand-over", "crash", "outage", "member")), None
        if kind in ("crash", "outage"):
            leaders = [name for name, each in cluster.replicas.items() if each.replica.node.leadership]
            victims = [
                each for each in cluster if each.is_running and (kind == "outage" or each.name in leaders)
            ]
            for server in victims:
                server.kill()
            for _ in range(world.random.randrange(50) if kind == "outage" else 0):
                await world.sleep(PROBE_S)
                if any(server.is_running for server in cluster):
                    break
                time.down_s += PROBE_S
            for server in victims:
                server.start()
            continue
        if kind == "member":
            gone = world.random.choice([server.name for server in cluster if server.name != "n1"])
            successor = (await cluster.add(kv)).name
            await until_voter(kv, successor)
            await cluster.remove(kv, gone)
        with suppress(Unavailable, InvalidArgument, DeadlineExceeded):
            await kv.move_leader(successor, timeout_s=1.0)


def last_arming(cluster, lease):
    timers = (each.replica.timers._watched.get(lease.id) for each in cluster.replicas.values())
    return max((timer.armed for timer in timers if timer), default=0)


async def watch_one_lease(world, cluster, kv, time, key):
    """Grants a lease, renews it for a while by stream, and checks when its key disappears."""
    await world.sleep(world.random.uniform(0, 2))
    sent_at, may_be_resent = world.now - time.down_s, False
    lease = await kv.grant(TTL_S)
    with suppress(LeaseNotFound):
        await kv.put(key, "", lease=lease.id)
        for _ in range(world.random.choice((0, 1, 4))):
            await world.sleep(world.random.choice((0.1, 1.0, 2.0)))
            began, asked_at = world.now, world.now - time.down_s
            if await kv._core.keep_alives.renew(lease.id):
                sent_at = asked_at
            may_be_resent |= world.now - began > PROBE_S
    worked_s, armed = time.worked_s, last_arming(cluster, lease)
    while True:
        # The first copy of a resent renewal may arrive when its server is reachable again, and renews the lease.
        if may_be_resent and last_arming(cluster, lease) > armed:
            worked_s, armed = time.worked_s, last_arming(cluster, lease)
        age_s = time.worked_s - worked_s
        if not await kv.get(key):
            break
        assert age_s <= LATEST_S, f"{key} still exists after leaders have worked for {age_s:.1f} s"
        await world.sleep(PROBE_S)
    lasted_s = world.now - time.down_s - sent_at
    assert lasted_s >= TTL_S / (1 + DRIFT), f"{key} has lasted only {lasted_s:.2f} s"


async def long_leases(world, work_s):
    """The random faults end after ``work_s``. The disruptions continue until the last lease has ended."""

    async def hold(key):
        await watch_one_lease(world, cluster, kv, time, key)
        while world.now < work_s:
            await watch_one_lease(world, cluster, kv, time, key)

    async def heal_later():
        await world.sleep(work_s)
        await world.heal()

    rules, time = AgeRules(TTL_S * 1000, int(CHECKPOINT_S * 1000)), ClusterTime()
    with patch.object(store_leases, "AGE_RULES", rules):
        cluster = await world.cluster(
            3, tuning=Tuning(snapshot_log_bytes=64 << 10, log_segment_bytes=64 << 10)
        )
        # A client opens its stream of keep-alives only while it holds a lease.
        async with client_from(cluster, 0) as kv, kv.lease(3_600, raise_if_lost=False):
            work = asyncio.gather(heal_later(), *(hold(f"key {number}") for number in range(HOLDERS)))
            endless = asyncio.gather(measure(world, cluster, kv, time), disrupt(world, cluster, kv, time))
            done, _ = await asyncio.wait([work, endless], return_when=asyncio.FIRST_COMPLETED)
            endless.cancel()
            await world.heal()
            await asyncio.gather(*done)
