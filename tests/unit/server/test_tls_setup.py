"""TLS settings of a server: what its ports require, what its log says, and when it warns that a certificate ends."""

import asyncio
import logging
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.tls.tls import Revoked, common_name
from paxos_rsm.server.tls import certificate_watch
from paxos_rsm.server.tls.certificate_watch import watch_certificates
from paxos_rsm.server.tls.contexts import client_tls, peer_tls
from paxos_rsm.server.tls.security_warnings import log_security
from tests.stage import until
from tests.support.certificates import EXPIRED_DAYS, Authority

DAY_S = 86_400


def secure(authority, **changes):
    """A server with TLS for clients and peers."""
    files = authority.server()
    own = {
        "cert_file": str(files.cert_file),
        "key_file": str(files.key_file),
        "trusted_ca_file": str(authority.file),
    }
    settings = {
        **own,
        **{f"peer_{name}": value for name, value in own.items()},
        "listen_client_urls": ("https://127.0.0.1:2379",),
        "listen_peer_urls": ("https://127.0.0.1:2380",),
    }
    config = ServerConfig(**settings | changes)
    config.validate()
    return config


def security_log(config, caplog, level=logging.WARNING):
    """Returns what a server with these settings logs about security, at ``level`` and above."""
    caplog.clear()
    caplog.set_level(logging.INFO)
    log_security(config)
    return "\n".join(record.getMessage() for record in caplog.records if record.levelno >= level)


def test_a_server_without_tls_needs_no_context():
    assert client_tls(ServerConfig()) == (None, None)
    tls = peer_tls(ServerConfig())
    assert (tls.incoming, tls.outgoing) == (None, None)


def test_client_certificates_must_have_an_allowed_hostname(authority):
    port, _ = client_tls(secure(authority, client_cert_allowed_hostname=("app",)))
    assert port.refusal({"subjectAltName": (("DNS", "app"),)}) == ""
    assert "--client-cert-allowed-hostname" in port.refusal({"subjectAltName": (("DNS", "db"),)})


def test_a_service_port_beside_a_client_port_that_lets_everyone_in_gets_a_warning(authority, caplog):
    urls = {"listen_service_urls": ("https://0.0.0.0:2382",), "listen_client_urls": ("https://0.0.0.0:2379",)}
    config = secure(authority, advertise_client_urls=("https://127.0.0.1:2379",), **urls)
    assert "administrators" not in security_log(config, caplog)
    assert "administrators" in security_log(replace(config, trusted_ca_file=""), caplog)


def test_auto_tls_creates_certificates_with_a_private_key_file_and_warns(tmp_path, caplog):
    config = ServerConfig(
        data_dir=str(tmp_path),
        auto_tls=True,
        peer_auto_tls=True,
        listen_client_urls=("https://127.0.0.1:2379",),
        listen_peer_urls=("https://127.0.0.1:2380",),
    )
    config.validate()
    assert client_tls(config)[0] is not None
    assert peer_tls(config).incoming is not None
    assert (tmp_path / "auto-tls" / "peer" / "key.pem").stat().st_mode & 0o077 == 0
    logged = security_log(config, caplog)
    assert "servers do not prove who they are (--auto-tls)" in logged
    assert "members do not prove who they are (--peer-auto-tls)" in logged


def test_a_server_that_joins_makes_no_certificate(tmp_path):
    """The server's data directory must stay empty until it has an identity."""
    config = ServerConfig(
        data_dir=str(tmp_path), peer_auto_tls=True, listen_peer_urls=("https://127.0.0.1:2380",)
    )
    assert peer_tls(config, accepts=False).outgoing is not None
    assert not list(tmp_path.iterdir())


# ---- the log at the start ----------------------------------------------------------------------------------


def test_the_log_says_how_each_port_is_secured(authority, caplog):
    assert security_log(ServerConfig(), caplog, logging.INFO) == ""
    config = secure(
        authority, trusted_ca_file="", listen_peer_urls=("http://127.0.0.1:1", "https://127.0.0.1:1")
    )
    logged = security_log(config, caplog, logging.INFO)
    assert "clients are served with TLS\n" in logged
    assert (
        f"peers are served with TLS, if they have a certificate from {authority.file}, and also without TLS"
        in logged
    )
    assert security_log(secure(authority), caplog) == ""


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"listen_client_urls": ("http://localhost:2379",)}, "--cert-file has no effect"),
        (
            {"listen_peer_urls": ("http://127.0.0.1:2380",)},
            "peers connect to this member at https://127.0.0.1:2380",
        ),
        (
            {"initial_advertise_peer_urls": ("https://db1.example:2380",)},
            "peers connect to this member at https://db1.example:2380",
        ),
        (
            {"initial_advertise_peer_urls": ("https://db1.example:2380",)},
            "clients reach this member at https://127.0.0.1:2379, so only from this machine",
        ),
    ],
)
def test_risky_settings_log_a_warning(authority, caplog, changes, words):
    advertised = {
        "advertise_client_urls": ("https://127.0.0.1:2379",),
        "initial_advertise_peer_urls": ("https://127.0.0.1:2380",),
    }
    config = secure(authority, **advertised | changes)
    assert words in security_log(config, caplog)


