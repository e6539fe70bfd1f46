"""The links between the servers of a LocalCluster, which can be cut in one direction, delayed and throttled.

::

    cluster = LocalCluster(5, proxied=True)
    cluster.links.cut("n1", "n2")              # n2 receives nothing from n1; n1 still receives from n2
    cluster.links.partition(["n1", "n2"])      # cuts these two from all others, both ways
    cluster.links.quorum_loss("n1")            # every server reaches only n1
    cluster.links.heal_all()

Each server dials each peer through a separate port (``--peer-dial-urls``), from which
:mod:`paxos_rsm.testing.local.proxy` forwards the data. The *link* from a to b is the connection that a has dialed, and
a sends its messages only on that. A cut holds everything that a sends on it. On the connection that b has dialed, a's
replies still pass: gRPC's windows and pings, which keep that stream alive. If both ways are cut, nothing passes.

Bytes that the kernel had taken before the cut may still arrive, like packets that are already on the network.

With ``proxied_clients``, clients also use links, under the name ``clients``: ``cut("clients", "n1")`` loses requests,
``cut("n1", "clients")`` loses replies.

Calls are thread-safe. They take effect on all their links at once, and return when they are in force.
"""

import contextlib
import json
import subprocess
import threading
from collections.abc import Collection, Iterable, Mapping
from itertools import combinations, permutations
from typing import Any, Literal, NamedTuple

from paxos_rsm.testing.local import proxy
from paxos_rsm.testing.local.errors import LocalClusterError
from paxos_rsm.testing.local.ports import PortHolder
from paxos_rsm.util.interpreter import module_command, python, runs_modules_itself

CLIENTS = "clients"
"""The name that stands for all clients at one end of a link."""

END_TIMEOUT_S = 5.0

Pair = tuple[str, str]
Held = Literal["resume", "drop"]
Mode = Literal["hold", "reset"]


class LinkStats(NamedTuple):
    passed_bytes: int
    waiting_bytes: int
    """Bytes that the proxy holds or delays at present."""
    connections: int
    accepted: int


