"""TLS from files: contexts for servers and clients, and the names that a certificate covers.

A context made here reads its files again when one of them has changed. New handshakes use the new files. If the
new files do not fit together, the old ones are used until they do: a certificate and its key are rarely replaced at the
same moment. Open connections stay, unless ``net/builtin/revocation_watch.py`` finds their certificates revoked.
"""

import codecs
import logging
import os
import re
import ssl
import sys
from _ssl import ENCODING_DER
from binascii import a2b_base64
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from hashlib import sha256
from ipaddress import ip_address
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, TypeVar, cast

from paxos_rsm.errors import ConfigError
from paxos_rsm.util.os.special_files import require_file

if TYPE_CHECKING:
    from paxos_rsm.net.tls.revocation_lists import RevocationLists

T = TypeVar("T")
Chain = tuple[bytes, ...]
"""A certificate and its issuers, in DER format. The last one is trusted."""

log = logging.getLogger(__name__)

VERSIONS: Mapping[str, ssl.TLSVersion] = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}

CIPHER_SUITES: Mapping[str, str] = {
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256": "ECDHE-ECDSA-AES128-GCM-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256": "ECDHE-RSA-AES128-GCM-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384": "ECDHE-RSA-AES256-GCM-SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA": "ECDHE-ECDSA-AES128-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256": "ECDHE-ECDSA-AES128-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA": "ECDHE-ECDSA-AES256-SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA": "ECDHE-RSA-AES128-SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256": "ECDHE-RSA-AES128-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA": "ECDHE-RSA-AES256-SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256": "AES128-SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "TLS_AES_128_GCM_SHA256": "",
    "TLS_AES_256_GCM_SHA384": "",
    "TLS_CHACHA20_POLY1305_SHA256": "",
}
"""OpenSSL's names of the suites by their names in the standard, which etcd's flag takes.

Empty for those of TLS 1.3: as in Go, each connection with TLS 1.3 can use all of them.
"""


KEY_OF_ANOTHER = {"KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"}
"""OpenSSL's errors if a key does not belong to the first certificate."""

JOINED = re.compile(rb"-----END .*-----BEGIN")
"""Files that were joined without a line end between them. OpenSSL and Go cannot read them."""

REVOCATION_LIST = re.compile(
    rb"-----BEGIN X509 CRL-----(?P<base64>[^-]*)(?P<end>-----END)?"
    rb"|\x30(?P<size>\x81.|\x82..|\x83...|\x84....)",
    re.DOTALL,
)
"""A list as text (PEM), or the tag and the size of a binary one (DER, X.690 section 8.1.3.5). No text has these."""
REVOKED = 23
"""OpenSSL's error number for a revoked certificate."""

GRPCIO_KEYS = ("06092a864886f70d010101", "06082a8648ce3d030107", "06052b81040022")
"""The object identifiers of RSA, P-256 and P-384 in DER. A certificate has them only in its public key."""

PROTOCOL_VERSION_ALERT = b"\x15\x03\x01\0\x02\x02\x46"
"""What Go's servers answer if the first bytes are not TLS."""
HTTP_REFUSAL = (
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: 55\r\n\r\n"
    b"This port speaks TLS. Use https:// instead of http://.\n"
)


