"""A changed revocation list ends the open connections of revoked certificates, and no others."""

import asyncio
import socket
import ssl
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import replace

import pytest

from paxos_rsm.net.builtin import revocation_watch
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import TlsMismatch
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.server_call import ServerCalls
from paxos_rsm.net.builtin.tls_listener import PortTls, TlsListener
from paxos_rsm.net.tls.revocation_lists import RevocationLists
from paxos_rsm.net.tls.tls import Tls
from tests.stage import until
from tests.support.certificates import Authority
from tests.unit.net.builtin.helpers import service


@pytest.fixture
def ca(tmp_path, monkeypatch):
    monkeypatch.setattr(revocation_watch, "CHECK_S", 0.01)
    return Authority(tmp_path / "ca")


class Echoing(asyncio.Protocol):
    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.transport.write(data)


class EchoPort:
    """A TLS port with a revocation list, and the blocking sockets of its clients."""

    def __init__(self, ca, stack, trusted):
        self.refused, self._stack = [], stack
        files = ca.server(ca_file=trusted.file, crl_file=ca.revoke())
        self._socket = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._socket.setblocking(False)
        tls = PortTls(files.for_server(), on_refused=lambda host, why: self.refused.append(why))
        self.listener = TlsListener(self._socket, tls, Echoing, 2**31)
        stack.callback(self.listener.close)

    async def connect(self, files, resuming=None):
        context = resuming.context if resuming else context_of(files)
        plain = socket.create_connection(self._socket.getsockname(), timeout=30)
        session = resuming.session if resuming else None
        made = await asyncio.to_thread(
            context.wrap_socket, plain, server_hostname="127.0.0.1", session=session
        )
        self._stack.enter_context(made)
        assert await is_served(made)
        assert made.session_reused == bool(resuming)
        return made


def context_of(files):
    context = ssl.create_default_context(cafile=files.ca_file)
    context.load_cert_chain(files.cert_file, files.key_file)
    return context


@asynccontextmanager
async def echo_port(ca, trusted=None):
    with ExitStack() as stack:
        yield EchoPort(ca, stack, trusted or ca)


async def is_served(connection):
    with suppress(ConnectionError, ssl.SSLError):
        connection.sendall(b"x")
        return await asyncio.to_thread(connection.recv, 1) == b"x"
    return False


@pytest.mark.parametrize("loop_module", ["asyncio", "uvloop"])
def test_only_revoked_clients_lose_their_connections_even_if_they_resumed_a_session(ca, loop_module):
    async def play():
        async with echo_port(ca) as port:
            connections = []
            for files in (ca.client(), ca.client("leaver")):
                first = await port.connect(files)
                connections += [first, await port.connect(files, resuming=first)]
            ca.revoke(ca.client("leaver"))
            await until(lambda: len(port.refused) == 2)
            # Revoked clients come last: with OpenSSL 3.6, one broken pipe makes reads of other sockets fail too.
            assert [await is_served(each) for each in connections] == [True, True, False, False]
            assert all("revoked" in why for why in port.refused)

    new_loop = pytest.importorskip(loop_module, exc_type=ImportError).new_event_loop
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(play())


async def test_revoking_an_intermediate_ca_ends_the_connections_of_its_clients(ca, tmp_path):
    below = ca.intermediate(tmp_path / "below")
    files = below.client(ca_file=ca.file)
    async with echo_port(ca, trusted=below) as port:
        connection = await port.connect(files)
        ca.revoke(Tls(cert_file=below.file))
        await until(lambda: port.refused)
        assert not await is_served(connection)


async def test_a_damaged_list_ends_no_connection_and_a_later_one_counts(ca, caplog):
    async with echo_port(ca) as port:
        connection = await port.connect(ca.client())
        ca.revoke().write_bytes(b"half a file")
        await until(lambda: "cannot be used" in caplog.text)
        assert await is_served(connection)
        ca.revoke(ca.client())
        await until(lambda: port.refused)


async def test_a_list_that_changes_during_a_handshake_counts(ca):
    async with echo_port(ca) as port:
        await port.connect(ca.client())
        watch, incoming, outgoing = port.listener._revocations, ssl.MemoryBIO(), ssl.MemoryBIO()
        late = context_of(ca.client("leaver")).wrap_bio(incoming, outgoing, server_hostname="127.0.0.1")
        reader, writer = await asyncio.open_connection(*port._socket.getsockname())
        with suppress(ssl.SSLWantReadError):
            late.do_handshake()
        writer.write(outgoing.read())
        incoming.write(await reader.read(65_536))  # the server has now chosen the old list

        ca.revoke(ca.client("leaver"))
        newest = watch._context.newest().revoked
        await until(lambda: watch._lists is newest)
        late.do_handshake()
        writer.write(outgoing.read())
        await until(lambda: port.refused)
        writer.close()


async def test_each_certificate_is_checked_once_and_the_loop_serves_in_between(ca, monkeypatch):
    monkeypatch.setattr(revocation_watch, "CHAINS_AT_ONCE", 2)
    checks, revoke_any = [], RevocationLists.revoke_any

    def noting(lists, chain):
        checks.append(chain)
        return revoke_any(lists, chain)

    async with echo_port(ca) as port:
        for name in "aabbccddee":
            await port.connect(ca.client(name))
        await until(lambda: not port.listener._revocations._arrived)
        monkeypatch.setattr(RevocationLists, "revoke_any", noting)
        ca.revoke(ca.client("leaver"))
        counts = set()
        while len(checks) < 5:
            await asyncio.sleep(0)
            counts.add(len(checks))
        assert counts - {0} == {2, 4, 5}
        assert (len(set(checks)), port.refused) == (5, [])


async def test_closed_connections_are_forgotten_and_later_ones_are_watched(ca):
    async with echo_port(ca) as port:
        (await port.connect(ca.client())).close()
        await until(lambda: not port.listener._revocations._connections)
        await port.connect(ca.client())
        ca.revoke(ca.client())
        await until(lambda: port.refused)


async def test_a_channel_leaves_a_revoked_server(ca):
    """A member would otherwise keep sending its log to a revoked peer."""
    server = RpcServer(ServerCalls(service()))
    port = server.add_port("127.0.0.1:0", ca.server().for_server())
    await server.start()
    files = replace(ca.client(), crl_file=ca.revoke())
    channel = Channel(f"127.0.0.1:{port}", ChannelOptions(tls=files.for_client()))
    try:
        assert await channel.unary("/test.Service/Echo", b"x") == b"x"
        ca.revoke(ca.server())
        await until(lambda: not server._ends)
        with pytest.raises(TlsMismatch, match="revoked"):
            await channel.unary("/test.Service/Echo", b"x")
    finally:
        await channel.close()
        await server.stop(None)