class _Proxy:
    def __init__(self, ports: Mapping[str, tuple[int, int]], seed: int | None) -> None:
        self._lock = threading.Lock()
        # Run by its path, without its folder on sys.path: it needs nothing of the package.
        self.process = subprocess.Popen(
            module_command(proxy.__name__) if runs_modules_itself() else [python(), "-P", proxy.__file__],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,  # Ctrl-C must reach only the program that runs the cluster
        )
        try:
            self.ask({"ports": ports, "seed": seed})
        except BaseException:
            self.close()
            raise

    def ask(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Sends a request and returns the answer. Raises LocalClusterError if the proxy refuses it or has ended."""
        stdin, stdout = self.process.stdin, self.process.stdout
        with self._lock:
            line = b""
            if stdin is not None and stdout is not None and not stdin.closed:
                with contextlib.suppress(OSError):  # reported below
                    stdin.write(json.dumps(request).encode() + b"\n")
                    stdin.flush()
                    line = stdout.readline()
            if not line:
                raise LocalClusterError("the proxy between the servers has ended: its links are broken")
        reply = json.loads(line)
        if "error" in reply:
            raise LocalClusterError(f"the proxy between the servers refused: {reply['error']}")
        answer: dict[str, Any] = reply["answer"]
        return answer

    def close(self) -> None:
        with self._lock:
            for pipe in (self.process.stdin, self.process.stdout):
                if pipe is not None:
                    with contextlib.suppress(OSError):  # a last request may be unread
                        pipe.close()
            try:
                self.process.wait(END_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()


class Links:
    """The network links of a :class:`LocalCluster`, each of which can be cut, delayed or throttled in one direction.

    ::

        with LocalCluster(3, proxied=True) as cluster:
            cluster.links.isolate(cluster.wait_for_leader())
            cluster.wait_for_leader()  # one of the other two
            cluster.links.heal_all()

    The ends of a link are server names, or CLIENTS with ``proxied_clients``. A change is in force when its method
    returns. Changing a link that does not exist raises LocalClusterError. See :meth:`cut` for the argument ``mode``,
    and :meth:`heal` for ``held``.
    """

    def __init__(
        self,
        peer_ports: Mapping[str, int],
        holder: PortHolder,
        *,
        client_ports: Mapping[str, int] | None = None,
        seed: int | None = None,
    ) -> None:
        """``peer_ports`` and ``client_ports`` give the port of each server. ``seed`` makes the jitter reproducible."""
        self.names = list(peer_ports)
        targets = {(a, b): peer_ports[b] for a, b in permutations(self.names, 2)}
        targets |= {(CLIENTS, name): port for name, port in (client_ports or {}).items()}
        self._pairs = [*targets, *((b, a) for a, b in targets if a == CLIENTS)]
        self._ports = dict(zip(targets, holder.take(len(targets)), strict=True))
        self._cuts: set[Pair] = set()
        self._refused: set[Pair] = set()
        self._held: set[tuple[str, int]] = set()
        self._lock = threading.RLock()
        named = {_link_name(pair): (self._ports[pair], targets[pair]) for pair in targets}
        self._proxy = _Proxy(named, seed)

    def port(self, a: str, b: str) -> int:
        """Returns the port on which ``a`` (a server or CLIENTS) dials ``b``. Raises LocalClusterError if none."""
        if (a, b) not in self._ports:
            raise LocalClusterError(f"there is no link from {a} to {b}")
        return self._ports[a, b]

    @property
    def cuts(self) -> set[Pair]:
        """The ordered pairs (a, b) where b receives nothing from a. Does not include flapping links."""
        return self._cuts | self._refused

    def reaches(self, a: str, b: str) -> bool:
        """Whether b receives what a sends."""
        return (a, b) not in self.cuts

    def stats(self, a: str, b: str) -> LinkStats:
        """Returns the statistics of the data from ``a`` to ``b``, on the connections that a has dialed."""
        name, way = self._way(a, b)
        counts = self._proxy.ask({"stats": True})[name]
        passed_bytes, waiting_bytes = counts["passed_bytes"][way], counts["waiting_bytes"][way]
        return LinkStats(passed_bytes, waiting_bytes, counts["connections"], counts["accepted"])

    @property
    def proxy_pid(self) -> int:
        """ID of the process that forwards the traffic of all links."""
        return self._proxy.process.pid

    def close(self) -> None:
        """Stops the proxy and closes all its connections. Safe to call more than once."""
        self._proxy.close()

    def cut(self, a: str, b: str, *, mode: Mode = "hold") -> None:
        """Cuts the link from ``a`` to ``b``. The other direction still works.

        ``hold`` works like an unplugged cable: neither side is notified. ``reset`` closes the connections and refuses
        new ones, as if b's host were up and its server down. For a client's link it cuts both directions.
        """
        self._cut([(a, b)], mode)

    def sever(self, a: str, b: str, *, mode: Mode = "hold") -> None:
        """Cuts both directions between ``a`` and ``b``."""
        self._cut([(a, b), (b, a)], mode)

    def heal(self, a: str, b: str, *, held: Held = "resume") -> None:
        """Clears any cut, delay, throttle or flapping on the link from ``a`` to ``b``, in that direction only.

        ``resume`` delivers the data that was held. ``drop`` closes the connections, so that it is lost.
        """
        self._heal([(a, b)], held)

    def mend(self, a: str, b: str, *, held: Held = "resume") -> None:
        """Heals both directions between ``a`` and ``b``."""
        self._heal([(a, b), (b, a)], held)

    def heal_all(self, *, held: Held = "resume") -> None:
        """Restores every link, including those of clients."""
        self._heal(self._pairs, held)

    def drop(self, a: str, b: str) -> None:
        """Closes the connections that ``a`` has dialed to ``b``. New connections still succeed."""
        name, _ = self._way(a, b)
        self._proxy.ask({"changes": [{"do": "drop", "links": [name]}]})

    def delay(self, a: str, b: str, delay_ms: float, *, jitter_ms: float = 0) -> None:
        """Delays data from ``a`` to ``b``, plus up to ``jitter_ms`` at random. Keeps the order. 0 ends the delay."""
        self._set([(a, b)], delay_ms=delay_ms, jitter_ms=jitter_ms)

    def delay_all(self, delay_ms: float, *, jitter_ms: float = 0) -> None:
        """Applies :meth:`delay` to every link between servers, so a round trip takes twice ``delay_ms`` longer."""
        self._set(self._peer_pairs, delay_ms=delay_ms, jitter_ms=jitter_ms)

    def throttle(self, a: str, b: str, bytes_per_s: float) -> None:
        """Limits the data rate from ``a`` to ``b``. 0 removes the limit."""
        self._set([(a, b)], bytes_per_s=bytes_per_s)

    def flap(self, *pairs: Pair, up_ms: float, down_ms: float, drop: bool = False) -> None:
        """Takes these links down for ``down_ms`` and up for ``up_ms``, repeatedly and in unison, until healed.

        Starts with the links down. With ``drop``, their connections are closed each time the links go down.
        """
        ways = [self._way(a, b) for a, b in pairs]
        change = {"do": "flap", "ways": ways, "up_ms": up_ms, "down_ms": down_ms, "drop": drop}
        self._proxy.ask({"changes": [change]})

    def flap_server(self, name: str, *, up_ms: float, down_ms: float, drop: bool = False) -> None:
        """Flaps every link between ``name`` and its peers, both ways."""
        pairs = [pair for pair in self._peer_pairs if name in pair]
        self.flap(*pairs, up_ms=up_ms, down_ms=down_ms, drop=drop)

    def partition(self, *groups: Collection[str], mode: Mode = "hold") -> None:
        """Cuts the links between servers of different groups. The servers that are in no group form one more group."""
        named = [name for group in groups for name in group]
        if len(set(named)) != len(named):
            raise LocalClusterError(f"a partition must have each server in only one group: {groups}")
        rest = [name for name in self.names if name not in named]
        sides = [*groups, rest]
        pairs = [(a, b) for side, other in permutations(sides, 2) for a in side for b in other]
        self._cut(pairs, mode)

    def isolate(self, name: str, *, mode: Mode = "hold") -> None:
        """Cuts a server from every peer, both ways. Clients still reach it."""
        self.partition([name], mode=mode)

    def mute(self, name: str) -> None:
        """Cuts the links from this server to its peers. It still receives from them."""
        self._cut([(name, other) for other in self.names if other != name], "hold")

    def deafen(self, name: str) -> None:
        """Cuts the links from the peers to this server. They still receive from it."""
        self._cut([(other, name) for other in self.names if other != name], "hold")

    def only(self, *pairs: Pair, held: Held = "resume") -> None:
        """Restores the links between these pairs of servers, both ways, and cuts all others."""
        for a, b in pairs:
            self._way(a, b)
        kept = {*pairs, *((b, a) for a, b in pairs)}
        with self._lock:
            self._cut([pair for pair in self._peer_pairs if pair not in kept], "hold")
            self._heal(kept, held)

    # ---- partial connectivity (Ng, Haridi, Carbone: Omni-Paxos, EuroSys 2023, section 2) ------------------

    def quorum_loss(self, hub: str) -> None:
        """Leaves every server connected only to ``hub``. A leader other than the hub loses its quorum."""
        self.only(*((hub, other) for other in self.names if other != hub))

    def constrained(self, hub: str, leader: str) -> None:
        """Isolates ``leader``, and connects the other servers only to ``hub``, so that only the hub has a quorum.

        In the OmniPaxos paper, the hub's log is also behind. To reproduce that, first ``isolate`` the hub and write to
        the others.
        """
        if hub == leader:
            raise LocalClusterError(f"{hub} cannot be both the isolated leader and the hub")
        self.only(*((hub, other) for other in self.names if other not in (hub, leader)))

    def chained(self, *names: str) -> None:
        """Connects these servers in a chain, each only to its neighbours. OmniPaxos: ``chained(b, a, c)``."""
        apart = [(a, b) for (i, a), (j, b) in combinations(enumerate(names), 2) if j - i > 1]
        self._cut([*apart, *((b, a) for a, b in apart)], "hold")

    @property
    def _peer_pairs(self) -> list[Pair]:
        return [pair for pair in self._pairs if CLIENTS not in pair]

    def _way(self, a: str, b: str) -> tuple[str, int]:
        """Returns the link that carries data from a to b, and its way on that link."""
        if (a, b) in self._ports:
            return _link_name((a, b)), proxy.FORWARD
        if b == CLIENTS and (b, a) in self._ports:
            return _link_name((b, a)), proxy.REVERSE
        known = ", ".join(self.names)
        raise LocalClusterError(f"there is no link from {a!r} to {b!r}: the servers are {known}")

    def _set(self, pairs: Iterable[Pair], **what: float) -> None:
        ways = [self._way(a, b) for a, b in pairs]
        self._proxy.ask({"changes": [{"do": "set", "ways": ways, **what}]})

    def _cut(self, pairs: Iterable[Pair], mode: Mode) -> None:
        pairs = list(pairs)
        links = [self._way(a, b)[0] for a, b in pairs]
        with self._lock:
            if mode == "reset":
                self._refused.update(pairs)
                self._apply([{"do": "refuse", "links": links}])
            else:
                self._cuts.update(pairs)
                self._apply([])

    def _heal(self, pairs: Iterable[Pair], held: Held) -> None:
        """Clears all faults on these links in one request. With ``held="drop"``, data that a cut has held is lost."""
        pairs = list(pairs)
        ways = [self._way(a, b) for a, b in pairs]
        with self._lock:
            freed = [self._way(a, b)[0] for a, b in pairs if (a, b) in self._cuts]
            self._cuts.difference_update(pairs)
            self._refused.difference_update(pairs)
            changes: list[dict[str, Any]] = [
                {"do": "steady", "ways": ways},
                {"do": "set", "ways": ways, "delay_ms": 0, "jitter_ms": 0, "bytes_per_s": 0},
                {"do": "accept", "links": [name for name, _ in ways]},
            ]
            if held == "drop":
                changes.insert(0, {"do": "drop", "links": freed})
            self._apply(changes)

    def _apply(self, changes: list[dict[str, Any]]) -> None:
        """Sends ``changes``, and holds or frees the ways whose cuts have changed."""
        cuts = self._cuts
        held = {self._way(a, b) for a, b in cuts}
        # If both directions are cut, also hold the replies, which are only gRPC's own frames.
        both = {pair for pair in cuts if (pair[1], pair[0]) in cuts and CLIENTS not in pair}
        held |= {(_link_name(pair), proxy.REVERSE) for pair in both}
        to_hold, to_free = sorted(held - self._held), sorted(self._held - held)
        self._held = held
        if to_hold:
            changes.append({"do": "set", "ways": to_hold, "held": True})
        if to_free:
            changes.append({"do": "set", "ways": to_free, "held": False})
        if changes:
            self._proxy.ask({"changes": changes})


def _link_name(pair: Pair) -> str:
    return f"{pair[0]}>{pair[1]}"
