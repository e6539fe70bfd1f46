"""Links between servers over a real proxy process, with sockets instead of servers.

Every "server" has connected to every other one, as real servers do. On each connection it sends its name and a
number.
"""

import itertools
import os
import selectors
import signal
import socket
import time

import pytest

from paxos_rsm.testing import CLIENTS, Links, LocalClusterError, PortHolder

NAMES = ["n1", "n2", "n3", "n4", "n5"]
ALL = set(itertools.permutations(NAMES, 2))
TIMEOUT_S = 30.0
ABSENT_S = 0.1


class Cables:
    """A connection in each direction between every two of the five servers, through the links."""

    def __init__(self):
        self._holder = PortHolder()
        ports = dict(zip(NAMES, self._holder.take(len(NAMES)), strict=True))
        self._client_port = self._holder.take(1)[0]
        self.links = Links(ports, self._holder, client_ports={"n1": self._client_port}, seed=3)
        self._numbers = itertools.count(1)
        self._listeners = {
            name: socket.create_server(("127.0.0.1", port), backlog=64) for name, port in ports.items()
        }
        self.near = {}
        self.far = {}
        self._heard = {}
        for a, b in sorted(ALL):
            self.connect(a, b)

    def connect(self, a, b):
        """Connects a to b. ``near[a, b]`` is the socket of a, and ``far[a, b]`` that of b."""
        self.near[a, b] = socket.create_connection(("127.0.0.1", self.links.port(a, b)), TIMEOUT_S)
        self._listeners[b].settimeout(TIMEOUT_S)
        self.far[a, b] = self._listeners[b].accept()[0]
        self._heard[a, b] = b""

    def connect_client(self):
        """Returns the client's and the server's socket of a new connection to n1."""
        with socket.create_server(("127.0.0.1", self._client_port)) as listener:
            near = socket.create_connection(("127.0.0.1", self.links.port(CLIENTS, "n1")), TIMEOUT_S)
            near.settimeout(TIMEOUT_S)
            return near, listener.accept()[0]

    def reached(self, awaited):
        """Sends a number on every link.

        Returns the links on which it arrives, and waits longer for ``awaited`` ones.
        """
        number = b"%08d" % next(self._numbers)
        with selectors.DefaultSelector() as selector:
            for pair, near in self.near.items():
                near.sendall(number)
                selector.register(self.far[pair], selectors.EVENT_READ, pair)
            found = set()
            deadline = time.monotonic() + TIMEOUT_S
            quiet_since = None
            while time.monotonic() < deadline:
                for key, _ in selector.select(0.02):
                    self._heard[key.data] += self.far[key.data].recv(65536)
                    if number in self._heard[key.data]:
                        found.add(key.data)
                if awaited <= found:
                    quiet_since = quiet_since or time.monotonic()
                    if time.monotonic() - quiet_since > ABSENT_S:
                        break
        return found

    def check_reached(self, expected):
        """Asserts that data arrives on exactly these (sender, receiver) links."""
        assert self.reached(expected) == expected

    def close(self):
        for each in (*self.near.values(), *self.far.values(), *self._listeners.values()):
            each.close()
        self.links.close()
        self._holder.close()


@pytest.fixture(scope="module")
def _cables():
    connections = Cables()
    yield connections
    connections.close()


@pytest.fixture
def cables(_cables):
    """Connections between five servers through the proxy. All links are healed after the test."""
    yield _cables
    _cables.links.heal_all()
    _cables.check_reached(ALL)


@pytest.fixture
def links(cables):
    """The controls of the proxy's links."""
    return cables.links


def both_ways(*pairs):
    """Returns these links and their reverses."""
    return {*pairs, *((b, a) for a, b in pairs)}


def test_a_cut_is_one_way(cables, links):
    links.cut("n1", "n2")
    assert not links.reaches("n1", "n2")
    assert links.reaches("n2", "n1")
    cables.check_reached(ALL - {("n1", "n2")})
    links.heal("n1", "n2")
    cables.check_reached(ALL)


def test_replies_pass_until_both_directions_are_cut(cables, links):
    """If only one direction is cut, the streams of the other direction still get their acknowledgements."""
    near, far = cables.near["n1", "n2"], cables.far["n1", "n2"]
    links.cut("n2", "n1")
    far.sendall(b"window")
    assert near.recv(64) == b"window"
    links.cut("n1", "n2")
    far.sendall(b"window")
    near.settimeout(ABSENT_S)
    with pytest.raises(TimeoutError):
        near.recv(64)
    links.heal("n2", "n1")
    near.settimeout(TIMEOUT_S)
    assert near.recv(64) == b"window"
    cables.check_reached(ALL - {("n1", "n2")})


TOPOLOGIES = {
    "partition": (
        lambda links: links.partition(["n1", "n2"]),
        both_ways(("n1", "n2"), ("n3", "n4"), ("n3", "n5"), ("n4", "n5")),
    ),
    "three parts": (
        lambda links: links.partition(["n1", "n2"], ["n3"], ["n4", "n5"]),
        both_ways(("n1", "n2"), ("n4", "n5")),
    ),
    "isolate": (lambda links: links.isolate("n3"), {pair for pair in ALL if "n3" not in pair}),
    "mute": (lambda links: links.mute("n3"), {(a, b) for a, b in ALL if a != "n3"}),
    "deafen": (lambda links: links.deafen("n3"), {(a, b) for a, b in ALL if b != "n3"}),
    "sever": (lambda links: links.sever("n1", "n5"), ALL - both_ways(("n1", "n5"))),
    "only": (lambda links: links.only(("n1", "n2")), both_ways(("n1", "n2"))),
    "quorum-loss": (lambda links: links.quorum_loss("n4"), {pair for pair in ALL if "n4" in pair}),
    "constrained": (
        lambda links: links.constrained("n4", "n1"),
        both_ways(("n4", "n2"), ("n4", "n3"), ("n4", "n5")),
    ),
    "chained": (lambda links: links.chained("n2", "n1", "n3"), ALL - both_ways(("n2", "n3"))),
    "chain of five": (lambda links: links.chained(*NAMES), both_ways(*itertools.pairwise(NAMES))),
}


