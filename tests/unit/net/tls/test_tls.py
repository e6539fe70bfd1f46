"""TLS from files: which connections are made, what is said about files that cannot be used, and replaced files."""

import asyncio
import base64
import logging
import os
import shutil
import ssl
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.net.tls.certificates import make_self_signed
from paxos_rsm.net.tls.tls import Tls, common_name, covers, names_of, own_certificate
from tests.support.certificates import EXPIRED_DAYS, Authority
from tests.support.raised import raised


async def connect(server, client, host="127.0.0.1"):
    """Exchanges a byte over TLS. Returns the server's certificate as the client sees it, or raises its error."""

    async def answer(reader, writer):
        writer.write(await reader.read(1))
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0, ssl=server) as listening:
        port = listening.sockets[0].getsockname()[1]
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client, server_hostname=host)
        try:
            writer.write(b"x")
            assert await reader.read(1) == b"x"
            return writer.get_extra_info("peercert")
        finally:
            writer.close()


# ---- connections -------------------------------------------------------------------------------------------


async def test_a_client_that_trusts_the_ca_connects_and_sees_the_servers_names(authority):
    shown = await connect(authority.server().for_server(), Tls(ca_file=authority.file).for_client())
    assert common_name(shown) == "server"
    assert names_of(shown) == ["127.0.0.1", "localhost"]


def test_the_last_of_several_common_names_counts():
    names = (("commonName", "root"),), (("organizationName", "x"), ("commonName", "ann"))
    assert common_name({"subject": names}) == "ann"
    assert common_name({}) == ""


@pytest.mark.parametrize(
    ("server", "client", "host", "reason"),
    [
        ({}, {"ca_file": ""}, "localhost", "unable to get local issuer"),
        ({}, {}, "db1", "Hostname mismatch"),
        ({"name": "late", "days": EXPIRED_DAYS}, {}, "localhost", "has expired"),
    ],
)
async def test_a_client_refuses_an_untrusted_mismatched_or_expired_certificate(
    authority, server, client, host, reason
):
    tls = Tls(**({"ca_file": authority.file} | client))
    with pytest.raises(ssl.SSLCertVerificationError, match=reason):
        await connect(authority.server(**server).for_server(), tls.for_client(), host)


async def test_each_certificate_in_the_ca_file_is_trusted(authority, tmp_path):
    """The root's certificate may be missing there, and a server's own certificate is enough."""
    below = authority.intermediate(tmp_path / "intermediate")
    server, client = below.server(), below.client()
    for trusted in (below.file, server.cert_file):
        await connect(server.for_server(), Tls(ca_file=trusted).for_client())
        with pytest.raises(ssl.SSLCertVerificationError, match="unable to get local issuer"):
            await connect(authority.server().for_server(), Tls(ca_file=trusted).for_client())
    for trusted in (below.file, client.cert_file):
        await connect(replace(server, ca_file=trusted).for_server(), client.for_client())


async def test_insecure_skip_verify_accepts_a_self_signed_certificate(tmp_path):
    make_self_signed(tmp_path, ["db1"], 2)
    server = Tls(cert_file=tmp_path / "cert.pem", key_file=tmp_path / "key.pem")
    await connect(server.for_server(), Tls(insecure_skip_verify=True).for_client(), "anybody")


async def test_a_server_with_a_ca_refuses_missing_foreign_and_expired_client_certificates(
    authority, tmp_path
):
    """A client that is refused learns why, although asyncio would only close the connection."""
    server = authority.server(ca_file=authority.file).for_server()
    await connect(server, authority.client().for_client())
    with pytest.raises(ssl.SSLError, match="certificate required"):
        await connect(server, Tls(ca_file=authority.file).for_client())
    stranger = Authority(tmp_path).client(ca_file=authority.file)
    with pytest.raises(ssl.SSLError, match="unknown ca"):
        await connect(server, stranger.for_client())
    with pytest.raises(ssl.SSLError, match="certificate expired"):
        await connect(server, authority.client("former", days=EXPIRED_DAYS).for_client())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("request_bytes", "answer"),
    [(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"\x15\x03"), (b"GET / HTTP/1.1\r\n\r\n", b"Use https://")],
)
async def test_a_plaintext_client_gets_a_tls_alert_or_an_http_hint(authority, request_bytes, answer):
    listening = await asyncio.start_server(
        lambda *_: None, "127.0.0.1", 0, ssl=authority.server().for_server(), ssl_handshake_timeout=0.3
    )
    async with listening:
        reader, writer = await asyncio.open_connection(*listening.sockets[0].getsockname())
        writer.write(request_bytes)
        await asyncio.sleep(0.1)
        writer.write(b"more that nobody reads")
        assert answer in await reader.read(), "the client gets no answer when the handshake times out"
        writer.close()


