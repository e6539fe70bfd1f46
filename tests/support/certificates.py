"""Creates an authority for tests, and certificates signed by it."""

from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from paxos_rsm.net.tls.certificates import _create_certificate, issue, make_authority
from paxos_rsm.net.tls.tls import Tls

HOSTS = ("127.0.0.1", "localhost")
EXPIRED_DAYS = -0.002
"""Some minutes ago, but after the start of the certificate's validity."""


class Authority:
    """An authority in a directory. It creates each certificate when it is first requested."""

    def __init__(self, directory, name=""):
        self.directory = directory
        if name:
            _create_certificate(directory, "ca", name, (), 10, is_authority=True)
        make_authority(directory, 10)

    @property
    def file(self):
        return self.directory / "ca.crt"

    def server(self, name="server", *, hosts=HOSTS, days=2, **more):
        """Returns the files for a server with these hosts."""
        return self._tls(name, hosts, days, **more)

    def client(self, name="app", *, days=2, **more):
        """Returns the files for a client with this user name."""
        return self._tls(name, (), days, **{"ca_file": self.file, **more})

    def intermediate(self, directory):
        """Returns an authority whose certificate this one has signed."""
        made = Authority(directory)
        ca = x509.load_pem_x509_certificate(made.file.read_bytes())
        root = x509.load_pem_x509_certificate(self.file.read_bytes())
        key = serialization.load_pem_private_key(self.file.with_suffix(".key").read_bytes(), None)
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "intermediate")])
        builder = x509.CertificateBuilder(
            root.subject, name, ca.public_key(), 1, ca.not_valid_before_utc, ca.not_valid_after_utc
        )
        for each in ca.extensions:
            if not isinstance(each.value, x509.AuthorityKeyIdentifier):
                builder = builder.add_extension(each.value, each.critical)
        signed = builder.sign(key, hashes.SHA256())
        made.file.write_bytes(signed.public_bytes(serialization.Encoding.PEM))
        return made

    def revoke(self, *revoked, until=None, is_binary=False):
        """Returns the file of a list that has the serial numbers of these certificates."""
        ca = x509.load_pem_x509_certificate(self.file.read_bytes())
        key = serialization.load_pem_private_key(self.file.with_suffix(".key").read_bytes(), None)
        since = ca.not_valid_before_utc
        made = x509.CertificateRevocationListBuilder().issuer_name(ca.subject).last_update(since)
        made = made.next_update(until or ca.not_valid_after_utc)
        for each in revoked:
            serial = x509.load_pem_x509_certificate(Path(each.cert_file).read_bytes()).serial_number
            entry = x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(since).build()
            made = made.add_revoked_certificate(entry)
        file = self.directory / "revoked.crl"
        encoding = serialization.Encoding.DER if is_binary else serialization.Encoding.PEM
        file.write_bytes(made.sign(key, hashes.SHA256()).public_bytes(encoding))
        return file

    def _tls(self, name, hosts, days, **more):
        certificate = self.directory / f"{name}.crt"
        if not certificate.exists():
            issue(self.directory, name, hosts, days)
        return Tls(cert_file=certificate, key_file=certificate.with_suffix(".key"), **more)
