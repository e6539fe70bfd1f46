"""Peers on grpcio prove the same as others. Settings that grpcio would ignore are refused."""

import shutil
from dataclasses import replace

import pytest

from paxos_rsm import ServerConfig, Tls
from paxos_rsm.core.transport.options import TransportOptions
from paxos_rsm.core.transport.peer_tls import PeerTls
from paxos_rsm.errors import ConfigError
from paxos_rsm.rpc.services import path_of
from paxos_rsm.wire.codes import PEER_PORT, Misconfigured, RpcError, StatusCode, TlsMismatch
from tests.certificates import Authority
from tests.unit.core.transport.helpers import free_ports, hello_of, make_peer, start, until
from tests.unit.core.transport.test_peer_tls import N1, N2, hellos, proof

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
