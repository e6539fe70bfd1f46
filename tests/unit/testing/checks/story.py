"""Describes the writes and messages of three servers to the oracle."""

from paxos_rsm.paxos.messages import Accept, Envelope
from paxos_rsm.paxos.ready import WriteAccepted, WritePromise
from paxos_rsm.paxos.types import Ballot, Batch, ConfigChange
from paxos_rsm.testing.checks.oracle import DiskModel, Oracle
from tests.unit.paxos.harness import members

A, B, C = 1, 2, 3
NODES = (A, B, C)
GENESIS = ConfigChange(members(3))
X, Y = Batch(b"x"), Batch(b"y")  # two different log entries
FIRST = Ballot(1, A)


def ballot(round_, node=A):
    """Returns the ballot of this round, by default that of A."""
    return Ballot(round_, node)


class Story:
    """Three servers, described by their writes and messages.

    In ballot 1, A has decided the genesis entry if ``formed``.
    """

    def __init__(self, *, formed=True):
        self.oracle = Oracle()
        self.disks = {node: DiskModel(node) for node in NODES}
        if formed:
            self.promise(FIRST)
            self.says(A, Accept(FIRST, 1, GENESIS, 0))
            self.vote(1, FIRST, GENESIS)

    def writes(self, host, *writes):
        """Makes these writes durable."""
        disk = self.disks[host]
        disk.unsynced += writes
        self.oracle.synced(disk)

    def promise(self, to, hosts=NODES):
        """Makes a promise of ballot ``to`` durable on these servers."""
        for host in hosts:
            self.writes(host, WritePromise(to))

    def vote(self, slot, in_, entry, hosts=NODES):
        """Makes a vote for ``entry`` in ballot ``in_`` durable on these servers."""
        for host in hosts:
            self.writes(host, WriteAccepted(slot, in_, entry))

    def says(self, host, *messages, boot=1):
        """Shows the oracle messages that ``host`` sends to the other servers."""
        envelopes = [Envelope(to, each) for each in messages for to in NODES if to != host]
        self.oracle.says(host, boot, self.disks[host], envelopes)

    def chosen(self, slot, entry, in_=FIRST):
        """Lets a proposer decide an entry, with the vote of one other server."""
        self.says(in_.node, Accept(in_, slot, entry, 0))
        self.vote(slot, in_, entry, [in_.node, in_.node % 3 + 1])
