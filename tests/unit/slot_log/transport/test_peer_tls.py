"""Certificates between servers: who is connected, who is refused, and what both ends are told.

A test peer records its transport's callbacks in lists such as ``up``, ``down``, ``received`` and ``refused``.
"""

import asyncio
import logging
from dataclasses import replace

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.slot_log.transport.describe import RemovedPermanently, describe, newest_description
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.peer_tls import PeerTls
from tests.support.certificates import Authority
from tests.unit.slot_log.transport.helpers import (
    configuration_of,
    free_ports,
    hello_of,
    make_peer,
    start,
    until,
    url_of,
)
from tests.unit.slot_log.transport.tls_peers import N1, N2, at, hellos, proof


async def test_members_with_their_own_certificates_are_connected(authority):
    one, two = hellos()
    a = make_peer(one, [one, two], tls=proof(authority, N1))
    b = make_peer(two, [one, two], TransportOptions(alive_interval_ms=20), tls=proof(authority, N2))
    await start(a, b)
    b.late_s = 1.0
    await until(lambda: a.alive)


async def refused(a, b, caplog, *words):
    """Checks that ``a`` refuses ``b``, and that each of ``words`` is logged exactly once."""
    caplog.set_level(logging.WARNING)
    await a.transport.start()
    await b.transport.start()
    await until(lambda: all(any(word in text for text in caplog.messages) for word in words))
    await asyncio.sleep(0.5)  # some more attempts
    for word in words:
        assert sum(word in text for text in caplog.messages) == 1, caplog.text
    assert not a.up


@pytest.mark.slow
@pytest.mark.parametrize(
    ("who", "at_the_server", "at_the_client"),
    [
        ("nobody", "has no certificate", "accepts only clients with a certificate"),
        ("other member", "is for localhost, and the member's peer URL has 127.0.0.1", "refused by the peer"),
    ],
)
async def test_a_caller_without_the_members_certificate_is_refused(
    authority, caplog, who, at_the_server, at_the_client
):
    """The server at localhost says that it is member 1, which has the host 127.0.0.1.

    tests/unit/net/builtin/test_tls_listener.py has certificates that are not valid.
    """
    one, two = hellos()
    files = {
        "nobody": lambda: replace(authority.client(), cert_file="", key_file=""),
        "other member": lambda: authority.server(N2, hosts=(N2,), ca_file=authority.file),
    }[who]()
    a = make_peer(two, [one, two], tls=replace(proof(authority, N2), outgoing=files.for_client()))
    a.hello = two
    impostor = make_peer(one, [one, two], listens=False, tls=PeerTls(None, files.for_client()))
    await refused(
        a, impostor, caplog, f"refused a {'stream' if 'peer' in at_the_client else 'peer'}", at_the_client
    )
    assert at_the_server in caplog.text


@pytest.mark.slow
async def test_a_server_that_is_not_the_member_is_not_spoken_to(authority, caplog):
    one, two = hellos()
    a = make_peer(one, [one, two], tls=proof(authority, N1))
    impostor = make_peer(two, [one, two], tls=proof(authority, N1))
    await refused(a, impostor, caplog, "its certificate is not valid for localhost")


def test_what_a_certificate_has_to_prove():
    def certificate(*hosts, name="n1"):
        names = [("IP Address" if host == N1 else "DNS", host) for host in hosts]
        return {"subject": ((("commonName", name),),), "subjectAltName": names}

    for rules, shown, words in (
        ({}, None, ""),
        ({"allowed_names": ("n1",), "allowed_hosts": (N1,)}, certificate(N1, N2), ""),
        ({}, certificate(), "is for no host, and the member's peer URL has 127.0.0.1"),
        ({}, certificate(N2), "is for localhost, and the member's peer URL has 127.0.0.1"),
        ({"allowed_names": ("n1", "n2")}, certificate(N1, name="n3"), "is not in --peer-cert-allowed-cn"),
        ({"allowed_hosts": (N2,)}, certificate(N1), "has no host of --peer-cert-allowed-hostname"),
    ):
        refusal = PeerTls(**rules).refusal(shown, [N1])
        assert words in refusal
        assert bool(words) == bool(refusal)