@dataclass(frozen=True)
class Tls:
    """Settings for TLS connections. Certificates and keys are PEM files.

    A client usually needs the CA that signed the servers' certificates, plus its own certificate if the servers require
    one::

        AsyncClient("https://db1:2379", tls=Tls(ca_file="ca.crt", cert_file="app.crt", key_file="app.key"))
    """

    ca_file: str | os.PathLike[str] = ""
    """Trusted CAs. If empty, a client trusts the system's CAs, and a server does not ask for a certificate."""
    cert_file: str | os.PathLike[str] = ""
    """Our certificate, followed by the intermediate certificates."""
    key_file: str | os.PathLike[str] = ""
    """The private key of our certificate. If empty, the key is read from ``cert_file``."""
    insecure_skip_verify: bool = False
    """Accept any certificate. The connection is encrypted, but the other end is not authenticated."""
    crl_file: str | os.PathLike[str] = ""
    """Certificate revocation lists, in PEM or DER format."""
    min_version: str = "TLS1.2"
    """Oldest version that is accepted: ``TLS1.2`` or ``TLS1.3``."""
    max_version: str = ""
    """Newest version that is accepted. If empty, the newest that OpenSSL supports."""
    cipher_suites: tuple[str, ...] = ()
    """IANA or Go names of cipher suites. If empty, OpenSSL chooses. Listing only TLS 1.3 suites requires TLS 1.3."""

    def for_client(self) -> ssl.SSLContext:
        """Returns a context for outgoing connections. Raises ConfigError if a file cannot be used."""
        return _ReloadingContext(ssl.PROTOCOL_TLS_CLIENT, self._files(), self._client_context)

    def for_server(self) -> ssl.SSLContext:
        """Returns a context for incoming connections. With ``ca_file``, clients must have a certificate.

        Raises ConfigError if a file cannot be used.
        """
        if not os.fspath(self.cert_file):
            raise ConfigError("a server with TLS needs a certificate and its key")
        return _ReloadingContext(ssl.PROTOCOL_TLS_SERVER, self._files(), self._server_context)

    def _files(self) -> list[Path]:
        files = (self.ca_file, self.cert_file, self.key_file, self.crl_file)
        return [Path(each) for each in files if os.fspath(each)]

    def _client_context(self) -> "_Context":
        context = _Context(ssl.PROTOCOL_TLS_CLIENT)
        context.sslobject_class = _CheckingEnd
        if self.insecure_skip_verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        elif not os.fspath(self.ca_file):
            context.load_default_certs()
        return self._configure(context)

    def _server_context(self) -> "_Context":
        context = _Context(ssl.PROTOCOL_TLS_SERVER)
        context.sslobject_class = _ServerEnd
        if os.fspath(self.ca_file):
            context.verify_mode = ssl.CERT_REQUIRED
        return self._configure(context)

    def _configure(self, context: "_Context") -> "_Context":
        """Sets the versions and cipher suites of a context, and loads the files into it. Raises ConfigError."""
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # any certificate in the CA file is trusted
        suites = ":".join(filter(None, map(openssl_suite, self.cipher_suites)))
        min_version = "TLS1.3" if self.cipher_suites and not suites else self.min_version or "TLS1.2"
        context.minimum_version = _lookup(VERSIONS, min_version, "version of TLS")
        if self.max_version:
            context.maximum_version = _lookup(VERSIONS, self.max_version, "version of TLS")
            if context.maximum_version < context.minimum_version:
                raise ConfigError(f"no version of TLS is >= {min_version} and <= {self.max_version}")
        if suites:
            context.set_ciphers(suites)
        if os.fspath(self.ca_file):
            _check_pem(self.ca_file, "CERTIFICATE")
            _load(self.ca_file, lambda: context.load_verify_locations(self.ca_file))
        if os.fspath(self.crl_file):
            context.load_revocation_lists(self.crl_file)
        key_file = self.key_file if os.fspath(self.key_file) else self.cert_file
        if os.fspath(self.cert_file):
            kinds = _check_pem(self.cert_file, "CERTIFICATE")
            if key_file is self.cert_file and not any(each.endswith(b"PRIVATE KEY") for each in kinds):
                raise ConfigError(
                    f"the private key of the certificate {self.cert_file} is missing: give both"
                )
            _check_pem(key_file, "PRIVATE KEY")
            _load(self.cert_file, lambda: context.load_cert_chain(self.cert_file, key_file))
        elif os.fspath(key_file):
            raise ConfigError(f"the key {key_file} is of no use without its certificate: give both")
        files = (self.ca_file, key_file, self.cert_file)
        context.pem = [_load(each, Path(each).read_bytes) if os.fspath(each) else None for each in files]
        context.cert_file = self.cert_file
        return context


