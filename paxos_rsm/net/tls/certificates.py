"""Makes a CA and certificates for a cluster, for `paxos-rsm cert` and for ``--auto-tls``.

Needs the ``cryptography`` package, an extra.
"""

import os
import re
import secrets
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import TYPE_CHECKING

from paxos_rsm.errors import ConfigError
from paxos_rsm.util.os.special_files import open_input

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec

AUTHORITY = "ca"
"""Name of the CA's files: ``ca.crt`` and ``ca.key``."""
BACKDATED = timedelta(minutes=10)
"""How far in the past certificates begin, for machines whose clocks are slow."""
COMMON_NAME_MAX = 64
HOST_PATTERN = re.compile(r"(\*\.)?[a-z0-9_]([a-z0-9_.-]*[a-z0-9_])?", re.I)
USER_PATTERN = re.compile(r"[^/\0]{1,64}")


def make_authority(directory: Path, days: int) -> bool:
    """Creates a cluster's CA. Returns False if ``directory`` has one. Raises ConfigError if it has only a key."""
    certificate, key = directory / f"{AUTHORITY}.crt", directory / f"{AUTHORITY}.key"
    if certificate.exists():
        return False
    if key.exists():
        raise ConfigError(f"{key} has no {certificate.name} beside it: add it, or use another directory")
    # Some programs mix up CAs with the same name.
    name = f"paxos-rsm authority {secrets.token_hex(4)}"
    _create_certificate(directory, AUTHORITY, name, (), days, is_authority=True)
    return True


def issue(directory: Path, name: str, hosts: Iterable[str], days: int) -> None:
    """Writes ``name.crt`` and ``name.key``, signed by the CA in ``directory``.

    With hosts, it is the certificate of a server, also for its peers. Without, it is a client's, whose common name is
    its user. It does not outlive the CA. Raises ConfigError if a name is invalid or the CA cannot sign.
    """
    hosts = tuple(hosts)
    check_names(name, hosts)
    _create_certificate(directory, name, name, hosts, days, is_signed=True)


def check_names(name: str, hosts: Iterable[str]) -> None:
    """Raises ConfigError if :func:`issue` would refuse one of the names."""
    for host in hosts:
        _checked_host(host)
    if not USER_PATTERN.fullmatch(name) or name.startswith("."):
        raise ConfigError(f"{name!r} cannot name a certificate: use 1 to 64 characters without a slash")


def end_of(file: Path) -> datetime:
    """Returns when the first certificate in a PEM file expires. Raises ConfigError."""
    try:
        from cryptography import x509
    except ImportError:
        raise ConfigError(
            "checking certificate files needs the package `cryptography`: pip install 'paxos-rsm[tls]'"
        ) from None
    try:
        with open_input(file) as pem:
            return min(each.not_valid_after_utc for each in x509.load_pem_x509_certificates(pem.read()))
    except OSError as error:
        raise ConfigError(f"cannot read {file}: {error.strerror}") from None
    except ValueError:
        raise ConfigError(f"{file} has no certificate in PEM form") from None


def make_self_signed(directory: Path, hosts: Iterable[str], days: int) -> None:
    """Writes a self-signed ``cert.pem`` and ``key.pem``, for encryption without authentication."""
    _create_certificate(directory, "", "paxos-rsm", tuple(hosts), days)


def _create_certificate(
    directory: Path,
    name: str,
    common_name: str,
    hosts: tuple[str, ...],
    days: int,
    *,
    is_signed: bool = False,
    is_authority: bool = False,
) -> None:
    """Writes a new key and its certificate: self-signed, or with ``is_signed`` signed by the CA in ``directory``."""
    try:
        from cryptography import x509
        from cryptography.hazmat.primitives import hashes, serialization
        from cryptography.hazmat.primitives.asymmetric import ec
        from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
    except ImportError:
        raise ConfigError(
            "making certificates needs the package `cryptography`: pip install 'paxos-rsm[tls]'. "
            "Certificates that you have already need no extra package"
        ) from None
    certificate_file = directory / (f"{name}.crt" if name else "cert.pem")
    key_file = directory / (f"{name}.key" if name else "key.pem")
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name[:COMMON_NAME_MAX])])
    now = datetime.now(UTC)
    issuer, signing_key, expiry = subject, key, now + timedelta(days=days)
    if is_signed:
        authority, signing_key = _load_ca(directory)
        if authority.not_valid_after_utc < now:
            raise ConfigError(f"the CA {directory / AUTHORITY}.crt has expired: make one in a new directory")
        issuer, expiry = authority.subject, min(expiry, authority.not_valid_after_utc)
    builder = (  # the second argument of add_extension says whether the extension is critical
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATED)
        .not_valid_after(expiry)
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=0 if is_authority else None), True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signing_key.public_key()), False)
        .add_extension(
            x509.KeyUsage(
                digital_signature=True,
                content_commitment=False,
                key_encipherment=False,
                data_encipherment=False,
                key_agreement=False,
                key_cert_sign=is_authority,
                crl_sign=is_authority,
                encipher_only=False,
                decipher_only=False,
            ),
            True,
        )
    )
    if hosts:
        names = [
            x509.DNSName(each) if isinstance(each, str) else x509.IPAddress(each)
            for each in map(_checked_host, hosts)
        ]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), False)
    if not is_authority:
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH, *([ExtendedKeyUsageOID.SERVER_AUTH] if hosts else [])]
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), False)
    # Ed25519 and Ed448 hash the data themselves. Their keys are those without a key_size.
    certificate = builder.sign(signing_key, hashes.SHA256() if hasattr(signing_key, "key_size") else None)
    directory.mkdir(parents=True, exist_ok=True)
    encoded_key = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    _write(key_file, encoded_key, 0o600)
    _write(certificate_file, certificate.public_bytes(serialization.Encoding.PEM), 0o644)


def _load_ca(directory: Path) -> "tuple[x509.Certificate, ec.EllipticCurvePrivateKey]":
    from cryptography import x509
    from cryptography.hazmat.primitives import serialization

    file = directory / AUTHORITY
    try:
        certificate = x509.load_pem_x509_certificate(file.with_suffix(".crt").read_bytes())
        key = serialization.load_pem_private_key(file.with_suffix(".key").read_bytes(), password=None)
    except OSError as error:
        raise ConfigError(f"cannot read {error.filename}: {error.strerror}") from None
    except (TypeError, ValueError) as error:
        raise ConfigError(f"{file}.crt and .key are not a CA certificate and key: {error}") from None
    if certificate.public_key() != key.public_key():
        raise ConfigError(f"{file}.key does not belong to {file.name}.crt")
    return certificate, key  # type: ignore[return-value] # the key of a CA can sign, whatever its kind


def _checked_host(host: str) -> str | IPv4Address | IPv6Address:
    """Returns a host as an IP address or an ASCII name. Raises ConfigError if it is neither."""
    try:
        return ip_address(host.strip("[]"))
    except ValueError:
        pass
    try:
        name = host if host.isascii() else host.encode("idna").decode()
    except UnicodeError:
        name = ""
    if not HOST_PATTERN.fullmatch(name):
        raise ConfigError(f"{host!r} is not a host: give a name or an IP address, without https:// and port")
    return name


def _write(file: Path, data: bytes, mode: int) -> None:
    """Replaces a file in one step, since a server may read it at any time."""
    fresh = file.with_name(f".{file.name}.new")
    with open(os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode), "wb") as out:
        out.write(data)
    fresh.replace(file)
