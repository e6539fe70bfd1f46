"""Restarts the members of a staged service with other code."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

from paxos_rsm.net.builtin.codes import RpcError
from tests.stage import Stage, staged_cluster, until
from tests.support.till import ADD, Entry


def phase(stage):
    return stage.loop.replica.policy.phase


async def call(stage, path, cents=0, timeout_s=30):
    """Calls the member as a plain gRPC client. Returns the cents, or the status as text."""
    try:
        response = await stage.channel.unary(
            path, Entry(cents=cents).SerializeToString(), timeout_s=timeout_s
        )
    except RpcError as error:
        return f"{error.code.name}: {error.details}"
    return Entry.FromString(response).cents


async def probes(stage):
    monitoring = stage.server._services.ports.http._monitoring
    return [(await monitoring.answer("GET", path)).status for path in ("/livez", "/readyz")]


class Members(list):
    """The stages of a cluster, which a test restarts with other code."""

    def __init__(self, stages, stack):
        super().__init__(stages)
        self._stack = stack

    async def start(self, index, cls):
        stage = Stage(self[index].host, self[index].config, cls())
        self._stack.push_async_callback(stage.channel.close)
        await stage._start()
        self._stack.push_async_callback(stage.server.stop, 0)
        self[index] = stage
        return stage

    async def kill(self, index):
        """Ends a member without a last snapshot."""
        self[index].server._code = None
        await self[index].crash()

    async def deploy(self, index, cls):
        await self[index].server.stop()
        return await self.start(index, cls)

    async def reach(self, *phases):
        await until(lambda: tuple(map(phase, self)) == phases)

    async def overview(self):
        """Waits until all members hear each other. They redial a restarted one only after a back-off."""
        while True:
            overview = await self[0].call("Admin/Overview")
            links = [member.connected for each in overview.servers for member in each.status.members]
            if all(links) and not any(each.error for each in overview.servers):
                return overview
            await asyncio.sleep(0.01)


@asynccontextmanager
async def running(cls, size=3, **tuning):
    """Yields members with 5 cents, of which the first leads."""
    async with staged_cluster(size, cls, **tuning) as stages, AsyncExitStack() as stack:
        assert await call(stages[0], ADD, 5) == 5
        yield Members(stages, stack)
