"""Keeps tests on this machine, and makes them close their connections.

Every socket of the test process is watched. A test fails if it connects to another machine or looks up its name, and if
a connection is still open when its event loop closes. The functions below simulate the answers of other machines.
"""

import ipaddress
import socket
import sys
from asyncio.selector_events import BaseSelectorEventLoop

import pytest

WATCHED = {"socket.connect", "socket.sendto", "socket.getaddrinfo", "socket.gethostbyname"}


def is_this_machine(host):
    """Whether `host` is a loopback address, an unspecified one (to listen on), or `localhost`."""
    name = host.decode() if isinstance(host, bytes) else str(host or "localhost")
    try:
        address = ipaddress.ip_address(name.strip("[]"))
    except ValueError:
        return name == "localhost"
    return address.is_loopback or address.is_unspecified


def watch_sockets():
    """Watches all sockets until the process ends."""

    def hook(event, arguments):
        if event not in WATCHED:
            return
        where = arguments[0] if event.startswith("socket.get") else arguments[1]
        if isinstance(where, tuple):
            where = where[0]
        elif event in ("socket.connect", "socket.sendto"):
            return  # a socket in the file system
        if not is_this_machine(where):
            pytest.fail(
                f"{event}: {where!r} is not on this machine; use 127.0.0.1, or tests/support/network.py"
            )

    sys.addaudithook(hook)


def watch_loops():
    """Makes a test fail if its event loop closes while a connection is open.

    Python reports such a connection only when it is garbage, and then a later test fails.
    """
    close = BaseSelectorEventLoop.close

    def close_and_check(loop):
        transports = [] if loop.is_closed() else list(loop._transports.values())
        names = [each.get_extra_info("sockname") for each in transports if each._sock is not None]
        close(loop)
        assert not names, f"this test left connections open: {names}"

    BaseSelectorEventLoop.close = close_and_check


def refuse_binds(monkeypatch, number, why):
    """Makes every address fail to listen, with this error."""

    class Refused(socket.socket):
        def bind(self, address):
            raise OSError(number, why)

    monkeypatch.setattr(socket, "socket", Refused)


def unknown_names(monkeypatch):
    """Makes every look-up of a name fail. Numeric addresses still work."""
    look_up = socket.getaddrinfo

    def getaddrinfo(host, *arguments, **named):
        if is_this_machine(host):
            return look_up(host, *arguments, **named)
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
