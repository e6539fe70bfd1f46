"""Which ports a server refuses to open, however it is started. No test here listens."""

from dataclasses import replace

import pytest

from paxos_rsm import Server, SharedServer
from paxos_rsm.config import ServerConfig
from paxos_rsm.config.open_ports import refuse_open_ports
from paxos_rsm.errors import ConfigError
from tests.support.raised import raised

OPEN = ("http://db1.example:2379",)
WITH_TLS = ("https://0.0.0.0:2380",)


@pytest.mark.parametrize("kind", ["client", "http", "service", "peer"])
@pytest.mark.parametrize(
    "urls",
    [
        "http://0.0.0.0:1",
        "http://[::]:1",
        "http://db1.example:1",
        "http://127.0.0.1:1,http://localhost.example:1",
        "https://0.0.0.0:1,http://0.0.0.0:1",
    ],
)
def test_a_port_beyond_loopback_needs_tls_or_insecure(kind, urls):
    config = ServerConfig(peer_trusted_ca_file="ca.crt", **{f"listen_{kind}_urls": tuple(urls.split(","))})
    said = raised(ConfigError, refuse_open_ports, config)
    for word in (f"--listen-{kind}-urls", urls.split(",")[-1], "https://", "--insecure"):
        assert word in said
    refuse_open_ports(replace(config, insecure=True))


@pytest.mark.parametrize("more", [{}, {"peer_auto_tls": True}, {"trusted_ca_file": "ca.crt"}])
def test_a_peer_port_beyond_loopback_needs_a_ca_or_insecure(more):
    config = ServerConfig(listen_peer_urls=WITH_TLS, peer_cert_file="db1.crt", **more)
    assert "--peer-trusted-ca-file" in raised(ConfigError, refuse_open_ports, config)
    refuse_open_ports(replace(config, peer_trusted_ca_file="ca.crt"))
    refuse_open_ports(replace(config, insecure=True))


@pytest.mark.parametrize(
    "settings",
    [
        {"listen_client_urls": ("http://127.0.0.2:1", "http://localhost:1", "http://[::1]:1", "unix://a:0")},
        {"listen_client_urls": WITH_TLS, "cert_file": "db1.crt"},
        {"listen_client_urls": WITH_TLS, "auto_tls": True},
        {"listen_service_urls": WITH_TLS, "cert_file": "db1.crt"},
        {"listen_peer_urls": WITH_TLS, "peer_auto_tls": True},
        {"listen_peer_urls": ("https://127.0.0.1:1",), "peer_cert_file": "db1.crt"},
        {"listen_metrics_urls": OPEN},
    ],
)
def test_local_ports_tls_and_metrics_need_no_permission(settings):
    refuse_open_ports(ServerConfig(**settings))


async def test_embedded_servers_refuse_before_they_create_their_directory(tmp_path):
    config = ServerConfig(data_dir=str(tmp_path / "data"), listen_client_urls=OPEN)
    with pytest.raises(ConfigError, match="--insecure"):
        await Server(config).start()
    with pytest.raises(ConfigError, match="--insecure"):
        SharedServer(config)
    assert list(tmp_path.iterdir()) == []