async def test_a_tls_1_2_client_connects_unless_the_server_requires_1_3(authority):
    suite = ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",)
    old = Tls(ca_file=authority.file, max_version="TLS1.2", cipher_suites=suite).for_client()
    await connect(authority.server().for_server(), old)
    with pytest.raises(ssl.SSLError, match="protocol version"):
        await connect(authority.server(min_version="TLS1.3").for_server(), old)


async def test_cipher_suites_accept_the_names_of_go(authority):
    """A server with only TLS 1.3 suites refuses TLS 1.2."""
    server = authority.server()
    for suites, shared in (
        (("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",), True),
        (("TLS_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"), True),
        (("TLS_AES_128_GCM_SHA256",), False),
    ):
        client = Tls(ca_file=authority.file, max_version="TLS1.2").for_client()
        accepts = replace(server, cipher_suites=suites).for_server()
        if shared:
            await connect(accepts, client)
        else:
            with pytest.raises(ssl.SSLError, match="protocol version"):
                await connect(accepts, client)
            await connect(accepts, Tls(ca_file=authority.file).for_client())


async def test_a_client_refuses_a_revoked_server_certificate(authority):
    server = authority.server()
    client = Tls(ca_file=authority.file, crl_file=authority.revoke(server)).for_client()
    with pytest.raises(ssl.SSLCertVerificationError, match="revoked"):
        await connect(server.for_server(), client)
    await connect(authority.server("other").for_server(), client)


async def test_an_authority_without_a_list_has_revoked_nothing(authority, tmp_path):
    new, both, leaver = Authority(tmp_path / "new"), tmp_path / "both.crt", authority.server("leaving-server")
    both.write_bytes(authority.file.read_bytes() + new.file.read_bytes())
    trust = {"ca_file": both, "crl_file": authority.revoke(leaver)}
    await connect(replace(new.server(), **trust).for_server(), replace(new.client(), **trust).for_client())
    with pytest.raises(ssl.SSLCertVerificationError, match="revoked"):
        await connect(leaver.for_server(), replace(new.client(), **trust).for_client())


@pytest.mark.parametrize("is_binary", [False, True])
async def test_openssl_checks_revocation_if_the_optional_package_is_missing(
    authority, monkeypatch, is_binary
):
    monkeypatch.setitem(sys.modules, "paxos_rsm.net.tls.revocation_lists", None)
    server = authority.server()
    client = Tls(ca_file=authority.file, crl_file=authority.revoke(server, is_binary=is_binary)).for_client()
    with pytest.raises(ssl.SSLCertVerificationError, match="revoked"):
        await connect(server.for_server(), client)


# ---- replaced files ----------------------------------------------------------------------------------------


async def test_replaced_files_are_used_once_they_fit_together(authority, tmp_path, caplog):
    """A mounted secret is a link to a directory, which is replaced. Other tools write one file after the other."""
    old, new, link = tmp_path / "old", tmp_path / "new", tmp_path / "now"
    for directory, name in ((old, "first"), (new, "second")):
        authority.server(name)
        directory.mkdir()
        for kind in ("crt", "key"):
            shutil.copy(authority.directory / f"{name}.{kind}", directory / f"tls.{kind}")
    link.symlink_to(old)
    server = Tls(cert_file=link / "tls.crt", key_file=link / "tls.key").for_server()
    client = Tls(ca_file=authority.file).for_client()

    async def shown():
        return common_name(await connect(server, client))

    assert await shown() == "first"
    (tmp_path / "next").symlink_to(new)
    os.replace(tmp_path / "next", link)
    assert await shown() == "second"

    shutil.copy(authority.directory / "first.crt", new / "tls.crt")
    with caplog.at_level(logging.WARNING):
        assert await shown() == "second", "the old certificate stays until the key fits, too"
    assert "the key does not belong" in caplog.text
    shutil.copy(authority.directory / "first.key", new / "tls.key")
    assert await shown() == "first"
    (new / "tls.key").unlink()
    assert await shown() == "first"


