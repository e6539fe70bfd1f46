"""TLS in a simulated world: the two ends exchange certificates, and nothing is encrypted.

A certificate is a description. :class:`Certificates` has them by file name, so ``Tls`` and the flags of servers name
them like real files. The real code of servers and clients gets the certificate of the other end, and decides what it
proves. This module does only what OpenSSL does: it refuses certificates of another CA, expired ones, and those
of a server without the requested host.

A handshake takes two messages. The client sends its certificate. The server refuses it, or answers with its own.
"""

import asyncio
import json
import ssl
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from paxos_rsm.net.tls.tls import Tls, covers
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.testing.world.not_simulated import NotSimulated
from paxos_rsm.util.structs import record

DAY_S = 86_400
EXPIRED, UNTRUSTED, OTHER_HOST = 10, 20, 62
"""OpenSSL's numbers for why a certificate is refused."""
ALERTS = {EXPIRED: "SSLV3_ALERT_CERTIFICATE_EXPIRED", UNTRUSTED: "TLSV1_ALERT_UNKNOWN_CA"}
NO_CERTIFICATE = "PEER_DID_NOT_RETURN_A_CERTIFICATE"
NO_CERTIFICATE_ALERT = "TLSV13_ALERT_CERTIFICATE_REQUIRED"


@record
class _Certificate:
    authority: str
    peercert: Mapping[str, Any]
    """The certificate in the format of ``SSLObject.getpeercert``."""


class Certificates:
    def __init__(self) -> None:
        self._files: dict[str, _Certificate] = {}

    def issue(
        self, name: str, hosts: Iterable[str], authority: str, days: float, file: str, now_s: float
    ) -> Tls:
        """Makes a certificate, or replaces the one in ``file``. See ``World.certificate``."""
        ends = time.gmtime(now_s + days * DAY_S)
        peercert = {
            "subject": [[["commonName", name]]],
            "subjectAltName": [["IP Address" if host[-1].isdigit() else "DNS", host] for host in hosts],
            "notAfter": time.strftime("%b %d %H:%M:%S %Y GMT", ends),
        }
        self._files[file] = _Certificate(authority, peercert)
        return Tls("ca.crt", file, file)

    def install(self) -> None:
        """Makes ``Tls`` use these certificates for the rest of this operating-system process."""
        Tls.for_client = lambda tls: _SimulatedContext(ssl.PROTOCOL_TLS_CLIENT, tls, self)  # type: ignore[method-assign, assignment]
        Tls.for_server = lambda tls: _SimulatedContext(ssl.PROTOCOL_TLS_SERVER, tls, self)  # type: ignore[method-assign, assignment]

    def of(self, tls: Tls) -> _Certificate | None:
        """Returns the certificate that these settings name, or None. Raises NotSimulated if it is unknown."""
        file = str(tls.cert_file)
        if file and file not in self._files:
            raise NotSimulated(f"{file} is not a certificate of this world: use world.certificate")
        return self._files.get(file)

    def own_certificate(self, tls: Tls) -> Mapping[str, Any]:
        """Replaces the function in paxos_rsm/net/tls/tls.py."""
        certificate = self.of(tls)
        return {} if certificate is None else certificate.peercert


class _SimulatedContext(ssl.SSLContext):
    """Stands in for the real ``SSLContext`` that servers and clients pass to the event loop."""

    tls: Tls
    certificates: Certificates
    protocols: list[str]

    def __new__(cls, protocol: int, tls: Tls, certificates: Certificates) -> "_SimulatedContext":
        self = super().__new__(cls, protocol)
        self.tls, self.certificates, self.protocols = tls, certificates, []
        certificates.of(tls)
        return self

    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        self.protocols = list(alpn_protocols)

    def wrap_bio(self, *_: Any, server_side: bool = False, server_hostname: Any = None, **__: Any) -> Any:
        return _TlsEnd(self, server_side, server_hostname)


