"""A staged server that has lost its snapshots."""

from contextlib import asynccontextmanager

import pytest

from paxos_rsm.slot_log.transport.transport import Transport
from tests.stage import Stage, settle


@asynccontextmanager
async def without_snapshots(stage):
    """Restarts a follower with a compacted log and no snapshot. It fetches none until ``resume_fetching()``.

    With access control, the password of root must be ``secret``.
    """
    stage.loop.replica.snapshot_policy._log_bytes = 1  # keeps almost no tail
    async with stage.client(user="root", password="secret") as kv:
        for _ in range(4):
            await kv.put("filler", bytes(60_000))
            await stage.replica.admin.take_snapshot()
    await stage._stop()
    for name in stage.host.files.names("/data/snapshots"):
        stage.host.files.remove(f"/data/snapshots/{name}")
    waiting = Stage(stage.host, stage.config, None)
    await waiting._start()
    network, send, patch = waiting.loop.network, Transport.send, pytest.MonkeyPatch()
    patch.setattr(Transport, "send", lambda self, messages: send(self, [] if self is network else messages))
    waiting.resume_fetching = patch.undo
    try:
        await settle()
        assert waiting.replica.waits_for_snapshot
        yield waiting
    finally:
        patch.undo()
        await waiting._stop()
