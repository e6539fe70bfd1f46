"""Opens TCP connections.

``loop.create_connection`` looks a name up for every attempt, in a thread that cannot be cancelled. With a slow name
server, retries would fill the program's thread pool. Here they share the lookup in flight. No answer is cached.
"""

import asyncio
import socket
from itertools import chain, zip_longest
from typing import Any, TypeAlias

from paxos_rsm.util.clean_up import result_of
from paxos_rsm.util.os.forks import close_in_children
from paxos_rsm.util.tasks import start_task

SocketAddress: TypeAlias = tuple[Any, ...]
"""An IP address and a port. IPv6 adds a flow label and a scope, without which Windows reads the address as IPv4."""

ADDRESS_PAUSE_S = 0.25
"""Seconds without an answer after which the next address of a name is tried in parallel (RFC 8305)."""

_lookups: dict[tuple[asyncio.AbstractEventLoop, str, int], asyncio.Task[list[SocketAddress]]] = {}


def is_ip_address(host: str) -> bool:
    return ":" in host or host.replace(".", "").isdigit()


async def dial(host: str, port: int, choice: int = 0) -> socket.socket:
    """Returns a connected socket. Raises OSError or UnicodeError.

    ``choice`` selects an address of a name, modulo their number. With the first one, the others are tried too.
    """
    if is_ip_address(host) and "%" not in host:  # only a lookup turns a zone into a scope
        return await _connect((host, port, 0, 0) if ":" in host else (host, port))
    if (key := (asyncio.get_running_loop(), host, port)) not in _lookups:
        _lookups[key] = start_task(_look_up(host, port), name=f"look up {host}")
        _lookups[key].add_done_callback(lambda done: _lookups.pop(key).cancelled() or done.exception())
    addresses = await result_of(_lookups[key])
    if index := choice % len(addresses):
        return await _connect(addresses[index])
    return await _connect_to_any(_alternating(addresses))


async def _look_up(host: str, port: int) -> list[SocketAddress]:
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except RuntimeError as error:
        if "shutdown" not in str(error):
            raise
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)  # exit handlers have no thread pool
    return list(dict.fromkeys(address for *_, address in found))


def _alternating(addresses: list[SocketAddress]) -> list[SocketAddress]:
    """Alternates between IPv6 and IPv4, and keeps the first address first (RFC 8305, section 4)."""
    preferred = [each for each in addresses if _family(each) == _family(addresses[0])]
    others = [each for each in addresses if each not in preferred]
    return [each for each in chain(*zip_longest(preferred, others)) if each]


async def _connect_to_any(untried: list[SocketAddress]) -> socket.socket:
    """Starts the next attempt after each failure or pause, and returns the first connection (RFC 8305, section 5)."""
    attempts: set[asyncio.Task[socket.socket]] = set()
    errors: list[BaseException] = []
    try:
        while untried or attempts:
            if untried:
                attempts.add(start_task(_connect(untried.pop(0))))
            done, _ = await asyncio.wait(attempts, timeout=ADDRESS_PAUSE_S, return_when="FIRST_COMPLETED")
            for attempt in done:
                attempts.remove(attempt)
                if (error := attempt.exception()) is None:
                    return attempt.result()
                errors.append(error)
        # A refusal says more than the error of an address family that this machine lacks.
        raise max(errors, key=lambda each: isinstance(each, ConnectionError))
    finally:
        for attempt in attempts:
            if not (attempt.cancel() or attempt.cancelled() or attempt.exception()):
                attempt.result().close()


async def _connect(address: SocketAddress) -> socket.socket:
    # asyncio sets TCP_NODELAY only if the socket names its protocol.
    connection = socket.socket(_family(address), socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        close_in_children(connection)
        connection.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connection, address)
    except BaseException:
        connection.close()
        raise
    return connection


def _family(address: SocketAddress) -> int:
    return socket.AF_INET6 if ":" in address[0] else socket.AF_INET