class _Context(ssl.SSLContext):
    """An SSL context with certificate revocation lists."""

    revoked: "RevocationLists | None" = None
    pem: list[bytes | None]
    cert_file: str | os.PathLike[str]
    accepted: dict[bytes, Chain]
    """The certificates that ``revoked`` has let pass, by fingerprint. Only they may resume a session."""

    def load_revocation_lists(self, file: str | os.PathLike[str]) -> None:
        """Loads a file of lists with ``cryptography``, or into OpenSSL if that is missing. Raises ConfigError."""
        try:
            self.revoked, self.accepted = revocation_lists(file), {}
        except ImportError:  # the extra is missing, and OpenSSL wants a current list of each CA
            self.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
            _load(file, lambda: self._load_into_openssl(_lists_in(file)))

    def _load_into_openssl(self, lists: Iterable[bytes]) -> None:
        """Loads binary revocation lists through a temporary PEM file, the only way that ``ssl`` offers."""
        with _temporary_file() as (file, path):
            file.writelines(
                ssl.DER_cert_to_PEM_cert(each).replace("CERTIFICATE-", "X509 CRL-") for each in lists
            )
            file.flush()
            self.load_verify_locations(path)


@contextmanager
def _temporary_file() -> Iterator[tuple[IO[str], str]]:
    """Yields a file and its path. On Linux it is in memory, because no directory may be writable."""
    if sys.platform == "linux" and hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
        with open(os.memfd_create("lists"), "w", encoding="ascii") as memory:
            yield memory, f"/proc/self/fd/{memory.fileno()}"
    else:
        from tempfile import TemporaryDirectory

        # Not a NamedTemporaryFile, which OpenSSL could not open on Windows.
        with (
            TemporaryDirectory() as folder,
            open(os.path.join(folder, "lists"), "w", encoding="ascii") as file,
        ):
            yield file, file.name


class _ReloadingContext(ssl.SSLContext):
    """Delegates each handshake to a context made from the newest files. asyncio calls ``wrap_bio`` per connection."""

    _files: list[Path]
    _make: Callable[[], ssl.SSLContext]
    _current: ssl.SSLContext
    _seen: list[tuple[int, ...]]
    _protocols: list[str]
    is_for_grpcio = False

    def __new__(
        cls, protocol: int, files: list[Path], make: Callable[[], ssl.SSLContext]
    ) -> "_ReloadingContext":
        self = super().__new__(cls, protocol)
        self._files, self._make, self._protocols = files, make, []
        self._seen = _file_versions(files)
        self._current = make()
        return self

    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        self._protocols = list(alpn_protocols)
        self._current.set_alpn_protocols(self._protocols)

    def newest(self) -> ssl.SSLContext:
        """Returns the context of the newest files that were usable."""
        versions = _file_versions(self._files)
        if versions != self._seen:
            self._seen = versions
            try:
                context = self._make()
                if self.is_for_grpcio:
                    _checked_for_grpcio(context)
            except ConfigError as error:
                log.warning("the changed certificates cannot be used; the old ones stay in use: %s", error)
            else:
                if self._protocols:
                    context.set_alpn_protocols(self._protocols)
                self._current = context
                log.info("new certificates are in use", extra={"files": ",".join(map(str, self._files))})
        return self._current

    def wrap_bio(
        self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *args: Any, **kwargs: Any
    ) -> ssl.SSLObject:
        ssl_object = self.newest().wrap_bio(incoming, outgoing, *args, **kwargs)
        if isinstance(ssl_object, _ServerEnd):
            ssl_object.bytes_in, ssl_object.bytes_out, ssl_object.protocols = (
                incoming,
                outgoing,
                self._protocols,
            )
        return ssl_object


def grpcio_files(context: ssl.SSLContext) -> list[bytes | None]:
    """Returns the current CAs, key and certificate of a context that :class:`Tls` has made.

    Raises ConfigError if grpcio cannot use the key. From now on, the context does not reload such a key.
    """
    reloading = cast(_ReloadingContext, context)
    reloading.is_for_grpcio = True
    return _checked_for_grpcio(reloading.newest())


def _checked_for_grpcio(context: ssl.SSLContext) -> list[bytes | None]:
    loaded = cast(_Context, context)
    first = re.search(rb"CERTIFICATE-----([^-]*)-----END", loaded.pem[-1] or b"")
    if first and not any(bytes.fromhex(each) in a2b_base64(first[1]) for each in GRPCIO_KEYS):
        raise ConfigError(
            f"grpcio cannot use the key type of the TLS certificate {loaded.cert_file}, such as Ed25519 or P-521; "
            "use an RSA, P-256 or P-384 key, or --peer-transport builtin"
        )
    return loaded.pem


