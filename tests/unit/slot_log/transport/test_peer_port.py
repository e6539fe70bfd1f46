"""``is_called`` listens at the peer URLs, and returns whether a member of this cluster connects in time."""

import asyncio
from unittest.mock import Mock

import pytest

from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.types import NO_BALLOT
from paxos_rsm.slot_log.transport import peer_port
from paxos_rsm.slot_log.transport.handshake import Hello
from paxos_rsm.slot_log.transport.peer_port import is_called
from paxos_rsm.slot_log.transport.peer_tls import PeerTls
from paxos_rsm.slot_log.transport.transport import Transport
from paxos_rsm.testing import PortHolder
from tests.unit.slot_log.transport.helpers import until


@pytest.fixture
async def called_url():
    """Returns a URL to which a member of cluster 7 keeps connecting."""
    with PortHolder() as ports:
        own, called = (f"http://127.0.0.1:{port}" for port in ports.take(2))
        me = Member(1, 1, "n1", own)
        callbacks = ("on_messages", "on_peer_up", "on_peer_alive", "on_peer_down", "on_refused", "on_failed")
        transport = Transport(
            me=me,
            hello=lambda: Hello(7, me, 1, NO_BALLOT, True, process=1),
            peers=[Member(0, 2, "n2", called)],
            listen_urls=[own],
            late_s=None,
            is_loading=bool,
            durable_record=lambda: 0,
            **dict.fromkeys(callbacks, pytest.fail),
        )
        await transport.start()
        yield called
        await transport.close()


@pytest.mark.slow
async def test_only_a_call_of_the_own_cluster_counts(called_url, monkeypatch):
    decode = Mock(wraps=peer_port.decode_hello)
    monkeypatch.setattr(peer_port, "decode_hello", decode)
    other_cluster = asyncio.create_task(is_called(8, [called_url], PeerTls(), 60))
    await until(lambda: decode.call_count >= 2 or other_cluster.done())
    assert other_cluster.cancel(), "it has gone on listening after the first call"

    await asyncio.wait([other_cluster])
    assert not await is_called(8, [called_url], PeerTls(), 0)
    assert await is_called(7, [called_url], PeerTls(), 60)
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection(*called_url.removeprefix("http://").split(":"))
