"""Processes that call ``run_as_leader``, ``run_partitions`` or ``run_every``, and a record of their work."""

import asyncio
from dataclasses import dataclass

import pytest

from paxos_rsm import AsyncClient, AsyncHold


@dataclass
class Run:
    process: str
    subject: object
    """The partition or the scheduled time."""
    lock: AsyncHold
    token: int
    began: float
    ended: float | None = None


class Fleet:
    """Each process is a client. Its work lasts ``work_s``, and needs ``stop_s`` to return when it is cancelled."""

    def __init__(self, endpoint, stack):
        self.runs = []
        self.clients = {}
        self.calls = {}
        self.work_s = 1e6
        self.stop_s = 0
        self._endpoint = endpoint
        self._stack = stack

    def start(self, process, method, *arguments, **options):
        async def work(*given):
            *subject, lock = given
            run = Run(process, subject[0] if subject else None, lock, lock.fencing_token, loop.time())
            self.runs.append(run)
            try:
                await asyncio.sleep(self.work_s)
            except asyncio.CancelledError:
                await asyncio.sleep(self.stop_s)
                raise
            finally:
                run.ended = loop.time()

        loop = asyncio.get_running_loop()
        client = self.clients[process] = AsyncClient(self._endpoint)
        self._stack.push_async_callback(client.close)
        call = getattr(client, method)("job", *arguments, work, **{"ttl_s": 2} | options)
        self.calls[process] = asyncio.create_task(call)

    @property
    def running(self):
        return [run for run in self.runs if run.ended is None]


CALLS = {
    "leader": lambda kv, work, **options: kv.run_as_leader("job", work, **options),
    "partitions": lambda kv, work, **options: kv.run_partitions("job", [7], work, **options),
    "every": lambda kv, work, **options: kv.run_every("job", 3600, work, **options),
}
each_call = pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)


async def forever(*_):
    """Work that runs until it is cancelled."""
    await asyncio.Event().wait()