# ---- files as people save them -----------------------------------------------------------------------------


def test_an_invalid_ca_file_is_explained(authority, tmp_path):
    file, data = tmp_path / "ca.crt", authority.file.read_bytes()
    for changed, reason in (
        (b" \n", "ca.crt is empty"),
        (b"\xef\xbb\xbf" + data, "byte-order mark"),
        (data.decode().encode("utf-16"), "UTF-16"),
        (data.decode().encode("utf-16-le"), "UTF-16"),
        (data + data.decode().encode("utf-16"), "UTF-16"),
        (b"{\\rtf1\\ansi\n" + data.replace(b"\n", b"\\\n") + b"}", "RTF"),
        (data.replace(b"\n", b"\r"), "lone CR"),
        (data.replace(b" ", "\xa0".encode()), "no-break space"),
        (data.replace(b"--", "\u2014".encode()), "dash"),
        (ssl.PEM_cert_to_DER_cert(data.decode()), "openssl x509 -inform der"),
        (b"hello", "no line '-----BEGIN CERTIFICATE-----'"),
        (data.replace(b"M", b"!"), "damaged"),
    ):
        file.write_bytes(changed)
        assert reason in raised(ConfigError, Tls(ca_file=file).for_client), reason


def test_a_binary_certificate_or_key_is_named_with_its_remedy(authority, tmp_path):
    server, file = authority.server(), tmp_path / "binary"
    for name, tool in (("cert_file", "x509"), ("key_file", "pkey")):
        file.write_bytes(base64.b64decode(Path(getattr(server, name)).read_text().split("-----")[2]))
        assert f"openssl {tool} -inform der" in raised(
            ConfigError, replace(server, **{name: file}).for_server
        )


def test_a_ca_file_with_crlf_and_leading_text_is_accepted(authority, tmp_path):
    file = tmp_path / "ca.crt"
    file.write_bytes(b"our authority\r\n" + authority.file.read_bytes().replace(b"\n", b"\r\n"))
    Tls(ca_file=file).for_client()


def test_inconsistent_files_and_options_are_explained(authority, tmp_path):
    server, client = authority.server(), authority.client()
    for tls, reason in (
        (Tls(cert_file=server.key_file, key_file=server.cert_file), "has a private key, not a certificate"),
        (Tls(cert_file=server.cert_file, key_file=client.key_file), "the key does not belong"),
        (Tls(cert_file=server.cert_file, key_file=client.cert_file), "has a certificate, not a private key"),
        (Tls(cert_file=server.cert_file), "the private key of the certificate .* is missing"),
        (Tls(key_file=server.key_file), "without its certificate"),
        (Tls(cert_file=server.cert_file, key_file=tmp_path / "no.key"), "no.key: No such file"),
        (Tls(ca_file=tmp_path), "Is a directory"),
        (Tls(min_version="TLS1.1"), "TLS1.1.*TLS1.2, TLS1.3"),
        (Tls(min_version="TLS1.3", max_version="TLS1.2"), "no version of TLS"),
        (Tls(cipher_suites=("RC4",)), "'RC4' is not a cipher suite"),
    ):
        with pytest.raises(ConfigError, match=reason):
            replace(tls, ca_file=tls.ca_file or authority.file).for_client()  # the system's are many
    with pytest.raises(ConfigError, match="needs a certificate"):
        Tls().for_server()


