"""Checks the argument of read leases (paxos/read_leases.py) at each step, not only when a read is stale:

- While a leader may serve reads on a lease, a phase-2 quorum holds for it.
- A member that holds for a leader promises nothing to another node, also after a restart.

A member *holds* for a leader while it must not help to elect another one.
A hold begins when the member confirms it. It ends when the requested time has passed on the fastest clock.
"""

from collections import defaultdict
from collections.abc import Iterable

from paxos_rsm.paxos import messages as m
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, NodeId
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.protocol_sim.environment import SimEnvironment
from paxos_rsm.testing.protocol_sim.scenario import UNIT_US, Scenario

ROUNDED_US = 2 * UNIT_US
"""Maximum error of a computed time, because units and clocks are whole numbers."""


class ReadLeaseChecks:
    """Knows from the messages which members hold for which leaders."""

    def __init__(self, env: SimEnvironment, scenario: Scenario) -> None:
        self._env = env
        self._fastest_percent = 100 + scenario.drift_percent
        self._asked_us: dict[Ballot, int] = {}
        """By ballot of a leader: the time for which it asks members to hold."""
        self._holds: defaultdict[NodeId, dict[NodeId, tuple[Ballot, int]]] = defaultdict(dict)
        """By member and leader: the leader's ballot, and the time at which the hold may end."""
        self._handed_over: dict[NodeId, Ballot] = {}
        """By leader: the highest ballot in which it has handed over."""
        self._elected: set[Ballot] = set()

    def says(self, host: NodeId, envelopes: Iterable[m.Envelope]) -> None:
        """Tracks the holds in the messages that ``host`` sends, and checks that its promises break none."""
        for envelope in envelopes:
            match envelope.message:
                case m.Heartbeat(ballot=ballot, hold_us=hold_us) if hold_us:
                    self._asked_us[ballot] = hold_us
                case m.HeartbeatReply(ballot=ballot, held=True):
                    self._record_hold(host, ballot)
                case m.HandOver(ballot=ballot):
                    self._handed_over[host] = ballot
                    for holds in self._holds.values():
                        holds.pop(host, None)
                case m.Accept(ballot=ballot):
                    self._elected.add(ballot)
                case m.Prepare(ballot=ballot) | m.Promise(ballot=ballot) if ballot not in self._elected:
                    self._check_promise(host, ballot)

    def _record_hold(self, host: NodeId, ballot: Ballot) -> None:
        """Records that ``host`` has confirmed a hold for the leader of ``ballot``, with its earliest end."""
        leader = ballot.node
        if ballot <= self._handed_over.get(leader, NO_BALLOT):
            return
        until = self._env.now + self._asked_us[ballot] * 100 // (self._fastest_percent * UNIT_US)
        before, before_until = self._holds[host].get(leader, (NO_BALLOT, 0))
        self._holds[host][leader] = max(ballot, before), max(until, before_until)

    def _check_promise(self, host: NodeId, ballot: Ballot) -> None:
        """Raises Broken if ``host`` promises this ballot while it still holds for an earlier leader."""
        for leader, (held, until) in self._holds[host].items():
            if leader != ballot.node and held < ballot and self._env.now < until:
                raise Broken("8", f"{host:x} promises {ballot}, but holds for the leader of {held}")

    def check(self, node: Node, clock_us: int, *, is_corrupted: bool) -> None:
        """Checks the holds that a server has confirmed, and the lease that it has if it leads."""
        now = self._env.now
        # In forbid_promise_to, node 0 stands for a candidate that has no hold.
        must_hold = any(now < until for _, until in self._holds[node.me].values())
        if must_hold and not node.acceptor.lease_promises.forbid_promise_to(0) and not is_corrupted:
            raise Broken("8", f"{node.me:x} has confirmed a read lease, and does not hold any more")
        configuration = node.configuration
        if configuration is None or not node.proposer.leading:
            return
        others = configuration.nodes - {node.me}
        ends = sorted((self._holds[other].get(node.me, (NO_BALLOT, 0))[1] for other in others), reverse=True)
        needed = configuration.quorum.phase2 - 1  # the leader itself completes the quorum
        if not needed:
            return
        held_us = max(0, ends[needed - 1] - now) * UNIT_US
        if node.reads.lease.is_valid_at(clock_us + held_us + ROUNDED_US):
            raise Broken("8", f"{node.me:x} has a read lease that lasts longer than a quorum holds for it")
