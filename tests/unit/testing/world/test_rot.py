"""Flipped bits on the disks of servers in a simulated world."""

from paxos_rsm.config import Tuning
from paxos_rsm.slot_log.datadir.verify import DirectoryVerdict, verify
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.world.rot import rot
from tests.unit.testing.world.worlds import play

ROUNDS_MAX = 40
VERDICTS = {DirectoryVerdict.REPAIRABLE, DirectoryVerdict.REFUSED}


async def a_server_notices_each_damage_and_comes_back_with_everything(world):
    cluster = await world.cluster(3, tuning=Tuning(log_segment_bytes=1 << 16))
    victim = cluster["n2"]
    verdicts = set()
    async with cluster.client() as kv:
        for number in range(ROUNDS_MAX):
            await kv.put(f"key{number}", "value")
            victim.kill()
            await kv.put("key", "makes what is before durable")
            await world.sleep(1)
            assert rot(victim.machine).startswith(DATA_DIRECTORY)
            verdicts.add(verify(victim.machine.files.clone(), DATA_DIRECTORY).verdict)
            victim.start()
            await cluster.wait_for_leader()
            if verdicts >= VERDICTS:
                break
        cluster["n3"].kill()
        assert len((await kv.range(prefix="key")).kvs) == number + 2
    assert verdicts >= VERDICTS


async def nothing_is_damaged_that_two_others_do_not_have(world):
    for size in (1, 2):
        cluster = await world.cluster(size)
        cluster["n1"].kill()
        assert not rot(cluster["n1"].machine)
    cluster = await world.cluster(3)
    cluster["n3"].kill()
    async with cluster.client() as kv:
        await kv.put("key", "n3 does not have it")
    cluster["n1"].kill()
    assert not rot(cluster["n1"].machine)


def test_bit_rot_is_repaired_and_injected_only_where_two_other_copies_exist():
    play(
        a_server_notices_each_damage_and_comes_back_with_everything,
        nothing_is_damaged_that_two_others_do_not_have,
    )
