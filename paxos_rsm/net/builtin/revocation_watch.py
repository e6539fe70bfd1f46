"""Ends open TLS connections whose other end has a certificate that was revoked after the handshake."""

import asyncio
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from paxos_rsm.util.structs import record

if TYPE_CHECKING:
    from paxos_rsm.net.tls.revocation_lists import RevocationLists
    from paxos_rsm.net.tls.tls import Chain

CHECK_S = 1.0
"""Seconds between looks at the files of the revocation lists."""
CHAINS_AT_ONCE = 20
"""Maximum number of certificates that are checked in one iteration of the event loop."""
REVOKED = "its certificate is revoked"


@record
class _WatchedConnection:
    transport: asyncio.BaseTransport
    abort: Callable[[str], None]


class RevocationWatch:
    """Watches the connections of one context. A timer runs only while some are open, so nothing needs to be closed.

    Each certificate is checked once for each version of the lists, however many connections use it.
    """

    def __init__(self, context: ssl.SSLContext | None) -> None:
        self._context: Any = context
        self._connections: dict[Chain, list[_WatchedConnection]] = {}
        self._lists: RevocationLists | None = None
        self._arrived: set[Chain] = set()
        """Certificates that came since the last round. The lists may have changed during their handshakes."""

    def add(self, transport: asyncio.BaseTransport, abort: Callable[[str], None]) -> None:
        """Calls ``abort`` with a reason once the other end is revoked. Ignores a connection without lists."""
        chain = getattr(transport.get_extra_info("ssl_object"), "checked_chain", ())
        if not chain:
            return
        if not self._connections:
            asyncio.get_running_loop().call_later(CHECK_S, self._begin_round)
        self._connections.setdefault(chain, []).append(_WatchedConnection(transport, abort))
        self._arrived.add(chain)

    def _begin_round(self) -> None:
        lists = self._context.newest().revoked
        due = list(self._arrived if lists is self._lists else self._connections)
        self._lists = lists
        self._arrived.clear()
        self._check(lists, due)

    def _check(self, lists: "RevocationLists", due: "list[Chain]") -> None:
        """Checks a few certificates, and leaves the rest to later iterations, so that the loop serves in between."""
        for _ in range(min(len(due), CHAINS_AT_ONCE)):
            chain = due.pop()
            if chain in self._connections and lists.revoke_any(chain):
                for connection in _still_open(self._connections[chain]):
                    connection.abort(REVOKED)
        if due:
            asyncio.get_running_loop().call_soon(self._check, lists, due)
        else:
            self._end_round()

    def _end_round(self) -> None:
        remaining = {chain: _still_open(connections) for chain, connections in self._connections.items()}
        self._connections = {chain: connections for chain, connections in remaining.items() if connections}
        if self._connections:
            asyncio.get_running_loop().call_later(CHECK_S, self._begin_round)


def _still_open(connections: list[_WatchedConnection]) -> list[_WatchedConnection]:
    return [each for each in connections if not each.transport.is_closing()]
