"""A session stream ends when its client leaves, whatever it still has to send."""

import pytest

from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.types import Range
from paxos_rsm.v1 import session_pb2 as pb
from tests.calls import SessionClient
from tests.stage import settle


@pytest.mark.parametrize("value_bytes", [40_000, 400_000])
@pytest.mark.parametrize("is_half_closed", [False, True])
async def test_a_client_leaves_with_unread_answers(stage, caplog, value_bytes, is_half_closed):
    stage.put(b"k", bytes(value_bytes))
    client = SessionClient(stage.channel)
    await client.open()
    for number in range(1, 9):
        await client.send(pb.ClientMessage(read=pb.Read(id=number, requests=[encode_command(Range(b"k"))])))
    if is_half_closed:
        client.call.done_writing()
    await settle()
    assert client.session in stage.replica.frames
    stage.reset_connections()
    await settle()
    assert client.session not in stage.replica.frames
    assert "Traceback" not in caplog.text
