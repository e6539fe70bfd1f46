"""PortHolder, which reserves free loopback ports for local clusters."""

import socket

import pytest

from paxos_rsm.testing.local.ports import HIGHEST, LOWEST, PortHolder, port_is_free


def propose_first(monkeypatch, holder, *ports):
    """Makes the holder try `ports` before random ones. Returns an iterator over those not yet tried."""
    untried, drawn = iter(ports), holder._random.randrange
    monkeypatch.setattr(
        holder._random, "randrange", lambda low, high: next(untried, None) or drawn(low, high)
    )
    return untried


def test_ports_are_free_distinct_and_below_the_ephemeral_range():
    with PortHolder() as holder:
        ports = holder.take(8)
        assert len(set(ports)) == 8
        assert all(LOWEST <= port < HIGHEST and port_is_free(port) for port in ports)
        with socket.create_server(("127.0.0.1", ports[0])):
            assert not port_is_free(ports[0])
        assert port_is_free(ports[0])


def test_held_port_is_not_given_out_twice(monkeypatch):
    first, second = PortHolder(), PortHolder()
    with first, second:
        held = first.take(1)[0]

        class Asked:
            """A random generator that proposes the reserved port first."""

            def __init__(self):
                self.ports = iter([held, held, *range(held + 1, HIGHEST), *range(LOWEST, held)])

            def randrange(self, *_):
                return next(self.ports)

        monkeypatch.setattr(second, "_random", Asked())
        assert second.take(1) != [held]
        assert port_is_free(held)  # the reservation does not prevent the server from listening


def test_consecutive_ports_avoid_those_of_another_holder(monkeypatch):
    first, second = PortHolder(), PortHolder()
    with first, second:
        row = first.take_row(6)
        assert row == list(range(row[0], row[0] + 6))
        untried = propose_first(monkeypatch, second, row[0] - 5, row[5])  # one port of each row is reserved
        other = second.take_row(6)
        assert not {*other} & {*row}
        assert sorted(second._held) == other, "ports that were not used are released"
        assert next(untried, None) is None


def test_gives_up_where_every_port_is_taken(monkeypatch):
    with PortHolder() as holder:
        monkeypatch.setattr("paxos_rsm.testing.local.ports._can_listen", lambda *_, **__: False)
        with pytest.raises(OSError, match="no row of 1 free ports"):
            holder.take(1)
        with pytest.raises(OSError, match="no row of 6 free ports"):
            holder.take_row(6)


def test_a_port_with_a_closed_connection_is_not_given_out(monkeypatch):
    """A socket without SO_REUSEADDR cannot bind a port that has a connection in TIME_WAIT."""
    with PortHolder() as first, socket.create_server(("127.0.0.1", used := first.take(1)[0])) as server:
        with socket.create_connection(("127.0.0.1", used)) as client:
            server.accept()[0].close()  # the side that closes first enters TIME_WAIT
            assert client.recv(1) == b""
        server.close()
        assert port_is_free(used), "a server can restart on its port"
    with PortHolder() as second, socket.socket() as plain:
        propose_first(monkeypatch, second, used)
        [port] = second.take(1)
        plain.bind(("127.0.0.1", port))
        assert list(second._held) == [port]


def test_a_port_of_another_holder_is_not_probed(monkeypatch):
    """A server that started during the probe would find its port in use."""
    probed = []

    class Recorded(socket.socket):
        def bind(self, address):
            if self.type == socket.SOCK_STREAM:
                probed.append(address[1])
            super().bind(address)

    with PortHolder() as first, PortHolder() as second:
        [held] = first.take(1)
        propose_first(monkeypatch, second, held)
        monkeypatch.setattr(socket, "socket", Recorded)
        assert second.take(1)[0] in probed
        assert held not in probed
