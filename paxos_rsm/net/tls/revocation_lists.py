"""Revoked certificates, while a cluster may have several CAs.

OpenSSL refuses each certificate whose CA has no list or an expired one, and mixes up CAs with the same
name. Here a list counts for the key that has signed it, and a CA without a list has revoked nothing. As in
etcd, an expired list still counts, so a late renewal does not stop the cluster.

Needs the ``cryptography`` package, an extra.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime

from cryptography import x509


class RevocationLists:
    def __init__(self, lists: Iterable[bytes]) -> None:
        """Takes the lists in binary form (DER). Raises ValueError if one is damaged."""
        self._lists = list(map(x509.load_der_x509_crl, lists))

    def revoke_any(self, chain: Sequence[bytes]) -> bool:
        """Whether a certificate of a verified chain is revoked. The chain ends with a trusted certificate."""
        certificates = [x509.load_der_x509_certificate(each) for each in chain]
        return any(
            crl.issuer == certificate.issuer
            and crl.get_revoked_certificate_by_serial_number(certificate.serial_number) is not None
            and (issuer is None or _has_signed(issuer, crl))
            for certificate, issuer in zip(certificates, [*certificates[1:], None], strict=True)
            for crl in self._lists
        )

    def end(self) -> datetime | None:
        """Returns the earliest time at which some CA has no current list. None if no list names its next update."""
        ends: dict[x509.Name, datetime] = {}
        for crl in self._lists:
            if (end := crl.next_update_utc) is not None:
                ends[crl.issuer] = max(end, ends.get(crl.issuer, end))
        return min(ends.values(), default=None)

    def unknown_issuers(self, authorities: bytes) -> list[str]:
        """Returns the issuers of the lists that none of the ``authorities`` (PEM) has signed. Raises ValueError."""
        known = x509.load_pem_x509_certificates(authorities)
        unknown = (each for each in self._lists if not any(_has_signed(issuer, each) for issuer in known))
        return sorted({each.issuer.rfc4514_string() for each in unknown})


def _has_signed(issuer: x509.Certificate, signed: x509.CertificateRevocationList) -> bool:
    return signed.issuer == issuer.subject and signed.is_signature_valid(issuer.public_key())  # type: ignore[arg-type]
