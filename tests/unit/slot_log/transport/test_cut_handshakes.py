"""A handshake that is broken off is worth a warning only if that keeps happening."""

import asyncio
import logging
from unittest.mock import Mock

import pytest

from paxos_rsm.net.builtin.codes import HandshakeFailed, StatusCode
from paxos_rsm.net.builtin.tls_listener import LEFT
from paxos_rsm.slot_log.transport import peer_port
from paxos_rsm.slot_log.transport.options import QUIET_HANDSHAKES, TransportOptions
from paxos_rsm.slot_log.transport.peer_link import PeerLink
from paxos_rsm.slot_log.transport.peer_tls import PeerTls
from tests.unit.slot_log.transport.helpers import hello_of, make_peer, make_peers, start, until
from tests.unit.slot_log.transport.tls_peers import N1, at, proof

QUICK = TransportOptions(backoff_min_ms=1, backoff_max_ms=1)


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_the_connecting_side_warns_late_and_names_certificates_only_with_tls(authority, caplog, scheme):
    def cut(_reader, writer):
        warnings_before.append(len(caplog.messages))
        writer.close()

    caplog.set_level(logging.WARNING)
    warnings_before, tls = [], proof(authority, N1) if scheme == "https" else PeerTls()
    async with await asyncio.start_server(cut, N1, 0) as cutting:
        mine, theirs = hello_of(1), at(hello_of(2), f"{scheme}://{N1}:{cutting.sockets[0].getsockname()[1]}")
        await make_peer(mine, [mine, theirs], QUICK, listens=False, tls=tls).transport.start()
        await until(lambda: caplog.messages)
    assert warnings_before[: QUIET_HANDSHAKES + 1] == [0] * (QUIET_HANDSHAKES + 1)
    assert "handshake failed" in caplog.text
    assert ("certificate" in caplog.text) == (scheme == "https")


async def test_a_connection_that_works_ends_the_series(caplog, monkeypatch):
    async def connect(link, real=PeerLink._connect):
        attempts[link.url] = count = attempts.get(link.url, 0) + 1
        if count % (QUIET_HANDSHAKES + 1):
            raise HandshakeFailed(StatusCode.UNAVAILABLE, "cut", never_processed=True)
        return await real(link)

    attempts = {}
    monkeypatch.setattr(PeerLink, "_connect", connect)
    one, two = make_peers(2, QUICK)
    await start(one, two)
    for link in one.transport._links.values():
        link.disconnect()
    await until(lambda: max(attempts.values()) > 2 * QUIET_HANDSHAKES + 1)
    assert "handshake failed" not in caplog.text


async def test_the_listening_side_warns_only_of_peers_that_keep_leaving(monkeypatch):
    monkeypatch.setattr(peer_port, "RpcServer", lambda *_: server)
    monkeypatch.setattr(peer_port, "by_path", Mock())
    server, log, loop = Mock(), Mock(), Mock(time=Mock(return_value=0))
    monkeypatch.setattr(peer_port, "asyncio", Mock(get_running_loop=lambda: loop))
    peer_port.peer_server({}, [f"https://{N1}:1"], PeerTls(Mock()), QUICK, log)
    refused = server.add_port.call_args.args[1].on_refused
    for pause_s in [peer_port.RETRIES_S + 1] * 10 + [0.001] * 20 + [1] * (QUIET_HANDSHAKES - 1):
        loop.time.return_value += pause_s
        refused(N1, LEFT)
    assert log.say.call_count == 0
    refused(N1, "its certificate has expired")
    loop.time.return_value += 1
    refused(N1, LEFT)
    assert log.say.call_count == 2
