"""The rules that all tests obey about sockets are enforced."""

import asyncio
import socket

import pytest


def test_a_test_reaches_no_other_machine():
    with pytest.raises(pytest.fail.Exception, match="not on this machine"):
        socket.getaddrinfo("elsewhere.invalid", 1)


def test_a_test_closes_its_connections():
    loop = asyncio.new_event_loop()
    here, there = socket.socketpair()
    transport, _ = loop.run_until_complete(loop.connect_accepted_socket(asyncio.Protocol, here))
    with pytest.raises(AssertionError, match="left connections open"):
        loop.close()
    transport._sock = None
    here.close()
    there.close()