class Revoked(ssl.SSLCertVerificationError):
    """The other end's certificate is revoked."""

    def __init__(self) -> None:
        super().__init__(1, f"the certificate is refused by a list of revoked ones (error {REVOKED})")
        self.verify_code, self.verify_message = REVOKED, "revoked"


class _CheckingEnd(ssl.SSLObject):
    """One end of a connection. Raises :class:`Revoked` after the handshake."""

    checked_chain: Chain = ()
    """The other end's certificates, if revocation lists have let them pass."""

    def do_handshake(self) -> None:
        super().do_handshake()
        context = cast(_Context, self.context)
        if context.revoked is None or not (certificate := self.getpeercert(binary_form=True)):
            return
        # A resumed session has no chain, and OpenSSL also gives a session to a client that is refused here. Sessions
        # end with their context, so the lists are still those of the first handshake.
        fingerprint = sha256(certificate).digest()
        if self.session_reused:
            if fingerprint not in context.accepted:
                raise Revoked
            self.checked_chain = context.accepted[fingerprint]
            return
        verified = self._sslobj.get_verified_chain() or ()  # type: ignore[attr-defined]
        chain = tuple(each.public_bytes(ENCODING_DER) for each in verified)
        if chain and context.revoked.revoke_any(chain):
            raise Revoked
        self.checked_chain = context.accepted[fingerprint] = chain


class _ServerEnd(_CheckingEnd):
    """The server's end of a connection. Tells the client why the handshake is refused.

    asyncio closes the connection when the handshake raises an error, without sending OpenSSL's alert. So this waits for
    the client to close it instead, within the time limit of the handshake.
    """

    bytes_in: ssl.MemoryBIO
    bytes_out: ssl.MemoryBIO
    protocols: list[str]
    """Those of the port. The first one that the client names is chosen."""
    hello: bytes = b""
    """The client's first message."""
    refusal: ssl.SSLError | None = None
    """Why the handshake was refused. net/builtin/tls_listener.py logs it."""
    reports_refusal: bool = False
    """Whether the port tells the client after the handshake that its certificate is revoked. TLS could not."""
    has_begun: bool = False
    """Whether the server has answered the client's first message."""

    def do_handshake(self) -> None:
        """Advances the handshake. After a refusal, queues the reason for the client and discards all further input."""
        if self.refusal is None:
            if self.protocols and not self.has_begun:
                self._prefer_client_protocols()
            try:
                super().do_handshake()
                self.hello = b""
                return
            except Revoked as error:
                self.refusal = error.with_traceback(None)  # the traceback refers to this object
                if self.reports_refusal:
                    return
                raise
            except (ssl.SSLWantReadError, ssl.SSLEOFError):
                self.has_begun = self.has_begun or self.bytes_out.pending > 0
                raise
            except ssl.SSLError as error:
                self.refusal = error.with_traceback(None)  # the traceback refers to this object
                if error.reason == "HTTP_REQUEST":
                    self.bytes_out.write(HTTP_REFUSAL)
                elif not self.bytes_out.pending:  # OpenSSL sends no alert to a client that does not speak TLS
                    self.bytes_out.write(PROTOCOL_VERSION_ALERT)
        self.bytes_in.read()
        raise ssl.SSLWantReadError("the handshake is refused")

    def _prefer_client_protocols(self) -> None:
        """Sorts the protocols as the client does. OpenSSL would follow the server's order.

        ALPN writes each name after its length (RFC 7301). A protocol that the client does not name may come first,
        because OpenSSL does not choose it.
        """
        received = self.bytes_in.read()
        self.bytes_in.write(received)
        self.hello += received
        offsets = {each: self.hello.find(bytes([len(each)]) + each.encode()) for each in self.protocols}
        self.context.set_alpn_protocols(sorted(self.protocols, key=offsets.__getitem__))


def _file_versions(files: Iterable[Path]) -> list[tuple[int, ...]]:
    """Returns values that change if one of the files is replaced, written, or reached by another link."""
    versions: list[tuple[int, ...]] = []
    for file in files:
        try:
            status = file.stat()
            versions.append((status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns))
        except OSError:
            versions.append(())
    return versions


def openssl_suite(name: str) -> str:
    """Returns OpenSSL's name for a cipher suite. Go's names may lack the hash. Raises ConfigError."""
    full_name = f"{name}_SHA256"
    return _lookup(CIPHER_SUITES, full_name if full_name in CIPHER_SUITES else name, "cipher suite")


