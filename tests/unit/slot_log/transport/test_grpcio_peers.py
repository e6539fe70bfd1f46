"""Peers on grpcio prove the same as others. Settings that grpcio would ignore are refused."""

import asyncio
import logging
import shutil
import threading
from dataclasses import replace
from functools import partial

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa

from paxos_rsm import ServerConfig, Tls
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.builtin.codes import PEER_PORT, Misconfigured, RpcError, StatusCode, TlsMismatch
from paxos_rsm.net.services import path_of
from paxos_rsm.server.tls.contexts import peer_tls
from paxos_rsm.slot_log.transport import grpcio_peers
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.peer_tls import PeerTls
from tests.support.certificates import Authority
from tests.unit.slot_log.transport.helpers import free_ports, hello_of, make_peer, start, until
from tests.unit.slot_log.transport.tls_peers import N1, N2, at, hellos, proof

pytestmark = pytest.mark.slow

PLAIN = PeerTls(uses_grpcio=True)


async def error_of(hello, tls, method="Paxos/Describe", request=b"", peer_url=""):
    """Makes one call to a member. Returns its error, or None."""
    url = hello.member.peer_url
    channel = tls.open_channel(url, peer_url or url, TransportOptions())
    try:
        await channel.unary(path_of(method), request)
    except RpcError as error:
        return error
    finally:
        await channel.close()


async def test_members_connect_measure_round_trips_and_send_keepalives(authority):
    one, two = hellos()
    a = make_peer(one, [one, two], tls=proof(authority, N1, uses_grpcio=True))
    b = make_peer(two, [one, two], tls=proof(authority, N2, uses_grpcio=True))
    await start(a, b)
    await until(lambda: a.transport.traffic()[2].latest.least_s)
    b.late_s = 1.0
    await until(lambda: a.alive)
    await b.transport.close()
    await until(lambda: a.down)


async def test_both_ends_need_the_certificate_of_a_member(authority, tmp_path):
    (one, two), member = hellos(), proof(authority, N1, uses_grpcio=True)
    await make_peer(one, [one, two], tls=member).transport.start()
    other = Authority(tmp_path / "other")

    async def error_with(files):
        return await error_of(one, replace(PLAIN, outgoing=files.for_client()))

    assert await error_of(one, member) is None
    assert (await error_with(authority.client())).code is StatusCode.PERMISSION_DENIED
    assert (await error_with(Tls(authority.file))).code is StatusCode.UNAVAILABLE
    assert (await error_with(other.server(ca_file=authority.file))).code is StatusCode.UNAVAILABLE
    assert type(await error_with(authority.server(ca_file=other.file))) is TlsMismatch
    assert type(await error_of(one, member, peer_url=two.member.peer_url)) is TlsMismatch
    assert type(await error_of(one, PLAIN)) is Misconfigured


async def test_new_certificates_are_used_once_they_fit_together(tmp_path):
    old, new = Authority(tmp_path / "old"), Authority(tmp_path / "new")
    (one, _), server = hellos(), proof(old, N1, uses_grpcio=True)
    renewed = proof(new, N1, uses_grpcio=True)
    await make_peer(one, [one], tls=server).transport.start()
    shutil.copy(new.directory / f"{N1}.crt", old.directory)
    assert await error_of(one, server) is None
    assert await error_of(one, renewed) is not None
    shutil.copytree(new.directory, old.directory, dirs_exist_ok=True)
    assert await error_of(one, renewed) is None
    assert await error_of(one, server) is None


def test_grpcio_gets_each_certificate_only_once(tmp_path):
    authority = Authority(tmp_path)
    files = authority.server()
    fetch = grpcio_peers._certificate_fetcher(files.for_server())
    assert [fetch() is None for _ in range(3)] == [False, True, True]
    renew(authority, files, ec.generate_private_key(ec.SECP384R1()))
    assert [fetch() is None for _ in range(3)] == [False, True, True]


async def test_the_port_refuses_clients_malformed_frames_and_a_second_server():
    one = hello_of(1, *free_ports(1))
    await make_peer(one, [one], tls=PLAIN).transport.start()
    assert (await error_of(one, PeerTls(), "KV/Range")).details == PEER_PORT
    assert (await error_of(one, PeerTls(), "Paxos/Stream", b"\xff")).code is StatusCode.INVALID_ARGUMENT
    with pytest.raises(ConfigError, match="in use"):
        await make_peer(one, [one], tls=PLAIN).transport.start()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("peer_auto_tls", True),
        ("peer_cert_allowed_cn", ("n1",)),
        ("peer_cert_allowed_hostname", (N2,)),
        ("peer_crl_file", "revoked.crl"),
        ("peer_trusted_ca_file", ""),
        ("cipher_suites", ("TLS_AES_128_GCM_SHA256",)),
        ("tls_min_version", "TLS1.3"),
        ("tls_max_version", "TLS1.2"),
        ("listen_peer_urls", ("https://127.0.0.1:1", "http://127.0.0.1:1")),
        ("listen_peer_urls", ("unix://peer:1",)),
    ],
)
def test_a_setting_that_grpcio_would_ignore_is_refused_by_name(name, value):
    config = ServerConfig(peer_transport="grpcio", peer_cert_file="n1.crt", peer_trusted_ca_file="ca.crt")
    config.validate()
    with pytest.raises(ConfigError, match=f"grpcio does not support .*--{name.replace('_', '-')}"):
        replace(config, **{name: value}).validate()


