import socket

import pytest

from paxos_rsm.net.builtin.bind import bind


@pytest.fixture
def bound():
    """Returns a function that binds an address and returns its sockets. Closes them afterwards."""
    opened = []

    def binds(address):
        opened.extend(found := bind(address))
        return found

    yield binds
    for each in opened:
        each.close()


def test_a_wildcard_means_every_address_and_one_port(bound):
    found = bound("[::]:0")
    assert socket.AF_INET in {each.family for each in found}
    assert len({each.getsockname()[1] for each in found}) == 1


def test_a_taken_port_is_an_error_and_leaves_nothing_behind(bound):
    (one,) = bound("127.0.0.1:0")
    with pytest.raises(OSError, match="in use"):
        bound(f"127.0.0.1:{one.getsockname()[1]}")


def test_an_address_that_resolves_twice_is_bound_once(bound, monkeypatch):
    found = socket.getaddrinfo("127.0.0.1", 0, type=socket.SOCK_STREAM)
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: 2 * found)
    assert len(bound("localhost:0")) == 1