@pytest.mark.parametrize(("what", "kept"), TOPOLOGIES.values(), ids=TOPOLOGIES)
def test_each_topology_keeps_exactly_its_links(cables, what, kept):
    what(cables.links)
    assert cables.links.cuts == ALL - kept
    cables.check_reached(kept)


def test_a_topology_restores_its_links_and_later_cuts_add_up(cables, links):
    """``only``, and the methods that use it, restore the links that they keep. Cuts add up."""
    links.isolate("n4")
    links.quorum_loss("n4")
    cables.check_reached({pair for pair in ALL if "n4" in pair})
    links.cut("n4", "n1")
    cables.check_reached({pair for pair in ALL if "n4" in pair} - {("n4", "n1")})


def has_ended(end):
    """Whether the peer has closed or reset this socket."""
    end.settimeout(TIMEOUT_S)
    try:
        return end.recv(64) == b""
    except ConnectionResetError:
        return True


def test_dropping_closes_connections_and_a_reset_cut_refuses_new_ones(cables, links):
    # Healing with held="drop" closes the connection instead of delivering its data.
    links.sever("n1", "n2")
    cables.near["n1", "n2"].sendall(b"old words")
    links.mend("n1", "n2", held="drop")
    assert has_ended(cables.far["n1", "n2"])
    for pair in (("n1", "n2"), ("n2", "n1")):
        cables.connect(*pair)

    # So does drop.
    links.drop("n1", "n2")
    assert has_ended(cables.near["n1", "n2"])
    cables.connect("n1", "n2")

    # A cut in reset mode refuses new connections.
    links.cut("n1", "n2", mode="reset")
    assert links.cuts == {("n1", "n2")}
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", links.port("n1", "n2")), TIMEOUT_S)
    links.heal("n1", "n2")
    cables.connect("n1", "n2")


def test_delay_throttle_and_flap_end_with_the_heal(cables, links):
    links.delay("n1", "n2", 600_000)
    links.throttle("n2", "n3", 1)
    links.flap(("n3", "n4"), up_ms=1, down_ms=600_000)
    links.flap_server("n5", up_ms=1, down_ms=600_000)
    stopped = {("n1", "n2"), ("n2", "n3"), ("n3", "n4"), *(pair for pair in ALL if "n5" in pair)}
    cables.check_reached(ALL - stopped)
    assert links.stats("n1", "n2").waiting_bytes == 8  # the eight digits that check_reached sent
    assert links.cuts == set()
    links.heal_all()
    cables.check_reached(ALL)
    links.delay_all(20, jitter_ms=5)
    cables.check_reached(ALL)


def test_requests_and_replies_of_clients_are_cut_separately(cables, links):
    """Requests and replies use the same connection, but the reply alone can be lost."""
    near, far = cables.connect_client()
    with near, far:
        links.cut("n1", CLIENTS)
        near.sendall(b"request")
        assert far.recv(64) == b"request"
        far.sendall(b"reply")
        near.settimeout(ABSENT_S)
        with pytest.raises(TimeoutError):
            near.recv(64)
        assert links.stats("n1", CLIENTS).waiting_bytes == 5
        links.heal("n1", CLIENTS)
        near.settimeout(TIMEOUT_S)
        assert near.recv(64) == b"reply"
        links.cut(CLIENTS, "n1")
        near.sendall(b"request")
        far.settimeout(ABSENT_S)
        with pytest.raises(TimeoutError):
            far.recv(64)


def test_invalid_links_and_groups_are_refused(links):
    with pytest.raises(LocalClusterError, match="no link from 'n1' to 'n9'"):
        links.cut("n1", "n9")
    with pytest.raises(LocalClusterError, match="no link from 'n2' to 'clients'"):
        links.cut("n2", CLIENTS)
    with pytest.raises(LocalClusterError, match="one group"):
        links.partition(["n1", "n2"], ["n2"])
    with pytest.raises(LocalClusterError, match="cannot be both"):
        links.constrained("n1", "n1")
    with pytest.raises(LocalClusterError, match="no link from n1 to n1"):
        links.port("n1", "n1")
    assert links.cuts == set()


def test_a_proxy_that_died_is_reported():
    with PortHolder() as holder:
        links = Links(dict(zip(["n1", "n2"], holder.take(2), strict=True)), holder)
        os.kill(links.proxy_pid, signal.SIGKILL)
        with pytest.raises(LocalClusterError, match="has ended"):
            links.cut("n1", "n2")
        links.close()
        links.close()


def test_a_port_in_use_is_reported():
    with PortHolder() as holder, socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        holder.take = lambda count: [port] * count
        with pytest.raises(LocalClusterError, match="refused: OSError"):
            Links({"n1": 1, "n2": 2}, holder)
