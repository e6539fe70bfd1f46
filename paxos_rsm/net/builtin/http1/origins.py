"""Decides which web pages may use a server's HTTP API.

A browser lets any page send requests to a server that the browser can reach. The page cannot read the response, but a
write is executed. Such requests have an ``Origin`` header and are refused, unless ``--cors`` names the origin. Other
clients send no ``Origin``. The same rule holds for websockets, whose messages a page could even read.

The server's own page has the server's address as its origin. That alone proves nothing, because of DNS rebinding:

1. A victim opens ``http://evil.example:2379/``, a page of the attacker.
2. The attacker then points the name ``evil.example`` at the victim's server.
3. For the browser, page and server now have the same origin. The page may write, and read the answers.

The ``Host`` header still has the attacker's name. So an origin that equals it is only accepted if the host cannot be
rebound: an IP address, ``localhost``, or a host that the operator has named in the server's client URLs or in
``--host-whitelist``. ``*`` names none. Browsers send no ``Origin`` with a GET to the same origin, so the same rule
protects ``GET /overview`` and ``GET /log`` for all clients.

``--host-whitelist`` refuses other names in the ``Host`` header, as etcd does. With TLS the certificate does that.
"""

from asyncio import BaseTransport
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from ipaddress import ip_address
from typing import Any
from urllib.parse import urlsplit

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.http1.http_responses import Response, error_response

CORS_HEADERS = {
    "Access-Control-Allow-Methods": "POST, GET, OPTIONS, PUT, DELETE",
    "Access-Control-Allow-Headers": "accept, content-type, authorization",
    "Vary": "Origin",
}
PRIVATE_PATHS = frozenset({"/log", "/overview"})
"""Paths whose GET returns what no other web page may read."""


class Origins:
    """The origins from ``--cors`` and the hosts from ``--host-whitelist``; ``*`` means all.

    ``own_urls``: the URLs at which clients reach this server.
    """

    _how_to_allow = (
        "the flag --cors names those that may, and --host-whitelist the names of this server for its own page"
    )

    def __init__(
        self,
        allowed: Iterable[str] = (),
        hosts: Iterable[str] = ("*",),
        own_urls: Iterable[str] = (),
    ) -> None:
        self._allowed = frozenset(allowed)
        self._hosts = frozenset(host.strip("[]").lower() for host in hosts) or frozenset("*")
        self._own_hosts = {"localhost", *self._hosts, *map(_host_of, own_urls)} - {"*", ""}

    def refusal(self, path: str, headers: Mapping[str, str], *, is_secure: bool) -> Response | None:
        """Refuses a request because of its ``Origin`` or ``Host``, or returns None. ``is_secure``: it came over TLS."""
        origin, address = headers.get("origin"), headers.get("host", "")
        if origin is None and "*" in self._hosts and path not in PRIVATE_PATHS:
            return None
        host = _host_of(f"//{address}")
        if origin is not None and not (self._is_own_page(origin, address, is_secure) or self._allows(origin)):
            return error_response(
                StatusCode.PERMISSION_DENIED,
                f"paxos_rsm: web pages of the origin {origin[:100]!r} may not use this server; "
                + self._how_to_allow,
            )
        is_host_allowed = is_secure or "*" in self._hosts or host in self._hosts
        if is_host_allowed and (self._is_own(host) or path not in PRIVATE_PATHS):
            return None
        return error_response(
            StatusCode.PERMISSION_DENIED,
            f"paxos_rsm: this server may not be called {host[:100]!r}; the flag --host-whitelist names its hosts"
            + ("" if is_host_allowed else ", and with https:// every host may be used"),
            HTTPStatus.MISDIRECTED_REQUEST,
        )

    def headers(self, origin: str | None) -> dict[str, str]:
        """Returns the CORS response headers for a request from ``origin``, or none if that origin is not allowed."""
        if origin is None or not self._allows(origin):
            return {}
        return {**CORS_HEADERS, "Access-Control-Allow-Origin": origin}

    def headers_of_call(self, asked: Mapping[str, str], response: Response) -> dict[str, str]:
        """Returns the CORS headers for a call of a user's method, or for its preflight. ``asked`` are the request's.

        A page may send any header, since few become metadata. Only a named origin may use the browser's certificate.
        """
        if not (found := self.headers(asked.get("origin"))):
            return found
        found["Access-Control-Allow-Methods"] = "POST"
        found["Access-Control-Allow-Headers"] = asked.get("access-control-request-headers", "")
        found["Access-Control-Expose-Headers"] = ", ".join(response.headers)
        found["Access-Control-Allow-Credentials"] = "true" if asked["origin"] in self._allowed else ""
        found["Access-Control-Max-Age"] = "600"
        return {name: value for name, value in found.items() if value}

    def certificate(self, headers: Mapping[str, str], transport: BaseTransport | None) -> Any:
        """Returns the client certificate of a request that was not refused, or None.

        A browser presents the certificate for any page, so it is ignored if a page of another origin sent the request.
        """
        origin = headers.get("origin")
        is_foreign = origin is not None and self._allows(origin)
        return None if is_foreign or transport is None else transport.get_extra_info("peercert")

    def without_foreign_cookies(self, headers: Mapping[str, str], *, is_secure: bool) -> Mapping[str, str]:
        """Returns the headers of a request, without its cookies if a foreign page has sent it.

        A browser sends cookies for each page. They count for the server's own origin and for those that ``--cors``
        names, but not for ``*``: every page could act as the user.
        """
        origin, address = headers.get("origin"), headers.get("host", "")
        if origin is None or origin in self._allowed:
            return headers
        if self._is_own_page(origin, address, is_secure=is_secure):
            return headers
        return {name: value for name, value in headers.items() if name != "cookie"}

    def _allows(self, origin: str) -> bool:
        return "*" in self._allowed or origin in self._allowed

    def _is_own_page(self, origin: str, address: str, is_secure: bool) -> bool:
        """Whether the request comes from this server's own web page. ``address`` is its ``Host`` header."""
        return self._is_own(_host_of(f"//{address}")) and _is_same(origin, address, is_secure=is_secure)

    def _is_own(self, host: str) -> bool:
        """Whether this host is safe from DNS rebinding: an IP address, or a name that the operator has configured."""
        try:
            ip_address(host)
        except ValueError:
            return host in self._own_hosts
        return True


class CallerOrigins(Origins):
    """The origins from ``--service-cors``. The service port has no page of its own."""

    _how_to_allow = "the flag --service-cors names those that may"

    def __init__(self, allowed: Iterable[str], hosts: Iterable[str]) -> None:
        # Browsers omit a default port.
        super().__init__(
            (each.removesuffix(":443" if each.startswith("https:") else ":80") for each in allowed), hosts
        )

    def _is_own_page(self, origin: str, address: str, is_secure: bool) -> bool:
        return False


def _is_same(origin: str, address: str, *, is_secure: bool) -> bool:
    """Whether an origin has this host and port. An http:// page may be forged, so it never matches over TLS."""
    scheme, _, origin_address = origin.partition("://")
    return origin_address == address.lower() and (scheme == "https" or (scheme == "http" and not is_secure))


def _host_of(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""
