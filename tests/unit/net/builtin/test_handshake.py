"""The messages about failed handshakes. tests/unit/client/transport/test_tls_connections.py has real ones."""

import ssl

from paxos_rsm.net.builtin.handshake import mismatch


def refusal(reason):
    """Returns an SSLError with this reason code of OpenSSL."""
    error = ssl.SSLError(1, reason.lower())
    error.reason = reason
    return error


def test_permanent_handshake_errors_are_explained():
    for reason, words in (
        ("TLSV13_ALERT_CERTIFICATE_REQUIRED", "give a certificate and its key"),
        ("SSLV3_ALERT_HANDSHAKE_FAILURE", "it may want a certificate"),
        ("TLSV1_ALERT_UNKNOWN_CA", "does not trust the CA of our certificate"),
        ("SSLV3_ALERT_CERTIFICATE_EXPIRED", "our certificate has expired"),
        ("TLSV1_ALERT_PROTOCOL_VERSION", "our versions of TLS"),
        ("WRONG_VERSION_NUMBER", "does not speak TLS"),
    ):
        assert words in mismatch(refusal(reason))

    # Verification errors have OpenSSL's X509_V_ERR codes.
    error = ssl.SSLCertVerificationError(1, "")
    error.verify_message = "odd"
    for error.verify_code, words in (
        (10, "has expired"),
        (62, "is not valid for db1"),
        (20, "no trusted CA"),
        (999, "not valid: odd"),
    ):
        assert words in mismatch(error, "db1")


def test_transient_errors_are_no_mismatch():
    for error in (None, ConnectionResetError(), refusal("UNEXPECTED_EOF_WHILE_READING")):
        assert mismatch(error) == ""
