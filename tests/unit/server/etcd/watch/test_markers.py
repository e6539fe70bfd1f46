"""The markers that precede a view's progress requests need no permission and no separate write."""

from unittest.mock import Mock

from paxos_rsm.client.watches.watch_stream import MARKER, PROGRESS_REQUEST
from paxos_rsm.net.builtin.server_call import ServerCall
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


@simulated
async def test_a_marker_and_its_progress_are_answered_in_order_in_one_write(stage, monkeypatch):
    stream = WatchStream(stage.channel, metadata=(("eager-progress", "true"),))
    await stream.create(b"k")
    await stream.receive()
    send = Mock(wraps=ServerCall.send)
    monkeypatch.setattr(ServerCall, "send", lambda call, *responses: send(call, *responses))

    stream.call.write_together(MARKER.SerializeToString(), PROGRESS_REQUEST)
    assert [(await stream.receive()).created for _ in range(2)] == [True, False]
    assert send.call_count == 1
