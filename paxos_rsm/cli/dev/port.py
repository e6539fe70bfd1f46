"""The port on which ``paxos-rsm dev`` serves clients."""

import errno
import socket
from ipaddress import IPv4Address

from paxos_rsm.net.builtin.bind import bind


class PortUnavailable(Exception):
    """The port for clients cannot be bound."""


class DevPort:
    """The listening socket, which the reloader owns and lends to each worker.

    It stays open during a reload, so that calls wait for the next worker. It is closed while the code is broken.
    Otherwise, calls would hang, and then run long after their callers have given up.
    """

    def __init__(self, host: IPv4Address, number: int) -> None:
        self._host = host
        self._number = number
        self._listener: socket.socket | None = None

    @property
    def is_open(self) -> bool:
        return self._listener is not None

    def open(self) -> socket.socket:
        """Returns the listening socket, and binds it first if the port is closed. Raises PortUnavailable."""
        if self._listener is None:
            self._listener = self._bind()
        return self._listener

    def close(self) -> None:
        if self._listener is not None:
            self._listener.close()
            self._listener = None

    def _bind(self) -> socket.socket:
        try:
            listener, *ipv6_listeners = bind(f"{self._host}:{self._number}")
        except OSError as error:
            if error.errno == errno.EADDRNOTAVAIL:
                problem = f"cannot listen on {self._host}, which is not an address of this computer"
                raise PortUnavailable(f"{problem}. Use another --host") from None
            problem = f"cannot listen on port {self._number}: {error.strerror}"
            raise PortUnavailable(f"{problem}. Free it, or use --port") from None
        for unused in ipv6_listeners:  # `bind` takes 0.0.0.0 to mean IPv6 too
            unused.close()
        return listener