async def test_a_blocked_loop_gets_a_bounded_batch_of_frames_in_its_next_turn(monkeypatch):
    def call_on(loop, function, *arguments):
        original(loop, function, *arguments)
        if function is call_on:  # the thread waits for the server's loop
            is_full.set()

    def begin(call):
        call.on_message = frames.append
        is_full.wait(30)
        asyncio.get_running_loop().call_soon(lambda: batches.append(len(frames)))

    frames, batches, is_full, original = [], [], threading.Event(), grpcio_peers.call_on
    monkeypatch.setattr(grpcio_peers, "call_on", call_on)
    monkeypatch.setattr(grpcio_peers, "QUEUED_BYTES_MAX", 50 * grpcio_peers.OVERHEAD_BYTES)
    server = grpcio_peers.GrpcioPeerServer({"Stream": begin}, TransportOptions())
    url = f"http://{N1}:{server.add_port(f'{N1}:0', None)}"
    await server.start()
    channel = PLAIN.open_channel(url, url, TransportOptions())
    try:
        call = await channel.stream(path_of("Paxos/Stream"))
        for _ in range(200):
            call.write_nowait(b"")
        assert call.has_unsent
        await until(lambda: len(frames) == 200 and not call.has_unsent)
    finally:
        await channel.close()
        await server.stop(None)
    assert batches == [50]


async def test_members_connect_under_an_interceptor_that_iterates_like_opentelemetry(monkeypatch):
    class Iterating(grpc.aio.ServerInterceptor):
        async def intercept_service(self, continuation, details):
            async def iterate(requests, context):
                async for response in handler.stream_stream(requests, context):
                    yield response

            handler = await continuation(details)
            return handler._replace(stream_stream=iterate) if handler.response_streaming else handler

    monkeypatch.setattr(grpc.aio, "server", partial(grpc.aio.server, interceptors=[Iterating()]))
    members = [hello_of(number, port) for number, port in enumerate(free_ports(2), 1)]
    await start(*(make_peer(each, members, tls=PLAIN) for each in members))
    assert (await error_of(members[0], PeerTls(), "KV/Range")).details == PEER_PORT


def renew(authority, files, key):
    """Replaces a certificate by one for ``key``."""
    old, pem = x509.load_pem_x509_certificate(files.cert_file.read_bytes()), serialization.Encoding.PEM
    validity = old.not_valid_before_utc, old.not_valid_after_utc
    new = x509.CertificateBuilder(
        old.issuer, old.subject, key.public_key(), 1, *validity, list(old.extensions)
    )
    signer = serialization.load_pem_private_key(authority.file.with_suffix(".key").read_bytes(), None)
    files.cert_file.write_bytes(new.sign(signer, hashes.SHA256()).public_bytes(pem))
    files.key_file.write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )


@pytest.mark.parametrize(
    ("new_key", "is_usable"),
    [
        (partial(rsa.generate_private_key, 65537, 2048), True),
        (partial(ec.generate_private_key, ec.SECP384R1()), True),
        (partial(ec.generate_private_key, ec.SECP521R1()), False),
        (ed25519.Ed25519PrivateKey.generate, False),
        (ed448.Ed448PrivateKey.generate, False),
    ],
)
async def test_an_unusable_key_is_refused_only_where_grpcio_needs_it(tmp_path, caplog, new_key, is_usable):
    authority, (one, _) = Authority(tmp_path), hellos()
    files = authority.server()
    plain = ServerConfig(
        peer_transport="grpcio",
        peer_cert_file=str(files.cert_file),
        peer_key_file=str(files.key_file),
        peer_trusted_ca_file=str(authority.file),
    )
    secure = replace(plain, listen_peer_urls=(one.member.peer_url,))
    await make_peer(one, [one], tls=(tls := peer_tls(secure))).transport.start()
    renew(authority, files, new_key())
    assert await error_of(one, tls) is None
    assert ("old ones stay" in caplog.text) != is_usable

    if not is_usable:
        with pytest.raises(ConfigError, match="key type"):
            peer_tls(secure)
        assert type(await error_of(one, peer_tls(plain))) is Misconfigured
        assert peer_tls(replace(secure, peer_transport="builtin")).incoming


@pytest.mark.parametrize("uses_grpcio", [False, True])
@pytest.mark.parametrize("cause", ["other CA", "no TLS", "closed"])
async def test_the_connecting_side_warns_of_a_failed_handshake(
    authority, tmp_path, caplog, uses_grpcio, cause
):
    caplog.set_level(logging.WARNING)
    one, two = hellos()
    await make_peer(one, [one], tls=proof(authority, N1, uses_grpcio=True)).transport.start()
    tls = PeerTls(
        None, Authority(tmp_path).server(ca_file=authority.file).for_client(), uses_grpcio=uses_grpcio
    )
    async with await asyncio.start_server(lambda _, writer: writer.close(), N1, 0) as closing:
        url = {
            "other CA": one.member.peer_url,
            "no TLS": one.member.peer_url.replace("https", "http"),
            "closed": f"https://{N1}:{closing.sockets[0].getsockname()[1]}",
        }[cause]
        await make_peer(two, [at(one, url), two], listens=False, tls=tls).transport.start()
        await until(lambda: any("handshake failed" in each and "TLS" in each for each in caplog.messages))
