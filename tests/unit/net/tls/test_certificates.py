"""Making authorities and certificates. test_tls.py connects with them."""

import shutil
import ssl

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.net.tls.certificates import issue
from paxos_rsm.net.tls.tls import names_of, own_certificate
from tests.support.certificates import Authority
from tests.support.raised import raised


def test_an_existing_ca_is_reused_and_its_key_is_private(tmp_path):
    before = Authority(tmp_path).file.read_bytes()
    assert Authority(tmp_path).file.read_bytes() == before
    assert (tmp_path / "ca.key").stat().st_mode & 0o777 == 0o600
    (tmp_path / "ca.crt").unlink()
    with pytest.raises(ConfigError, match=r"ca\.key has no ca.crt beside it"):
        Authority(tmp_path)


def test_a_certificate_does_not_outlive_its_authority(tmp_path):
    shown = own_certificate(Authority(tmp_path).server(days=1000))
    days = ssl.cert_time_to_seconds(shown["notAfter"]) - ssl.cert_time_to_seconds(shown["notBefore"])
    assert days < 11 * 86_400  # seconds; the test CA expires before then


def test_invalid_host_names_are_refused(authority):
    for host in ("https://db1:2379", "db1:2379", "a b", "", "-a", "ü" * 70):
        assert "is not a host" in raised(ConfigError, issue, authority.directory, "bad", [host], 2), host


def test_international_wildcard_and_ipv6_hosts_are_encoded(authority):
    hosts = ("bücher.example", "*.db.svc", "[::1]", "n" * 60 + ".example")
    shown = own_certificate(authority.server("many", hosts=hosts))
    assert names_of(shown)[:3] == ["xn--bcher-kva.example", "*.db.svc", "0:0:0:0:0:0:0:1"]


def test_issuing_fails_clearly_with_a_bad_name_or_a_missing_or_wrong_ca(authority, tmp_path):
    with pytest.raises(ConfigError, match=r"cannot read .*ca.crt"):
        issue(tmp_path, "app", (), 2)
    with pytest.raises(ConfigError, match="cannot name a certificate"):
        issue(tmp_path, "a/b", (), 2)
    shutil.copy(authority.file, tmp_path)
    shutil.copy(authority.client().key_file, tmp_path / "ca.key")
    with pytest.raises(ConfigError, match="does not belong"):
        issue(tmp_path, "app", (), 2)
    (tmp_path / "ca.key").write_text("x")
    with pytest.raises(ConfigError, match="not a CA"):
        issue(tmp_path, "app", (), 2)
