"""The markers that precede a view's progress requests need no permission."""

from paxos_rsm.client.watches.watch_stream import MARKER
from tests.calls import WatchStream
from tests.stage import simulated
from tests.unit.server.fakes import enable_auth


@simulated
async def test_only_real_denials_are_audited(stage):
    enable_auth(stage.machine, "ann")
    audited = []
    stage.machine.on_check = lambda caller, command, error, slot: audited.append(command.key)
    stream = WatchStream(stage.channel, metadata=(("token", "ann"), ("eager-progress", "true")))

    await stream.send(MARKER)
    assert "empty" in (await stream.receive()).cancel_reason
    for range_end in (b"", b"\0", b"z"):
        await stream.create(b"secret", range_end=range_end)
        assert "denied" in (await stream.receive()).cancel_reason
    assert audited == [b"secret"] * 3