@pytest.mark.slow
async def test_further_rules_hold_for_both_streams(authority, caplog):
    one, two = hellos()
    a = make_peer(two, [one, two], tls=proof(authority, N2, allowed_names=("n1", "n2")))
    b = make_peer(one, [one, two], tls=proof(authority, N1))
    await refused(a, b, caplog, "refused a stream", "not talking to the server", "refused by the peer")


@pytest.mark.slow
async def test_calls_without_a_stream_need_the_certificate_of_a_member(authority):
    """A server that joins asks for the members. A client's certificate does not suffice."""
    one, two = hellos()
    a = make_peer(one, [one, two], tls=proof(authority, N1))
    a.transport.set_configuration(configuration_of(one, two))
    await a.transport.start()
    url = one.member.peer_url

    def channel(tls):
        return tls.open_channel(url, url, TransportOptions())

    found = await describe([url], open_channel=lambda _: channel(proof(authority, N2)))
    assert found.configuration is not None
    outsider = PeerTls(None, authority.client().for_client())
    with pytest.raises(ConfigError, match=r"its certificate .* is for no host"):
        await describe([url], patience_s=0.1, open_channel=lambda _: channel(outsider))
    for_client = channel(outsider)
    with pytest.raises(RpcError) as raised:
        await for_client.unary("/paxos_rsm.v1.Paxos/Alive", b"")
    assert raised.value.code is StatusCode.PERMISSION_DENIED
    await for_client.close()
    assert not a.alive


@pytest.mark.slow
async def test_a_removed_member_learns_of_its_removal_although_its_certificate_no_longer_counts(authority):
    one, two = hellos()
    removed = 4711
    configuration = replace(configuration_of(one, two), removed=(removed,))
    a = make_peer(one, [one, two], tls=proof(authority, N1))
    a.transport.set_configuration(configuration)
    await a.transport.start()
    url = one.member.peer_url

    def ask(tls, incarnation):
        return newest_description([tls.open_channel(url, url, TransportOptions())], incarnation)

    outsider = PeerTls(None, authority.client().for_client())
    with pytest.raises(RemovedPermanently):
        await ask(outsider, removed)
    for other in (0, removed + 1, two.member.incarnation):
        assert await ask(outsider, other) is None
    # A member's host may have a substitute, so it gets the configuration.
    assert (await ask(proof(authority, N2), removed)).configuration == configuration


async def test_members_change_to_tls_without_a_restart(authority):
    """The ports accept connections with and without TLS. The URLs in the configuration decide what streams use."""
    ports = free_ports(2)
    plain = [hello_of(i, port) for i, port in enumerate(ports, 1)]
    secure = [
        at(hello, url_of(port).replace("http", "https")) for hello, port in zip(plain, ports, strict=True)
    ]
    tls = proof(authority, N1)
    peers = [make_peer(hello, plain, listens=False, tls=tls) for hello in plain]
    for peer, port in zip(peers, ports, strict=True):
        peer.transport.listen_urls = [f"http://{N1}:{port}", f"https://{N1}:{port}"]
    await start(*peers)
    assert not any(is_encrypted(peer) for peer in peers)

    for peer in peers:
        peer.transport.set_configuration(configuration_of(*secure))
    await until(lambda: all(is_encrypted(peer) and peer.transport.connected() for peer in peers))
    for peer in peers:
        peer.transport.set_configuration(configuration_of(*plain))
    await until(lambda: not any(is_encrypted(peer) for peer in peers))


def is_encrypted(peer):
    """Whether all streams of others to this server use TLS."""
    streams = peer.transport._service.streams.values()
    return bool(streams) and all(each.call.certificate() for each in streams)


@pytest.mark.slow
async def test_a_connected_member_is_cut_off_once_it_is_revoked(tmp_path):
    """The revoked member has no list, so the other one must end the connections of both directions."""
    ca, (one, two) = Authority(tmp_path), hellos()
    files = ca.server(N1, hosts=(N1,), ca_file=ca.file, crl_file=ca.revoke())
    a = make_peer(one, [one, two], tls=PeerTls(files.for_server(), files.for_client()))
    b = make_peer(two, [one, two], tls=proof(ca, N2))
    await start(a, b)
    ca.revoke(ca.server(N2))
    await until(lambda: a.down and b.down)
