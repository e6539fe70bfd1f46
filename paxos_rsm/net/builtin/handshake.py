"""Explains why two ends cannot agree on a TLS connection, and what to do.

Such a failure stays until a certificate, a setting or a clock changes. Others, such as a reset connection, may end by
themselves.
"""

import ssl

SPEAKS_TLS = "it speaks TLS; connect with https:// in front of its address"

UNTRUSTED = "no trusted CA has signed its certificate; pass the certificate of its CA as the CA file"
OTHER_NAME = "its certificate is not valid for {host}; connect to a name that it has, or issue one for {host}"
NO_CRL = "the CRL file has no valid list from its CA; update it, or install paxos-rsm[tls]"

OF_VERIFICATION = {
    2: UNTRUSTED,
    3: NO_CRL,
    9: "its certificate is not valid yet; check the clocks of both machines",
    10: "its certificate has expired, or that of its CA; it needs a new one",
    12: NO_CRL,
    18: "its certificate is self-signed; name it as CA file to trust it",
    19: UNTRUSTED,
    20: UNTRUSTED,
    21: UNTRUSTED,
    23: "its certificate is revoked",
    26: "its certificate is not one for servers; issue one for this purpose",
    62: OTHER_NAME,
    64: OTHER_NAME,
}
"""Why a server's certificate is refused, by OpenSSL's number (``X509_V_ERR_...``)."""

OF_REASON = {
    "CERTIFICATE_REQUIRED": "it accepts only clients with a certificate; give a certificate and its key",
    "HANDSHAKE_FAILURE": "it refuses our TLS settings; it may want a certificate and its key, or other cipher suites",
    "UNKNOWN_CA": "it does not trust the CA of our certificate; use one from a CA that it trusts",
    "CERTIFICATE_EXPIRED": "our certificate has expired; get a new one",
    "CERTIFICATE_REVOKED": "our certificate is revoked; get a new one",
    "UNSUPPORTED_CERTIFICATE": "it does not accept our certificate, which may not be one for clients",
    "CERTIFICATE_UNKNOWN": "it does not accept our certificate",
    "BAD_CERTIFICATE": "it does not accept our certificate, or wants one",
    "ACCESS_DENIED": "it does not admit the owner of our certificate",
    "ALERT_PROTOCOL_VERSION": "it does not accept our versions of TLS",
    "UNSUPPORTED_PROTOCOL": "it does not offer a version of TLS that is accepted here",
    "NO_APPLICATION_PROTOCOL": "it does not offer HTTP/2; the address may belong to another program",
    "WRONG_VERSION_NUMBER": "it does not speak TLS; connect with http:// in front of its address",
    "RECORD_LAYER_FAILURE": "it does not speak TLS; connect with http:// in front of its address",
    "PACKET_LENGTH_TOO_LONG": "it does not speak TLS; connect with http:// in front of its address",
}
"""Why a handshake failed, by a part of OpenSSL's name for the error. The rest of the name depends on the version."""


def mismatch(error: BaseException | None, host: str = "") -> str:
    """Explains a TLS error that a retry cannot fix, such as an expired certificate. Returns "" for any other error."""
    if isinstance(error, ssl.SSLCertVerificationError):
        fallback = f"its certificate is not valid: {error.verify_message}"
        return OF_VERIFICATION.get(error.verify_code, fallback).format(host=host)
    reason = (error.reason or "") if isinstance(error, ssl.SSLError) else ""
    return next((message for part, message in OF_REASON.items() if part in reason), "")
