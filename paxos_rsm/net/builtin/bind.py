"""Binds listening sockets to an address, as gRPC and Go do it: a wildcard address means IPv4 and IPv6."""

import errno
import socket

from paxos_rsm.net.addresses import host_and_port, socket_path
from paxos_rsm.net.builtin.unix_sockets import SocketFile
from paxos_rsm.util.os.forks import close_in_children

BACKLOG = 4096
"""Connections that the kernel queues until we accept them. Thousands of clients may reconnect at once."""
ACCEPTED_AT_ONCE = 32
"""Connections accepted in one iteration of the event loop. Each has a file descriptor before we can refuse it."""
WILDCARDS = frozenset(["", "0.0.0.0", "::"])
INHERITED: dict[str, socket.socket] = {}
"""Sockets that already listen, by address. Only ``paxos-rsm dev`` adds one, so that calls wait during a reload."""


def bind(address: str) -> list[socket.socket]:
    """Binds a Unix socket, or all addresses of ``host:port`` that this machine has, with one port. Raises OSError."""
    if address in INHERITED:
        duplicate = INHERITED[address].dup()
        close_in_children(duplicate)
        return [duplicate]
    if (path := socket_path(address)) is not None:
        file = SocketFile(path)
        close_in_children(file)
        file.listen(BACKLOG)
        file.setblocking(False)
        return [file]
    host, port = host_and_port(address)
    resolved = socket.getaddrinfo(
        None if host in WILDCARDS else host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    # /etc/hosts may list an address twice.
    unique = dict.fromkeys((family, socket_address) for family, *_, socket_address in resolved)
    bound: list[socket.socket] = []
    unavailable: OSError | None = None
    try:
        # IPv4 first: with port 0, the system chooses its port, which the other addresses then use, too.
        for family, socket_address in sorted(unique, key=lambda each: each[0] != socket.AF_INET):
            try:
                bound.append(_listener(family, (socket_address[0], port, *socket_address[2:])))
            except OSError as error:
                if error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                    raise
                unavailable = error
                continue
            port = bound[-1].getsockname()[1]
    except OSError:
        for each in bound:
            each.close()
        raise
    if not bound:
        raise unavailable or OSError(errno.EADDRNOTAVAIL, f"{address} has no IP address to listen on")
    return bound


def _listener(family: int, address: tuple[str | int, ...]) -> socket.socket:
    # asyncio sets TCP_NODELAY on accepted sockets only if the listener names its protocol. Without that option, a small
    # message waits up to 40 ms for the client's acknowledgement of the last one.
    listener = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    close_in_children(listener)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.bind(address)
        listener.listen(BACKLOG)
        listener.setblocking(False)
    except OSError:
        listener.close()
        raise
    return listener
