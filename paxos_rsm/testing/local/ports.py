"""Free TCP ports that stay free until their servers start.

Any outgoing connection may get a port that the kernel has just called free. So ports are chosen below the kernel's
range for outgoing connections, and each is reserved with a UDP socket on the same number. UDP and TCP ports do not
conflict, and parallel test runs see each other's reservations.
"""

import random
import socket
from collections.abc import Iterable
from typing import Self

LOWEST, HIGHEST = 10_000, 32_000
"""The range of ports. Linux uses ports from 32,768 on for outgoing connections, other systems higher ones."""

TRIES_MAX = 1_000


def port_is_free(port: int, host: str = "127.0.0.1") -> bool:
    """Whether a server could listen on ``host:port`` now."""
    return _can_listen(host, port, reuse_address=True)  # like the servers, ignore connections in TIME_WAIT


def _can_listen(host: str, port: int, *, reuse_address: bool) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, reuse_address)
        try:
            probe.bind((host, port))
            probe.listen()
        except OSError:
            return False
    return True


class PortHolder:
    """Reserves ports of 127.0.0.1 against other PortHolders, until :meth:`close`."""

    def __init__(self) -> None:
        self._held: dict[int, socket.socket] = {}
        # Not the global generator: tests that seed it would all try the same ports.
        self._random = random.SystemRandom()

    def take(self, count: int) -> list[int]:
        """Reserves ``count`` free ports. Raises OSError if there are not enough."""
        return [port for _ in range(count) for port in self.take_row(1)]

    def take_row(self, count: int) -> list[int]:
        """Reserves ``count`` consecutive free ports. Raises OSError if there are none."""
        for _ in range(TRIES_MAX):
            first = self._random.randrange(LOWEST, HIGHEST - count)
            row: list[int] = []
            for port in range(first, first + count):
                if port in self._held or not self._try_hold(port):
                    break
                row.append(port)
            # Reserve first, because a probe occupies its port and could stop another holder's server from starting.
            # Avoid ports in TIME_WAIT, because the caller may bind without SO_REUSEADDR.
            if len(row) == count and all(_can_listen("127.0.0.1", port, reuse_address=False) for port in row):
                return row
            for port in row:
                self._held.pop(port).close()
        raise OSError(f"found no row of {count} free ports in {LOWEST}..{HIGHEST} of 127.0.0.1")

    def hold(self, ports: Iterable[int]) -> None:
        """Reserves ports that the caller has chosen, unless another process has reserved them."""
        for port in ports:
            self._try_hold(port)

    def close(self) -> None:
        """Releases all reserved ports. Safe to call more than once."""
        for held in self._held.values():
            held.close()
        self._held.clear()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def _try_hold(self, port: int) -> bool:
        held = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            held.bind(("127.0.0.1", port))
        except OSError:
            held.close()
            return False
        self._held[port] = held
        return True