@pytest.mark.slow
def test_a_chain_in_the_wrong_order_is_explained(authority, tmp_path):
    """The key belongs to the last certificate of the file. The others may have keys of another kind."""
    server, file = authority.server(), tmp_path / "chain.pem"
    rsa = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=ca"]
    subprocess.run(
        [*rsa, "-keyout", os.devnull, "-out", tmp_path / "rsa.crt"], check=True, capture_output=True
    )
    for first in (authority.file, tmp_path / "rsa.crt"):
        file.write_bytes(first.read_bytes() + Path(server.cert_file).read_bytes())
        with pytest.raises(ConfigError, match="that of the key must be the first"):
            replace(server, cert_file=file).for_server()


def test_certificates_joined_without_a_line_break_are_explained(authority, tmp_path):
    server, file = authority.server(), tmp_path / "chain.pem"
    file.write_bytes(Path(server.cert_file).read_bytes().rstrip() + authority.file.read_bytes())
    for tls in (Tls(ca_file=file), replace(server, cert_file=file)):
        with pytest.raises(ConfigError, match="has '-----END' and '-----BEGIN' on one line"):
            tls.for_client()


def test_a_certificate_and_its_key_may_share_a_file(authority, tmp_path):
    server = authority.server()
    both = tmp_path / "both.pem"
    both.write_bytes(Path(server.cert_file).read_bytes() + Path(server.key_file).read_bytes())
    Tls(cert_file=both).for_server()


def test_a_pkcs12_archive_is_refused_with_the_command_to_convert_it(authority, tmp_path):
    server, file = authority.server(), tmp_path / "server.pfx"
    files = "-in", server.cert_file, "-inkey", server.key_file, "-out", file
    subprocess.run(["openssl", "pkcs12", "-export", *files, "-passout", "pass:"], check=True)
    with pytest.raises(ConfigError, match="openssl pkcs12"):
        Tls(cert_file=file).for_client()


@pytest.mark.parametrize("form", ["-v2", "-traditional"])
def test_an_encrypted_key_is_refused(authority, tmp_path, form):
    """OpenSSL would ask for it on the terminal."""
    server, file = authority.server(), tmp_path / "locked.key"
    arguments = ["openssl", "ec" if form == "-traditional" else "pkcs8", "-in", server.key_file, "-out", file]
    arguments += ["-aes256"] if form == "-traditional" else ["-topk8", "-v2", "aes256"]
    subprocess.run([*arguments, "-passout", "pass:secret"], check=True, capture_output=True)
    with pytest.raises(ConfigError, match="protected by a password"):
        Tls(cert_file=server.cert_file, key_file=file).for_server()


# ---- names -------------------------------------------------------------------------------------------------


def test_the_hosts_that_a_certificate_covers():
    names = ("DNS", "db1.example"), ("DNS", "*.peers.example"), ("IP Address", "127.0.0.1")
    certificate = {"subjectAltName": (*names, ("IP Address", "0:0:0:0:0:0:0:1"))}
    covered = "db1.example", "DB1.example.", "n1.peers.example", "127.0.0.1", "[::1]", "0:0:0:0:0:0:0:1"
    for host in (*covered, "a.n1.peers.example", "peers.example", "127.0.0.2", ""):
        assert covers(certificate, host) is (host in covered), host


def test_own_certificate_returns_the_names_and_the_expiry(authority, tmp_path):
    assert names_of(own_certificate(authority.server())) == ["127.0.0.1", "localhost"]
    make_self_signed(tmp_path, ["db1"], 2)
    shown = own_certificate(Tls(cert_file=tmp_path / "cert.pem", key_file=tmp_path / "key.pem"))
    assert names_of(shown) == ["db1"]
    assert "notAfter" in shown


def test_own_certificate_refuses_an_expired_one_and_one_for_clients(authority):
    with pytest.raises(ConfigError, match="expired"):
        own_certificate(authority.server("old", days=EXPIRED_DAYS))
    with pytest.raises(ConfigError, match="purpose"):
        own_certificate(authority.client())


def test_own_client_certificate_is_returned_unless_it_has_expired(authority):
    assert common_name(own_certificate(authority.client(), is_client=True)) == "app"
    with pytest.raises(ConfigError, match=r"no server will accept .* expired"):
        own_certificate(authority.client("former", days=EXPIRED_DAYS), is_client=True)
