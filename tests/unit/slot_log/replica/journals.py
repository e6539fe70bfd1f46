"""Staged servers (tests/stage.py) that run a Journal, and sessions that are attached directly to their replicas."""

from contextlib import asynccontextmanager

import pytest

from paxos_rsm.calls.reads.queries import until_readable
from paxos_rsm.slot_log.codec.frames import commands_frame
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from tests.stage import staged, until
from tests.unit.slot_log.replica.harness import Journal, Sink

SNAPSHOTS = "/data/snapshots"


@asynccontextmanager
async def stopped_by(error, match=None, machine=Journal, **tuning):
    """Yields the stage of a single server. At the end of the block, it must fail with this error."""
    with pytest.raises(error, match=match):  # noqa: PT012 - the stop of the stage raises it
        async with staged(machine(), **tuning) as stage:
            yield stage
            await until(stage.loop.failed.done)


def status(loop):
    return ReplicaHandle(loop).status()


async def read(loop):
    await until_readable(ReplicaHandle(loop))


async def take_snapshot(loop):
    return await ReplicaHandle(loop).admin.take_snapshot()


async def opened(loop):
    """Opens a session at a replica. Returns its sink and a function that submits a command."""
    sink = Sink()
    handle = ReplicaHandle(loop).attach(sink)
    await until(lambda: sink.session != 0)
    return sink, lambda seq, command: handle.submit(commands_frame(sink.session, seq, seq, [command]), seq, 1)


async def write(loop, count, size=1):
    """Executes this number of commands, one after the other."""
    sink, submit = await opened(loop)
    for seq in range(1, count + 1):
        submit(seq, b"%*d" % (size, seq))
        await until(lambda seq=seq: seq in sink.answers)
