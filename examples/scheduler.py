"""A scheduler: each job runs at its time, on any worker, and again if it fails or its worker dies.

Start a cluster and some workers, and let a job of anna's run every minute::

    paxos-rsm cluster --object jobs=examples.scheduler:Scheduler
    python examples/scheduler.py
    python examples/scheduler.py anna "hello world" 60
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from paxos_rsm import AsyncClient, Events, Leased, Replicated, command, query
from paxos_rsm.objects import Seconds


@dataclass(frozen=True)
class Job:
    id: int
    owner: str
    task: str
    every_s: Seconds  # 0: once
    priority: int
    next_run: datetime
    failures: int = 0
    result: str | None = None


class NothingDue(Exception): ...


class Scheduler(Replicated):
    jobs: dict[int, Job]
    due: set[int]
    leases: dict[int, int]  # of the running jobs
    history: Events[Job] = Events(keep=1_000)  # the jobs as they were after each run
    made: int = 0

    @command
    def add(self, owner: str, task: str, every_s: Seconds = 0, in_s: Seconds = 0, priority: int = 0) -> int:
        self.made += 1
        self._plan(Job(self.made, owner, task, every_s, priority, self.now + timedelta(seconds=in_s)))
        return self.made

    def _plan(self, job: Job) -> None:
        self.jobs[job.id] = job
        self.at(job.next_run, self._become_due, job.id)

    @command
    def _become_due(self, id: int) -> None:
        self.due.add(id)

    @command(raises=NothingDue)
    def take(self) -> Leased[Job]:
        if not self.due:
            raise NothingDue
        job = min((self.jobs[id] for id in self.due), key=lambda job: (-job.priority, job.next_run, job.id))
        self.due.remove(job.id)
        lease = self.lease(10, self._end, job.id, None, value=job)
        self.leases[job.id] = lease.id
        return lease

    @command
    def finish(self, id: int, lease: int, result: str) -> None:
        if self.leases.get(id) == lease and self.cancel(lease):
            self._end(id, result)

    @command
    def _end(self, id: int, result: str | None) -> None:
        del self.leases[id]
        job = self.jobs.pop(id)
        job = replace(job, result=result, failures=job.failures + 1 if result is None else 0)
        self.history.send(job)
        if 0 < job.failures <= 3:
            self._plan(replace(job, next_run=self.now + timedelta(seconds=2**job.failures)))
        elif job.every_s:
            self._plan(replace(job, next_run=self.now + timedelta(seconds=job.every_s), failures=0))

    @query
    def has_due(self) -> bool:
        return bool(self.due)

    @query
    def of(self, owner: str) -> list[Job]:
        return [job for job in (*self.history, *self.jobs.values()) if job.owner == owner]


async def work(endpoints: Sequence[str] | None, do: Callable[[str], Awaitable[str]]) -> None:
    async with AsyncClient(endpoints) as client:
        jobs = client.object(Scheduler, "jobs")
        while True:
            await jobs.wait_for(Scheduler.has_due)
            try:
                async with jobs.lease(Scheduler.take) as lease:
                    result = await lease.guard(do(lease.value.task))
                    await jobs.call(Scheduler.finish, lease.value.id, lease.id, result)
            except NothingDue:
                pass  # another worker was faster
            except Exception as error:
                print(f"failed, and will run again: {error!r}")


async def upper(task: str) -> str:
    print(task.upper(), flush=True)
    return task.upper()


async def main(owner: str = "", task: str = "", every_s: str = "0") -> None:
    if not owner:
        await work(None, upper)
    async with AsyncClient() as client:
        jobs = client.object(Scheduler, "jobs")
        await jobs.call(Scheduler.add, owner, task, float(every_s))
        print(*await jobs.call(Scheduler.of, owner), sep="\n")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
