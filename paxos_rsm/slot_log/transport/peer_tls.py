"""What members prove to each other with certificates.

A certificate must have the host of the member's peer URL. The server that connects checks this in the TLS handshake,
and the server that accepts at the Hello of a stream, when it knows the member. A connection without TLS proves nothing,
and is accepted only at ports with an http:// URL.
"""

import ssl
from collections.abc import Collection, Mapping
from functools import cache
from typing import Any
from urllib.parse import urlsplit

from paxos_rsm.config.checks import url_address
from paxos_rsm.net.addresses import host_and_port, is_secure, socket_path
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.interface import RpcChannel
from paxos_rsm.net.tls.tls import Tls, common_name, covers, names_of
from paxos_rsm.slot_log.transport.options import TransportOptions, channel_options
from paxos_rsm.util.structs import record


@record
class PeerTls:
    """The certificates and rules of a member."""

    incoming: ssl.SSLContext | None = None
    """For ports with TLS."""
    outgoing: ssl.SSLContext | None = None
    """For peers with TLS. None: the system's CAs are trusted."""
    allowed_names: tuple[str, ...] = ()
    """A peer's certificate must have one of these common names. Empty: any."""
    allowed_hosts: tuple[str, ...] = ()
    """A peer's certificate must contain one of these hosts besides its own. Empty: any."""
    uses_grpcio: bool = False
    """Whether grpcio makes and accepts the connections, and so performs the handshakes."""

    def open_channel(self, url: str, peer_url: str, options: TransportOptions) -> RpcChannel:
        """Returns a channel to ``url``, where the member at ``peer_url`` is reached. Raises ConfigError."""
        address, host, has_tls = url_address(url), host_of(peer_url), is_secure(url) or is_secure(peer_url)
        if self.uses_grpcio:
            from paxos_rsm.slot_log.transport.grpcio_peers import peer_channel

            return peer_channel(address, options, host if has_tls else None, self.outgoing)
        tls = (self.outgoing or _system_context()) if has_tls else None
        return Channel(address, channel_options(options, tls, host))

    def refusal(self, certificate: Mapping[str, Any] | None, hosts: Collection[str]) -> str:
        """Returns why a certificate does not prove a member at one of ``hosts``, or an empty text."""
        if certificate is None:
            return ""
        if not any(covers(certificate, host) for host in hosts):
            names = ", ".join(names_of(certificate)) or "no host"
            return (
                f"its certificate ({common_name(certificate)!r}) is for {names}, and the member's peer URL has "
                f"{' or '.join(sorted(set(hosts))) or 'an unknown host'}: start it with a certificate for that host "
                "(--peer-cert-file), or correct the URL with `paxos-rsm member update`"
            )
        if self.allowed_names and common_name(certificate) not in self.allowed_names:
            return f"the common name of its certificate, {common_name(certificate)!r}, is not in --peer-cert-allowed-cn"
        if self.allowed_hosts and not any(covers(certificate, host) for host in self.allowed_hosts):
            return "its certificate has no host of --peer-cert-allowed-hostname"
        return ""


def host_of(url: str) -> str:
    """Returns the host of a URL, without brackets."""
    return host_and_port(url)[0] if socket_path(url) else urlsplit(url).hostname or ""


@cache
def _system_context() -> ssl.SSLContext:
    return Tls().for_client()
