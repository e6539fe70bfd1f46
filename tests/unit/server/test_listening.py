"""The client port: used addresses, too large requests, and too many connections."""

import asyncio
import errno
import logging
import socket
from contextlib import suppress

import pytest
from h2.connection import H2Connection
from h2.events import DataReceived, PingReceived, StreamEnded

from paxos_rsm.config import ServerConfig, load_config
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.builtin.server_call import RpcMethod
from paxos_rsm.server.ports import listening
from paxos_rsm.server.ports.listening import client_server, require_free
from paxos_rsm.testing.local.ports import PortHolder
from paxos_rsm.util.os import resources
from tests.stage import simulated
from tests.support.network import refuse_binds, unknown_names


@pytest.fixture
def port():
    """A free port."""
    with PortHolder() as ports:
        yield ports.take(1)[0]


def unavailable(url):
    """Returns the error message for a URL on which the server cannot listen."""
    with pytest.raises(ConfigError) as raised:
        require_free([url], "--listen-client-urls", "clients")
    assert str(raised.value).startswith(f"cannot listen for clients on {url}: ")
    assert str(raised.value).endswith("change --listen-client-urls")
    return str(raised.value)


def test_a_free_address_is_left_free(port):
    for _ in range(2):
        require_free([f"http://127.0.0.1:{port}", f"http://localhost:{port}"], "--x", "clients")


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "0.0.0.0"])
def test_a_port_in_use_is_reported_with_a_command_to_find_its_owner(port, host):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", port))
        taken.listen()
        said = unavailable(f"http://{host}:{port}")
    assert f"port {port} is in use by another process" in said
    assert f"ss -ltnp 'sport = :{port}'" in said


def test_unknown_hosts_and_refused_binds_are_explained(monkeypatch):
    with monkeypatch.context() as patched:
        unknown_names(patched)
        assert "not known" in unavailable("http://no-such-host.invalid:2379")
    for number, words in (
        (errno.EADDRNOTAVAIL, "this machine does not have that address"),
        (errno.EACCES, "this user may not use port 79"),
    ):
        with monkeypatch.context() as patched:
            refuse_binds(patched, number, "refused")
            assert words in unavailable("http://127.0.0.1:79")


ECHO = {"/test.Echo/Do": RpcMethod(lambda call: call.answer(b"%d" % len(call.request)))}


async def test_the_port_is_not_shared_and_plain_http2_gets_a_hint(port):
    url = f"http://127.0.0.1:{port}"
    server = client_server(ServerConfig(listen_client_urls=(url,)), ECHO)
    await server.start()
    with pytest.raises(ConfigError, match=f"port {port} is in use"):
        client_server(ServerConfig(listen_client_urls=(url,)), ECHO)
    client = H2Connection()
    client.initiate_connection()
    target = [(":method", "GET"), (":scheme", "http"), (":authority", "localhost"), (":path", "/health")]
    client.send_headers(1, target, end_stream=True)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(client.data_to_send())
    events = []
    while not any(isinstance(each, StreamEnded) for each in events):
        events += client.receive_data(await reader.read(65_536))
    body = b"".join(each.data for each in events if isinstance(each, DataReceived))
    assert b"use the client port for HTTP" in body
    writer.close()
    await server.stop(None)


# ---- file descriptors ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("limit", "highest"), [(1024, 874), (256, 128), (100, 50)])
def test_clients_may_not_use_all_file_descriptors(monkeypatch, limit, highest):
    """150 descriptors are reserved, but at most half of the limit."""
    monkeypatch.setattr(resources, "descriptor_limit", lambda: limit)
    assert listening.highest_for_clients() == highest


async def test_low_descriptors_are_logged_once_until_they_recover(monkeypatch, caplog):
    """Clients may use 50 descriptors. The log warns at 40 in use, reports recovery at 34, and warns again at 41."""
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(resources, "descriptor_limit", lambda: 100)
    monkeypatch.setattr(listening, "POLL_S", 0)
    used, records_before_poll = [39, 40, 50, 37, 34, 39, 41], []

    def look():
        records_before_poll.append(len(caplog.records))
        return used.pop(0)

    monkeypatch.setattr(resources, "open_descriptors", look)
    with pytest.raises(IndexError):  # ends the loop when `used` is empty
        await listening.watch_descriptors()
    assert records_before_poll == [0, 0, 1, 1, 1, 2, 2, 3]
    assert "run out" in caplog.messages[0]
    assert "enough" in caplog.messages[1]


async def test_a_client_learns_the_limit_of_streams_and_gets_pings(port):
    urls = (f"http://127.0.0.1:{port}",)
    server = client_server(
        ServerConfig(listen_client_urls=urls, max_concurrent_streams=7, keepalive_interval_ms=1), ECHO
    )
    await server.start()
    client = H2Connection()
    client.initiate_connection()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(client.data_to_send())
    async with asyncio.timeout(9):  # the default interval is longer
        while not any(
            isinstance(each, PingReceived) for each in client.receive_data(await reader.read(4096))
        ):
            assert not reader.at_eof()
    assert client.remote_settings.max_concurrent_streams == 7
    writer.close()
    await server.stop(0)


@simulated
@pytest.mark.parametrize(
    ("flags", "has_call", "kept_s"),
    [({}, False, 100), ({}, True, 15), ({"keepalive_timeout_ms": "5s"}, False, 15)],
    ids=["default", "with a call", "explicit default"],
)
async def test_only_a_client_without_calls_may_pause(flags, has_call, kept_s, monkeypatch):
    monkeypatch.setattr(listening, "PAUSE_S", 100)
    monkeypatch.setattr(listening, "highest_for_clients", lambda: 2**31)
    loop, config = asyncio.get_running_loop(), load_config(flags, {})
    server = client_server(config, ECHO)
    await server.start()
    client = H2Connection()
    client.initiate_connection()
    if has_call:
        headers = {":method": "POST", ":scheme": "http", ":authority": "x", ":path": next(iter(ECHO))}
        client.send_headers(1, [*headers.items(), ("content-type", "application/grpc")])
    reader, writer = await asyncio.open_connection("127.0.0.1", 2379)
    writer.write(client.data_to_send())
    began = loop.time()
    with suppress(ConnectionError):
        await reader.read()
    assert loop.time() - began == pytest.approx(kept_s, abs=10)
    writer.close()
    await server.stop(0)