def _lookup(table: Mapping[str, T], name: str, kind: str) -> T:
    if name not in table:
        raise ConfigError(f"{name!r} is not a {kind}; there are {', '.join(table)}")
    return table[name]


def _load(file: str | os.PathLike[str], load: Callable[[], T]) -> T:
    """Returns ``load()``, and converts its errors to a ConfigError that names ``file``."""
    try:
        require_file(file)
        return load()
    except ssl.SSLError as error:
        if error.reason in KEY_OF_ANOTHER:
            raise ConfigError(
                f"the key does not belong to the certificate {file}. If the file has several, that of the key must be "
                "the first"
            ) from None
        raise ConfigError(
            f"cannot use {file}, which is damaged or too weak: {error.reason or error}"
        ) from None
    except ValueError as error:
        raise ConfigError(f"cannot use {file}, which is damaged: {error}") from None
    except OSError as error:
        raise ConfigError(f"cannot read {file}: {error.strerror}") from None


def _check_pem(file: str | os.PathLike[str], kind: str) -> list[bytes]:
    """Returns the kinds of the PEM blocks that OpenSSL will find. Raises ConfigError if ``kind`` is not among them."""
    data = _load(file, Path(file).read_bytes)
    _check_plain_text(file, data)
    kinds = _pem_kinds(data)
    if JOINED.search(data) or not any(each.decode().endswith(kind) for each in kinds):
        raise ConfigError(f"{file} {_describe_bad_file(data, kind, kinds)}")
    if kind == "PRIVATE KEY" and (b"ENCRYPTED PRIVATE KEY" in kinds or b"Proc-Type: 4,ENCRYPTED" in data):
        raise ConfigError(
            f"the key {file} is protected by a password; save it without: openssl pkey -in {file} -out NEW_FILE"
        )
    return kinds


def _check_plain_text(file: str | os.PathLike[str], data: bytes) -> None:
    """Raises ConfigError if any part of the file is text in which the parsers would skip a PEM block."""
    if b"-\0-\0-" in data:
        raise ConfigError(f"{file} is saved as UTF-16; save it as plain text (ASCII)")
    if data.startswith(b"{\\rtf"):
        raise ConfigError(f"{file} is saved as rich text (RTF); save it as plain text (ASCII)")


def _pem_kinds(data: bytes) -> list[bytes]:
    return re.findall(rb"^-----BEGIN ([A-Z0-9 ]+)-----\s*$", data, re.M)


def _describe_bad_file(data: bytes, kind: str, kinds: list[bytes]) -> str:
    """Explains what is wrong with a file that has no PEM block of ``kind``, as the rest of a sentence."""
    if not data.strip():
        return "is empty"
    if re.search(rb"-----\r[^\n]", data):
        return "has lines that end with a lone CR; save it with LF or CRLF"
    if re.search(rb"BEGIN\xc2?\xa0|(\xa0|\xe2\x80[\x93\x94])-*BEGIN", data):
        return "has a no-break space or a typographic dash in its line '-----BEGIN'; copy the original file again"
    if data.startswith(b"\xef\xbb\xbf"):
        return "starts with a byte-order mark; save it as plain text (ASCII or UTF-8 without BOM)"
    if JOINED.search(data):
        return "has '-----END' and '-----BEGIN' on one line; put a line end between them"
    if data.startswith(b"\x30") and b"\x02\x01\x03" in data[:8]:  # a DER sequence with version 3
        return "is a PKCS#12 archive; convert it to PEM: openssl pkcs12 -in FILE -nodes -out NEW_FILE"
    if data.startswith(b"\x30") and kind != "X509 CRL":
        tool = "x509" if kind == "CERTIFICATE" else "pkey"
        return f"is a binary (DER) file; convert it to PEM: openssl {tool} -inform der -in FILE -out NEW_FILE"
    names = {"CERTIFICATE": "certificate", "PRIVATE KEY": "private key"}
    wanted = names.get(kind, "list of revoked certificates")
    if kinds:
        others = " and ".join(dict.fromkeys(each.decode().lower() for each in kinds))
        return f"has a {others}, not a {wanted}; are two files swapped?"
    return f"has no {wanted}: there is no line '-----BEGIN {kind}-----'"


