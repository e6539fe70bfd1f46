"""A job system: programs add jobs, any number of workers do them, and no job is lost with its worker.

Start a cluster, some workers, and add a job::

    paxos-rsm cluster --object jobs=examples.jobs:Jobs
    python examples/jobs.py work
    python examples/jobs.py add "hello world"

If a worker does not finish its job in 10 seconds, another one does it again. Only one result of a job is recorded.
"""

import asyncio
import sys
from collections.abc import Sequence

from paxos_rsm import AsyncClient, command, query
from paxos_rsm.objects.remote import AsyncObject
from paxos_rsm.recipes import Queue


class Jobs(Queue[str]):
    """Texts to write in capitals, and the results."""

    results: dict[int, str]

    @command
    def finish(self, id: int, attempt: int, result: str) -> bool:
        """Records a result, unless another worker has the job by now."""
        if not self.done(id, attempt):
            return False
        self.results[id] = result
        return True

    @query
    def finished(self) -> dict[int, str]:
        """Returns all results by the ids of their jobs."""
        return self.results


async def work(endpoints: Sequence[str] | None, seconds: float = 10) -> None:
    """Does one job after the other."""
    async with AsyncClient(endpoints) as client:
        jobs: AsyncObject[Jobs] = client.object(Jobs, "jobs")
        while True:
            job = await jobs.call(Jobs.take, seconds)
            if job is None:
                await jobs.wait_for(Jobs.has_waiting)
                continue
            done = await jobs.call(Jobs.finish, job.id, job.attempt, job.item.upper())
            print(f"{job.item}: {'done' if done else 'another worker has it'}", flush=True)


async def main(what: str, *texts: str) -> None:
    if what == "work":
        await work(None)
    async with AsyncClient() as client:
        jobs = client.object(Jobs, "jobs")
        for text in texts:
            await jobs.call(Jobs.put, text)
        print(await jobs.call(Jobs.finished))


if __name__ == "__main__":
    asyncio.run(main(*(sys.argv[1:] or ["show"])))
