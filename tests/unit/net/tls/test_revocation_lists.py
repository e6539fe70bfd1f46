"""Which certificates the lists refuse. test_tls.py connects with them."""

import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.net.tls.tls import Tls, revocation_lists
from tests.support.certificates import Authority
from tests.support.raised import raised


def chain(*files):
    """Returns the certificates in these PEM files as DER."""
    return [ssl.PEM_cert_to_DER_cert(Path(each).read_text()) for each in files]


def refused(data, *issuers):
    """Returns the clients of ``issuers`` that a file with ``data`` revokes."""
    file = issuers[0].directory / "lists"
    file.write_bytes(data)
    lists = revocation_lists(file)
    return {
        f"{issuer.directory.name} {name}"
        for issuer in issuers
        for name in ("app", "leaver")
        if lists.revoke_any(chain(issuer.client(name).cert_file, issuer.file))
    }


@pytest.mark.parametrize("names", [("old", "new"), ("ca", "ca")])
def test_a_list_counts_for_its_authority_alone(tmp_path, names):
    """So a cluster can change to another authority, which has no list yet."""
    old, new = (Authority(tmp_path / part, name) for part, name in zip(("old", "new"), names, strict=True))
    of_old = old.revoke(old.client("leaver"), new.client("app")).read_bytes()
    assert refused(of_old, old, new) == {"old leaver"}
    of_new = new.revoke(new.client("leaver")).read_bytes()
    assert refused(of_new + of_old, old, new) == {"old leaver", "new leaver"}
    assert revocation_lists(old.directory / "lists").unknown_issuers(old.file.read_bytes()) == [
        f"CN={names[1]}"
    ]


def test_lists_are_read_in_pem_and_der_and_joined_and_bad_files_are_explained(tmp_path):
    ca = Authority(tmp_path / "ca")
    (text, binary), (other_text, other_binary) = (
        [ca.revoke(ca.client(name), is_binary=form).read_bytes() for form in (False, True)]
        for name in ("leaver", "app")
    )
    windows = text.decode().replace("\n", "\r\n")
    for data in (
        binary,
        binary + b"\r\n",
        windows.encode("utf-8-sig"),
        text.replace(b"\n", b"\r"),
        b"0 days\n" + text,
    ):
        assert refused(data, ca) == {"ca leaver"}
    for data in (binary + other_binary, binary + other_text, text + other_binary, text.rstrip() + other_text):
        assert refused(data, ca) == {"ca leaver", "ca app"}
    for data, reason in (
        (b"", "is empty"),
        (windows.encode("utf-16"), "UTF-16"),
        (other_text + windows.encode("utf-16-le"), "UTF-16"),  # as after >> in PowerShell
        (binary + other_binary[:-1], "is damaged"),
        (text + other_text[:100], "has no line '-----END X509 CRL-----'"),
        (ca.file.read_bytes(), "has a certificate, not a list of revoked certificates"),
        (chain(ca.file)[0], "is not a list of revoked certificates"),
    ):
        assert reason in raised(ConfigError, refused, data, ca)


def test_an_expired_list_still_counts(tmp_path):
    ca, end = Authority(tmp_path / "ca"), datetime.now(UTC).replace(microsecond=0) - timedelta(minutes=1)
    expired = ca.revoke(ca.client("leaver"), until=end).read_bytes()
    assert refused(expired, ca) == {"ca leaver"}
    assert revocation_lists(ca.directory / "lists").end() == end
    refused(ca.revoke().read_bytes() + expired, ca)
    assert revocation_lists(ca.directory / "lists").end() > datetime.now(UTC), "its successor is in the file"


def test_revoking_an_intermediate_ca_revokes_its_certificates(authority, tmp_path):
    below = authority.intermediate(tmp_path)
    shown = chain(below.client().cert_file, below.file, authority.file)
    assert not revocation_lists(authority.revoke()).revoke_any(shown)
    assert revocation_lists(authority.revoke(Tls(cert_file=below.file))).revoke_any(shown)