# ---- revoked certificates ---------------------------------------------------------------------------------


def revocation_lists(file: str | os.PathLike[str]) -> "RevocationLists":
    """Reads a file with lists of revoked certificates. Raises ConfigError, or ImportError without the extra."""
    from paxos_rsm.net.tls.revocation_lists import RevocationLists

    lists = _load(file, lambda: list(_lists_in(file)))
    try:
        return RevocationLists(lists)
    except ValueError:
        raise ConfigError(
            f"{file} is damaged, or is not a list of revoked certificates; are two files swapped?"
        ) from None


def _lists_in(file: str | os.PathLike[str]) -> Iterator[bytes]:
    """Yields each list in binary form. Text and binary lists may follow each other. Raises ValueError or OSError."""
    data, at = Path(file).read_bytes().removeprefix(codecs.BOM_UTF8), 0
    _check_plain_text(file, data)
    while match := REVOCATION_LIST.search(data, at):
        if match["size"]:
            at = match.end() + int.from_bytes(match["size"][1:], "big")
            yield data[match.start() : at]
        elif match["end"]:
            at = match.end()
            yield a2b_base64(match["base64"])
        else:
            raise ValueError("a list has no line '-----END X509 CRL-----'")
    if not at:
        raise ConfigError(f"{file} {_describe_bad_file(data, 'X509 CRL', _pem_kinds(data))}")


# ---- names ------------------------------------------------------------------------------------------------


def names_of(certificate: Mapping[str, Any]) -> list[str]:
    """Returns the host names and IP addresses of a certificate, in the form of ``SSLObject.getpeercert``."""
    return [value for kind, value in certificate.get("subjectAltName", ()) if kind in ("DNS", "IP Address")]


def common_name(certificate: Mapping[str, Any]) -> str:
    """Returns the common name of the certificate's subject, or an empty text.

    As in etcd, the last of several names counts.
    """
    parts = [part for group in certificate.get("subject", ()) for part in group]
    return next((value for key, value in reversed(parts) if key == "commonName"), "")


def covers(certificate: Mapping[str, Any], host: str) -> bool:
    """Whether a certificate is valid for ``host``. A star stands for one whole label at the beginning (RFC 6125)."""
    host = host.strip("[]").rstrip(".").lower()
    with suppress(ValueError):
        address = ip_address(host.partition("%")[0])
        return any(
            kind == "IP Address" and ip_address(value) == address
            for kind, value in certificate.get("subjectAltName", ())
        )
    patterns = [value.lower() for kind, value in certificate.get("subjectAltName", ()) if kind == "DNS"]
    return host in patterns or f"*.{host.partition('.')[2]}" in patterns


def own_certificate(tls: Tls, is_client: bool = False) -> Mapping[str, Any]:
    """Returns the certificate in ``cert_file`` in the form of ``SSLObject.getpeercert``.

    Raises ConfigError if a server, or with ``is_client`` a client, cannot use it. The standard library decodes only a
    peer's certificate, so this is a handshake with ourselves.
    """
    own = Tls(cert_file=tls.cert_file, key_file=tls.key_file, insecure_skip_verify=is_client)
    presenter = own.for_client() if is_client else own.for_server()
    verifier = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_client else ssl.PROTOCOL_TLS_CLIENT)
    verifier.check_hostname, verifier.verify_mode = False, ssl.CERT_REQUIRED
    verifier.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    verifier.load_verify_locations(tls.cert_file)
    if is_client:
        verifier.load_cert_chain(tls.cert_file, tls.key_file or None)
    to_presenter, to_verifier = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = (
        verifier.wrap_bio(to_verifier, to_presenter, is_client),  # the third argument is server_side
        presenter.wrap_bio(to_presenter, to_verifier, not is_client),
    )
    try:
        for _ in range(3):  # enough round trips for a handshake
            for end in ends:
                with suppress(ssl.SSLWantReadError):
                    end.do_handshake()
    except ssl.SSLCertVerificationError as error:
        other = "server" if is_client else "client"
        raise ConfigError(f"no {other} will accept {tls.cert_file}: {error.verify_message}") from None
    return ends[0].getpeercert() or {}