class _TlsEnd:
    """One end of a connection. Has those methods of ``SSLObject`` that the product uses."""

    def __init__(self, context: _SimulatedContext, is_server: bool, host: str | None) -> None:
        self.is_server = is_server
        self._context = context
        self._host = host
        self._peer: dict[str, Any] | None = None
        self._protocol: str | None = None

    def hello(self) -> bytes:
        """Returns this end's handshake message, with its certificate and its ALPN protocols."""
        own = self._context.certificates.of(self._context.tls)
        certificate = {} if own is None else {"authority": own.authority, "shown": own.peercert}
        return _encode({**certificate, "protocols": self._context.protocols})

    def verify_peer(self, hello: bytes) -> None:
        """Processes the other end's handshake message. Raises ssl.SSLError if either end refuses the other."""
        peer = self._peer = json.loads(hello)
        if "alert" in peer:
            raise _error(ssl.SSLError, peer["alert"])
        offered = peer["protocols"]
        self._protocol = next((each for each in self._context.protocols if each in offered), None)
        tls = self._context.tls
        if tls.insecure_skip_verify or (self.is_server and not tls.ca_file):
            peer.pop("shown", None)  # like OpenSSL, which only shows verified certificates
        elif "shown" not in peer:
            raise _error(ssl.SSLError, NO_CERTIFICATE)
        elif code := self._verify_error(peer["authority"], peer["shown"]):
            error = _error(ssl.SSLCertVerificationError, "CERTIFICATE_VERIFY_FAILED")
            error.verify_code, error.verify_message = code, f"error {code}"
            raise error

    def _verify_error(self, authority: str, peercert: Mapping[str, Any]) -> int:
        """Returns OpenSSL's error number for a certificate, or 0 if it is valid."""
        process = here()
        if authority != Path(self._context.tls.ca_file).stem:
            return UNTRUSTED
        if ssl.cert_time_to_seconds(peercert["notAfter"]) < process.machine.wall(process.loop.now):
            return EXPIRED
        return OTHER_HOST if self._host is not None and not covers(peercert, self._host) else 0

    def getpeercert(self) -> Mapping[str, Any]:
        """Returns the certificate of the other end, if it was verified."""
        return (self._peer or {}).get("shown") or {}

    def selected_alpn_protocol(self) -> str | None:
        return self._protocol

    @property
    def has_begun(self) -> bool:
        """Whether the other end has sent anything."""
        return self._peer is not None


class _HandshakeProtocol(asyncio.Protocol):
    """Performs the handshake, and then hands the connection over to the application's protocol."""

    def __init__(self, tls: _TlsEnd, protocol: asyncio.BaseProtocol, done: "asyncio.Future[None]") -> None:
        self._tls = tls
        self._protocol = protocol
        self._done = done
        self._received = b""

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        if not self._tls.is_server:
            transport.write(self._tls.hello())

    def data_received(self, data: bytes) -> None:
        """Verifies the peer's message once it is complete. A server answers with its own, or with an alert."""
        self._received += data
        if not self._received.endswith(b"\n") or self._done.done():
            return
        transport = self._transport
        try:
            self._tls.verify_peer(self._received)
        except ssl.SSLError as error:
            if self._tls.is_server:
                alert = ALERTS.get(getattr(error, "verify_code", 0), NO_CERTIFICATE_ALERT)
                transport.write(_encode({"alert": alert}))
            transport.close()
            self._done.set_exception(error)
            return
        if self._tls.is_server:
            transport.write(self._tls.hello())
        transport.add_extra_info(ssl_object=self._tls, peercert=self._tls.getpeercert())
        transport.set_protocol(self._protocol)
        self._protocol.connection_made(transport)
        self._done.set_result(None)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._done.done():
            self._done.set_exception(exc or ConnectionResetError("the connection ended during the handshake"))


async def handshake(
    transport: Any, protocol: asyncio.BaseProtocol, context: Any, host: str | None, timeout_s: float | None
) -> None:
    """Performs the handshake on a new connection. ``host`` is None at a server."""
    # `ssl=True` asks for a default context, which cannot be simulated.
    tls = context is not True and context.wrap_bio(
        ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=host is None, server_hostname=host
    )
    if not isinstance(tls, _TlsEnd):
        transport.abort()
        raise NotSimulated("TLS is simulated only with certificates of the world: use world.certificate")
    done = asyncio.get_running_loop().create_future()
    transport.attach(_HandshakeProtocol(tls, protocol, done))
    try:
        async with asyncio.timeout(timeout_s):
            await done
    except BaseException:
        if not transport.is_closing():
            transport.abort()
        raise


def _encode(message: Mapping[str, Any]) -> bytes:
    return json.dumps(message).encode() + b"\n"


def _error(kind: Any, reason: str) -> Any:
    error = kind(1, f"[SSL: {reason}]")
    error.reason = reason
    return error
