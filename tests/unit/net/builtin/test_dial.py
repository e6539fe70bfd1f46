"""Lookups and the choice among a name's addresses. Most tests replace the loop's resolver and its connects."""

import asyncio
import errno
import socket
from unittest.mock import AsyncMock, Mock

import pytest

from paxos_rsm.net.builtin import channel
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.builtin.dial import dial


class Network:
    def __init__(self):
        self.outcomes = {"127.0.0.1": None, "127.0.0.2": None}
        """The addresses of every name, each with None, an error or "silent"."""
        self.lookups = 0
        self.answers = asyncio.Event()
        self.answers.set()
        self.sockets = {}

    async def getaddrinfo(self, host, port, **_):
        self.lookups += 1
        await self.answers.wait()
        if not self.outcomes:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (each, port)) for each in self.outcomes]

    async def sock_connect(self, connection, address):
        self.sockets[address[0]] = connection
        if (outcome := self.outcomes[address[0]]) == "silent":
            await asyncio.Future()
        elif outcome:
            raise outcome


@pytest.fixture
async def network(monkeypatch):
    network = Network()
    for name in ("getaddrinfo", "sock_connect"):
        monkeypatch.setattr(asyncio.get_running_loop(), name, getattr(network, name))
    return network


@pytest.mark.parametrize("host", ["db.example", "db2"])
async def test_attempts_join_the_lookup_in_flight(network, host):
    network.answers.clear()
    for _ in range(3):
        with pytest.raises(RpcError, match="no connection"):
            await Channel(f"{host}:1", ChannelOptions(connect_timeout_s=0.001)).connect()
    network.answers.set()
    (await dial(host, 1)).close()
    assert network.lookups == 1


async def test_neither_an_answer_nor_a_failure_is_cached(network):
    (await dial("db", 1)).close()
    network.outcomes = {}
    with pytest.raises(socket.gaierror):
        await dial("db", 1)
    network.outcomes = {"127.0.0.3": None}
    with await dial("db", 1) as connection:
        assert connection is network.sockets["127.0.0.3"]


@pytest.mark.parametrize("outcome", ["silent", ConnectionRefusedError])
async def test_a_bad_address_is_skipped_and_its_socket_closed(network, outcome):
    network.outcomes["127.0.0.1"] = outcome
    with await dial("db", 1) as connection:
        assert connection is network.sockets["127.0.0.2"]
    await asyncio.sleep(0)
    assert network.sockets["127.0.0.1"].fileno() == -1


async def test_a_refusal_is_reported_rather_than_an_unusable_address(network):
    network.outcomes = {"127.0.0.1": OSError(errno.EADDRNOTAVAIL, ""), "127.0.0.2": ConnectionRefusedError}
    with pytest.raises(ConnectionRefusedError):
        await dial("db", 1)


async def test_an_ipv6_address_has_the_four_parts_that_windows_needs(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(socket, "socket", lambda *_: Mock(["setblocking"]))  # this machine may lack IPv6
        patch.setattr(asyncio.get_running_loop(), "sock_connect", connect := AsyncMock())
        connection = await dial("::1", 1)
    connect.assert_awaited_once_with(connection, ("::1", 1, 0, 0))


def connect_with_uvloop(host, **methods):
    uvloop = pytest.importorskip("uvloop", exc_type=ImportError)
    loop_class = type("Loop", (uvloop.Loop,), methods)
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        asyncio.Runner(loop_factory=loop_class) as runner,
    ):

        async def connect():
            opened = Channel(f"{host}:{listener.getsockname()[1]}", ChannelOptions(connect_timeout_s=60))
            await opened._dial()
            await opened.close()

        runner.run(connect())


def test_uvloop_does_not_queue_an_ip_address_behind_slow_lookups():
    connect_with_uvloop("127.0.0.1", getaddrinfo=AsyncMock(side_effect=AssertionError))


def test_a_socket_that_uvloop_has_closed_cannot_close_its_descriptor_again(monkeypatch):
    """Only older releases of uvloop leave the descriptor with the socket."""
    sockets = []

    async def dial_and_cancel(host, port, choice):
        sockets.append(await dial("127.0.0.1", port))
        asyncio.current_task().cancel()
        return sockets[0]

    monkeypatch.setattr(channel, "dial", dial_and_cancel)
    with pytest.raises(asyncio.CancelledError):
        connect_with_uvloop("db")
    assert sockets[0].detach() == -1
