"""One member of the explored cluster: a real node, its disk, and a driver that follows ``Ready``.

The clock stands still. Instead of timeouts, the search lets elections start at any time.
"""

import copy
from typing import NamedTuple

from paxos_rsm.paxos import messages as m
from paxos_rsm.paxos.configuration_changes import RemoveMember
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.ready import WriteDecided, WriteDecidedThrough
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.paxos.types import ConfigChange
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.util.structs import record

IDS = 1, 2, 3
GENESIS = Configuration(7, tuple(Member(i, i, f"n{i}", f"url{i}") for i in IDS), QuorumSizes.majority(3))
SETTINGS = Settings(pipeline_bytes=1)
"""Each proposal gets a slot at once, also while others are in flight."""
REQUEST_ID = 1


class Sent(NamedTuple):
    """An output of one member, and an input of another."""

    sender: int
    to: int
    message: m.Message


@record
class Decided:
    """An output: the member knows that the slot is decided."""

    slot: int
    entry: object


@record
class Granted:
    """An output: the member may serve the read at this slot."""

    index: int


class NoRandom:
    def randint(self, low, high):
        return low

    def getrandbits(self, bits):
        return 1


class ExploredMember:
    """A deterministic automaton. It syncs the writes of an input before it takes the next input."""

    def __init__(self, me, disk=None):
        if disk is None:
            disk = Recovered()
            disk.apply(WriteDecided(1, ConfigChange(GENESIS)))
            disk.apply(WriteDecidedThrough(1))
        self.disk = disk
        self.node = Node(
            me,
            SETTINGS,
            NoRandom(),
            promised=disk.promised,
            votes=disk.slots,
            decided_through=disk.decided_through,
        )
        for other in set(IDS) - {me}:
            self.node.election.heard(other)
        self.node.election.beat_at = 0  # a follower's heartbeat is never due

    def perform(self, action, arguments, *, may_crash=False):
        """Calls a method below, and drives the node until it rests.

        Returns its outputs, and a list of what a crash on the way can leave: the disk, and the outputs until then.
        """
        getattr(self, action)(*arguments)
        node, outputs, crashes = self.node, [], []
        while ready := node.ready():
            node.check()
            self._send(ready.messages, outputs)
            outputs += [Granted(read.index) for read in ready.reads if read.index]
            outputs += self._decided()
            for write in ready.writes:
                if may_crash:
                    crashes.append((copy.deepcopy(self.disk), list(outputs)))
                self.disk.apply(write)
            if may_crash and ready.writes:
                crashes.append(
                    (copy.deepcopy(self.disk), outputs + self._for_others(ready.messages_after_writes))
                )
            self._send(ready.messages_after_writes, outputs)
        node.check()
        return outputs + self._decided(), crashes

    def _send(self, envelopes, outputs):
        outputs += self._for_others(envelopes)
        for envelope in envelopes:
            if envelope.to == self.node.me:
                self.node.step(envelope.to, envelope.message)

    def _for_others(self, envelopes):
        return [Sent(self.node.me, each.to, each.message) for each in envelopes if each.to != self.node.me]

    def _decided(self):
        return [Decided(slot, state.entry) for slot, state in self.node.log.slots.items() if state.decided]

    # ---- inputs ----------------------------------------------------------------------------------------------

    def start(self):
        """Lets a new node take its first turn."""

    def receive(self, sender, message):
        self.node.step(sender, message)

    def elect(self):
        if self.node.may_lead:
            self.node.start_election()

    def propose(self):
        """Proposes a command that no other ballot or slot has."""
        self.node.propose([f"{self.node.proposer.ballot}/{self.node.proposer.leading.next_slot}".encode()])

    def remove(self, member_id):
        self.node.reconfiguration.ask(REQUEST_ID, RemoveMember(member_id))

    def read(self, leader):
        """Starts a read, as if the failure detector had named ``leader``."""
        node = self.node
        if leader != node.me:
            node.reads.ask(leader, node.me, REQUEST_ID, 1, node.acceptor.promised)
        elif node.proposer.leading:
            node.read(REQUEST_ID)
