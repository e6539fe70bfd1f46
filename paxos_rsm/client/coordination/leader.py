"""``run_as_leader``: the leader is the holder of the lock NAME."""

from paxos_rsm.client.coordination.runner import Runner


async def lead(runner: Runner) -> None:
    """Campaigns until ``work`` has returned while this process led."""

    async def campaign() -> bool:
        async with runner.lock(runner.name) as lock:
            return await runner.work(lock)

    await runner.retry(campaign)