def test_a_world_readable_key_logs_a_warning(authority, caplog, tmp_path):
    """A mounted secret of Kubernetes is a link to a file with mode 0644."""
    files = authority.server()
    secret, link = tmp_path / "secret", tmp_path / "tls.key"
    secret.write_bytes(files.key_file.read_bytes())
    secret.chmod(0o644)
    link.symlink_to(secret)
    logged = security_log(secure(authority, key_file=str(link)), caplog)
    assert f"every user of this machine can read the private key {link}: chmod 600" in logged
    assert "defaultMode: 0400" in logged


# ---- certificates that end ---------------------------------------------------------------------------------


async def check_expiry(config, days, monkeypatch):
    """Checks the certificates when they expire in each of these numbers of ``days``. They are valid for two days."""
    times = [time.time() + (2 - each) * DAY_S for each in days]
    monkeypatch.setattr(certificate_watch, "POLL_S", 0)
    with pytest.raises(IndexError):
        await watch_certificates(config, {}, lambda: times.pop(0))


@pytest.mark.slow
async def test_an_expiring_certificate_is_announced_at_30_and_at_7_days(authority, caplog, monkeypatch):
    """The step back to 90 days stands for a renewal, after which the warnings begin again."""
    config = secure(
        authority, peer_cert_file="", peer_key_file="", listen_peer_urls=("http://127.0.0.1:2380",)
    )
    await check_expiry(config, [40.5, 31.5, 29.5, 20.5, 6.5, 5.5, 90.5, 28.5], monkeypatch)
    logged = [text.partition(" expires in ")[2].partition(",")[0] for text in caplog.messages]
    assert logged == ["29 days", "6 days", "28 days"]


async def test_each_problem_of_a_certificate_is_logged_once(authority, caplog, monkeypatch):
    late = authority.server("late", days=EXPIRED_DAYS)
    config = secure(
        authority,
        cert_file=str(late.cert_file),
        key_file=str(late.key_file),
        initial_advertise_peer_urls=("https://db1:2380",),
    )
    await check_expiry(config, [1.5, 1.5, 1.5], monkeypatch)
    expired, ends, other = caplog.messages
    assert "certificate has expired" in expired
    assert "expires in 1 days" in ends
    assert "is for 127.0.0.1, localhost, and not for db1" in other


def test_files_that_cannot_be_used_stop_the_start(authority):
    with pytest.raises(ConfigError, match="are two files swapped"):
        client_tls(secure(authority, cert_file=str(authority.server().key_file)))


async def test_an_expired_revocation_list_and_a_foreign_one_are_announced(authority, tmp_path, caplog):
    end = datetime.now(UTC).replace(microsecond=0) - timedelta(minutes=1)
    file, ends = str(Authority(tmp_path, "stranger").revoke(until=end, is_binary=True)), {}
    config = secure(authority, client_crl_file=file, trusted_ca_file=str(authority.file))
    watching = asyncio.create_task(certificate_watch.watch_revocation_lists(config, ends))
    await until(lambda: ends)
    watching.cancel()
    assert ends == {file: end.timestamp()}
    foreign, expired = caplog.messages
    assert f"has signed the revocation list of CN=stranger in {file}" in foreign
    assert f"{file} expired on {end:%Y-%m-%d}" in expired


def test_a_cluster_of_one_may_advertise_every_address_with_a_warning(caplog):
    peer = "http://0.0.0.0:2380"
    config = ServerConfig(advertise_client_urls=("http://0.0.0.0:2379",), initial_advertise_peer_urls=(peer,))
    config.validate()
    assert security_log(config, caplog).count("other machines cannot connect to http://0.0.0.0") == 2
    with pytest.raises(ConfigError, match="cannot connect"):
        replace(config, initial_cluster=f"default={peer},n2=http://127.0.0.1:2382").validate()


async def test_a_member_without_a_certificate_refuses_a_revoked_peer(authority):
    former = authority.server()
    config = ServerConfig(
        peer_trusted_ca_file=str(authority.file), peer_crl_file=str(authority.revoke(former))
    )
    context = replace(former, ca_file="").for_server()
    async with await asyncio.start_server(lambda _, end: end.close(), "127.0.0.1", 0, ssl=context) as port:
        with pytest.raises(Revoked):
            await asyncio.open_connection(*port.sockets[0].getsockname(), ssl=peer_tls(config).outgoing)


async def test_peers_get_the_certificate_for_outgoing_connections(authority):
    own = authority.server("outgoing")
    config = secure(
        authority, peer_client_cert_file=str(own.cert_file), peer_client_key_file=str(own.key_file)
    )
    tls, shown = peer_tls(config), asyncio.Queue()

    def accept(_reader, writer):
        shown.put_nowait(common_name(writer.get_extra_info("peercert")))
        writer.close()

    async with await asyncio.start_server(accept, "127.0.0.1", 0, ssl=tls.incoming) as port:
        _, writer = await asyncio.open_connection(*port.sockets[0].getsockname(), ssl=tls.outgoing)
        assert common_name(writer.get_extra_info("peercert")) == "server"
        assert await shown.get() == "outgoing"
        writer.close()
