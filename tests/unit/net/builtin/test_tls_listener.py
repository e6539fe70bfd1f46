"""A port with TLS: which clients are accepted, and the errors that other clients and the server get."""

import asyncio
import select
import socket
import ssl
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import replace

import pytest

from paxos_rsm.net.builtin import rpc_server, tls_listener
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError, TlsMismatch
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.server_call import ServerCalls
from paxos_rsm.net.builtin.socket_end import SocketEnd
from paxos_rsm.net.builtin.tls_listener import PortTls
from paxos_rsm.net.tls.tls import Tls
from tests.support.certificates import EXPIRED_DAYS, Authority
from tests.unit.net.builtin.helpers import service


class Port:
    """A server with TLS on a free port, and whom it has refused."""

    def __init__(self, authority, limits=None, **more):
        self.refused = []
        trusted = {"ca_file": more.pop("ca_file", authority.file), "crl_file": more.pop("crl_file", "")}
        files = authority.server(**trusted)
        tls = PortTls(files.for_server(), on_refused=lambda *said: self.refused.append(said), **more)
        self.server = RpcServer(ServerCalls(service()), limits, Greeter)
        self.port = self.server.add_port("127.0.0.1:0", tls)

    async def echo(self, files, message=b"x"):
        """Makes an echo call with these TLS files, or without TLS for None. Returns the response."""
        options = ChannelOptions(tls=files and files.for_client())
        channel = Channel(f"127.0.0.1:{self.port}", options)
        try:
            return await channel.unary("/test.Service/Echo", message, timeout_s=30)
        finally:
            await channel.close()

    async def said(self, request, tls=None):
        """Returns everything that the port answers to these bytes."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port, ssl=tls)
        writer.write(request)
        try:
            return await asyncio.wait_for(reader.read(), 30)
        finally:
            writer.close()

    async def why(self):
        """Waits for a refusal. Returns its reason."""
        async with asyncio.timeout(30):
            while not self.refused:  # noqa: ASYNC110
                await asyncio.sleep(0.002)
        ((host, why),) = self.refused
        assert host == "127.0.0.1"
        return why


class Greeter(asyncio.Protocol):
    """Another protocol than HTTP/2."""

    def connection_made(self, transport):
        transport.write(b"hello")
        transport.close()


@asynccontextmanager
async def listening(authority, **more):
    """Runs a ``Port`` during the block."""
    port = Port(authority, **more)
    await port.server.start()
    try:
        yield port
    finally:
        await port.server.stop(None)


async def test_a_client_with_a_certificate_sends_messages_of_any_size(authority):
    async with listening(authority) as port:
        for message in (b"x", bytes(3_000_000)):
            assert await port.echo(authority.client(), message) == message
        assert port.refused == []


async def test_an_accepted_connection_reads_into_the_small_buffer(authority):
    """The listener replaces a private buffer of asyncio. This fails if a new Python ignores the replacement."""
    async with listening(authority) as port:
        channel = Channel(f"127.0.0.1:{port.port}", ChannelOptions(tls=authority.client().for_client()))
        await channel.unary("/test.Service/Echo", bytes(1_000_000))
        (connection,) = port.server._ends
        protocol = connection.transport._ssl_protocol
        assert len(protocol.get_buffer(-1).obj) == tls_listener.BUFFER_BYTES
        buffers = [each for each in vars(protocol).values() if isinstance(each, bytearray)]
        assert sum(map(len, buffers)) == tls_listener.BUFFER_BYTES, "the large buffer is freed"
        await channel.close()


async def test_a_client_without_a_certificate_is_refused(authority):
    async with listening(authority) as port:
        with pytest.raises(RpcError, match="accepts only clients with a certificate"):
            await port.echo(Tls(ca_file=authority.file))
        assert await port.why() == "it has no certificate, and this port requires one"


@pytest.mark.parametrize(
    ("who", "seen_by_the_client", "seen_by_the_server"),
    [
        ("stranger", "does not trust the CA of our certificate", "no trusted CA has signed"),
        ("former", "our certificate has expired", "its certificate has expired"),
    ],
)
async def test_a_client_with_a_foreign_or_expired_certificate_is_refused(
    authority, tmp_path, who, seen_by_the_client, seen_by_the_server
):
    issuer = Authority(tmp_path) if who == "stranger" else authority
    files = issuer.client(who, days=EXPIRED_DAYS if who == "former" else 2, ca_file=authority.file)
    async with listening(authority) as port:
        with pytest.raises(RpcError, match=seen_by_the_client):
            await port.echo(files)
        assert seen_by_the_server in await port.why()


async def test_certificates_can_be_revoked_while_the_server_runs(authority):
    former, app = authority.client("leaver"), authority.client()
    async with listening(authority, crl_file=authority.revoke()) as port:
        assert await port.echo(former) == b"x"
        authority.revoke(former, is_binary=True)
        with pytest.raises(RpcError, match="it refuses this client: its certificate is revoked"):
            await port.echo(former)
        assert "its certificate is revoked" in await port.why()
        assert await port.echo(app) == b"x"


def visit_twice(port, files):
    """Returns the answers to two connections. The second one offers the session of the first."""
    context = ssl.create_default_context(cafile=files.ca_file)
    context.load_cert_chain(files.cert_file, files.key_file)
    session, answers = None, []
    for _ in range(2):
        plain = socket.create_connection(("127.0.0.1", port))
        with context.wrap_socket(plain, server_hostname="127.0.0.1", session=session) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
            answers.append(connection.recv(1000))
            assert connection.session_reused == (session is not None)
            session = connection.session
    return answers


async def test_a_revoked_client_cannot_resume_the_session_of_its_refused_connection(authority):
    former = authority.client("leaver")
    async with listening(authority, crl_file=authority.revoke(former)) as port:
        for files, is_refused in ((authority.client(), False), (former, True)):
            answers = await asyncio.to_thread(visit_twice, port.port, files)
            assert [b"403 Forbidden" in each for each in answers] == [is_refused] * 2


async def test_the_authority_can_be_replaced(authority, tmp_path):
    """While both are in the CA file, certificates of either are valid."""
    following = Authority(tmp_path / "following")
    both = tmp_path / "both.crt"
    both.write_bytes(authority.file.read_bytes() + following.file.read_bytes())
    async with listening(authority, ca_file=both) as port:
        for issuer in (authority, following):
            assert await port.echo(issuer.client(ca_file=both)) == b"x"


@pytest.mark.parametrize(
    ("offered", "chosen"),
    [("h2 http/1.1", "h2"), ("http/1.1 h2", "http/1.1"), ("other http/1.1", "http/1.1"), ("other", None)],
)
async def test_the_first_protocol_that_the_client_names_is_chosen(authority, offered, chosen):
    """Proxies, browsers and curl offer two, and gRPC needs h2."""
    context = authority.client().for_client()
    context.set_alpn_protocols(offered.split())
    async with listening(authority) as port:
        _, writer = await asyncio.open_connection("127.0.0.1", port.port, ssl=context)
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == chosen
        writer.close()


async def test_both_ends_report_an_untrusted_server_certificate(authority):
    async with listening(authority) as port:
        with pytest.raises(RpcError, match="no trusted CA"):
            await port.echo(replace(authority.client(), ca_file=""))
        assert "it may not trust this server's certificate" in await port.why()


async def test_the_server_reports_a_clients_alert_about_its_ca(authority):
    """Most clients send an alert. Those on asyncio only close the connection."""

    def connect(port):
        context = ssl.create_default_context()
        with (
            socket.create_connection(("127.0.0.1", port)) as plain,
            pytest.raises(ssl.SSLCertVerificationError),
        ):
            context.wrap_socket(plain, server_hostname="127.0.0.1")

    async with listening(authority) as port:
        await asyncio.to_thread(connect, port.port)
        assert "does not trust the CA of this server" in await port.why()


async def test_a_plaintext_client_is_asked_to_use_https(authority):
    async with listening(authority) as port:
        with pytest.raises(RpcError, match="it speaks TLS; connect with https://"):
            await port.echo(None)
        assert "must connect with https://" in await port.why()


async def test_a_refused_certificate_gets_the_reason_over_grpc_and_over_http(authority):
    async with listening(authority, refusal=lambda certificate: "not you") as port:
        with pytest.raises(TlsMismatch, match="it refuses this client: not you"):
            await port.echo(authority.client())
        assert await port.why() == "not you"
        answer = await port.said(b"GET / HTTP/1.1\r\n\r\n", authority.client().for_client())
        assert answer.startswith(b"HTTP/1.1 403 ")
        assert answer.endswith(b"not you\n")


async def test_a_mixed_port_takes_connections_with_and_without_tls(authority):
    async with listening(authority, is_mixed=True) as port:
        assert await port.echo(authority.client()) == b"x"
        assert await port.echo(None) == b"x"
        assert await port.said(b"GET / HTTP/1.1\r\n\r\n") == b"hello"
        assert await port.said(b"GET / HTTP/1.1\r\n\r\n", authority.client().for_client()) == b"hello"
        assert port.refused == []


@pytest.mark.parametrize("is_mixed", [True, False])
async def test_a_silent_connection_times_out_in_the_handshake(authority, is_mixed, monkeypatch):
    monkeypatch.setattr(tls_listener, "HANDSHAKE_S", 0.1)
    async with listening(authority, is_mixed=is_mixed) as port:
        assert await port.said(b"") == b""
        assert "did not finish the TLS handshake within 0.1 s" in await port.why()


async def test_a_probe_that_only_connects_is_not_reported(authority):
    async with listening(authority) as port:
        socket.create_connection(("127.0.0.1", port.port)).close()
        assert await port.echo(authority.client()) == b"x"
        assert port.refused == []


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_a_client_that_leaves_during_the_handshake_is_reported(version, authority):
    def leave(port):
        context = ssl.create_default_context()
        context.maximum_version = version
        outgoing = ssl.MemoryBIO()
        with suppress(ssl.SSLWantReadError):
            context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
        with socket.create_connection(("127.0.0.1", port)) as plain:
            plain.sendall(outgoing.read())
            assert plain.recv(65_536)

    async with listening(authority) as port:
        await asyncio.to_thread(leave, port.port)
        assert await port.why() == tls_listener.LEFT


async def test_too_many_connections_are_closed_before_their_handshake(authority):
    async with listening(authority, limits=Limits(descriptor_max=0)) as port:
        with suppress(ConnectionResetError):
            assert await port.said(b"") == b""
        assert port.refused == []


async def test_a_channel_that_closes_as_its_handshake_ends_does_not_wait_for_the_server(
    authority, monkeypatch
):
    made, sockets = SocketEnd.connection_made, []

    def interrupt(end, transport):
        made(end, transport)
        if end.core.is_client:
            sockets.append(transport.get_extra_info("socket"))
            channel.abandon()

    monkeypatch.setattr(SocketEnd, "connection_made", interrupt)
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def shake_hands():
            files, server = authority.server(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            server.maximum_version = ssl.TLSVersion.TLSv1_2  # so that its handshake ends first
            server.load_cert_chain(files.cert_file, files.key_file)
            return server.wrap_socket(listener.accept()[0], server_side=True)

        context = authority.client().for_client()
        channel = Channel(f"127.0.0.1:{listener.getsockname()[1]}", ChannelOptions(tls=context))
        silent_server = asyncio.create_task(asyncio.to_thread(shake_hands))
        with pytest.raises(RpcError, match="closed"):
            await channel.unary("/test.Service/Echo", b"")
        await channel.close()
        with await silent_server:
            assert [each.fileno() for each in sockets] == [-1]


@pytest.mark.slow
@pytest.mark.parametrize("loop_module", ["asyncio", "uvloop"])
@pytest.mark.parametrize("has_tls", [True, False])
def test_a_port_can_stop_at_any_step_of_a_handshake_and_open_again(
    authority, monkeypatch, caplog, has_tls, loop_module
):
    """A replaced server does that. Its new sockets reuse the file descriptors of the old ones."""
    monkeypatch.setattr(rpc_server, "CLOSE_S", 0.01)
    files = authority.client() if has_tls else None

    async def stop_after(iterations):
        """Returns whether the server had the connection before it stopped."""
        async with listening(authority, is_mixed=True) as port:
            call = asyncio.create_task(port.said(b"P", files and files.for_client()))  # half a preface
            for _ in range(iterations):
                await asyncio.sleep(0)
            was_connected = bool(port.server._ends)
        async with listening(authority, is_mixed=True) as port:
            assert await asyncio.gather(*(port.echo(None) for _ in range(3))) == [b"x"] * 3
        call.cancel()
        await asyncio.gather(call, return_exceptions=True)
        return was_connected

    new_loop = pytest.importorskip(loop_module, exc_type=ImportError).new_event_loop
    with asyncio.Runner(loop_factory=new_loop) as runner:
        assert any(runner.run(stop_after(iterations)) for iterations in range(1000))
    assert not [each for each in caplog.messages if "Exception in callback" in each]


async def handshake_batches(authority, monkeypatch, count, leaving=(), *, is_mixed=False, is_late=False):
    """Connects clients at once. Returns the numbers of those whose handshakes start, by iteration of the loop."""
    started, batches = [], []

    async def start(_factory, connection, **_):
        started.append(connection.recv(2)[1])
        connection.close()

    monkeypatch.setattr(asyncio.get_running_loop(), "connect_accepted_socket", start)
    with ExitStack() as stack:
        port = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        port.setblocking(False)
        tls = PortTls(authority.server().for_server(), is_mixed)
        listener = tls_listener.TlsListener(port, tls, Greeter, 2**31)
        stack.callback(listener.close)
        clients = [stack.enter_context(socket.create_connection(port.getsockname())) for _ in range(count)]
        for _ in range(10 * is_late):
            await asyncio.sleep(0)
        for number, client in enumerate(clients):
            client.sendall(tls_listener.TLS_HANDSHAKE + bytes([number]))
            if number in leaving:
                client.close()
        while not batches or len(listener._tasks) > 1:
            await asyncio.sleep(0)
            if started:
                batches.append(started.copy())
                started.clear()
    return batches


async def test_each_iteration_starts_the_oldest_handshake_and_the_newest_ones(authority, monkeypatch):
    batches = await handshake_batches(authority, monkeypatch, 43)
    assert batches == [[0, *range(42, 23, -1)], [1, *range(23, 4, -1)], [2, 4, 3]]


async def test_handshakes_of_connections_that_were_silent_at_first_take_turns(authority, monkeypatch):
    batches = await handshake_batches(authority, monkeypatch, 43, is_late=True)
    assert list(map(len, batches)) == [20, 20, 3]


@pytest.mark.skipif(not hasattr(select, "POLLRDHUP"), reason="needs Linux")
@pytest.mark.parametrize(("is_mixed", "started"), [(False, [1, 2]), (True, [0, 3, 2, 1])])
async def test_clients_that_have_left_cost_no_handshake(is_mixed, started, authority, monkeypatch):
    assert await handshake_batches(authority, monkeypatch, 4, (0, 3), is_mixed=is_mixed) == [started]
