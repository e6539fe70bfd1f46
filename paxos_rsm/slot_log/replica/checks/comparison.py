"""Compares the states of the servers, to find one that has diverged.

State machines are deterministic, but a bug or a flipped bit in memory can make states differ. All servers keep digests
of the changes to their state at the same slots (``SessionMachine.digests``; each includes the one before), and exchange
them about once a second. They trust each other: the fault model has no malicious members.

A server whose digest differs from that of a majority of the voters replaces its state by that of a member of the
majority. Its promises and votes do not depend on the state and stay. Without a majority, the right state of a store is
unknown, and the server only logs that. For a service or a raw state machine, ``repair.py`` acts on the result.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from paxos_rsm.paxos.messages import Envelope, StateDigest
from paxos_rsm.paxos.types import NodeId, Slot

PAIRS_MAX = 32
"""Maximum digests in one message: enough for those of a second, and to find the first slot that differs."""
KEPT_MAX = 256
"""Maximum digests kept for each peer. A server keeps the same number for itself."""
UNDECIDED_COMPARISONS = 5
"""Consecutive comparisons without a majority before the server logs that. The next digest may bring a majority."""


class StateVerdict(Enum):
    MINORITY = "minority"
    """A majority has another state than this server."""
    MAJORITY = "majority"
    """This server agrees with a majority, and another server does not."""
    UNDECIDED = "undecided"
    """States differ, and no majority agrees."""
    EQUAL = "equal"


class Difference(NamedTuple):
    """Which servers differ from this one, and since which slot."""

    verdict: StateVerdict
    others: tuple[NodeId, ...]
    """Servers that differ from this one, ascending; empty if all are equal."""
    first: Slot
    """First slot with different digests."""
    agreed: Slot
    """Last slot before ``first`` with equal digests; 0 if none is known."""


EQUAL = Difference(StateVerdict.EQUAL, (), 0, 0)


class Comparison:
    """Detects a diverged state by comparing this server's state digests with those of its peers.

    The replica periodically calls :meth:`observe`, :meth:`messages` and :meth:`judge`. Invariants:

    - Only digests of the same slot are compared, so a server that merely lags never counts as diverged.
    - This server is in the ``MINORITY`` only if a majority of the voters agree on a different digest.
    """

    def __init__(self, me: NodeId, *, is_raw: bool = False) -> None:
        """``is_raw``: a difference without a majority is repaired too, so it must be reported early and always."""
        self._me = me
        self._is_raw = is_raw
        self._own: dict[Slot, bytes] = {}
        self._theirs: dict[NodeId, dict[Slot, bytes]] = {}
        self._sent_through: Slot = 0
        """Newest slot whose digest was sent to the others."""
        self._newly_connected: set[NodeId] = set()
        """Peers that may have missed earlier messages."""
        self._undecided = 0
        self.standing = EQUAL
        """The last reported result."""

    @property
    def divergent(self) -> frozenset[NodeId]:
        """Incarnations whose state differs from a majority's; without a majority, all that differ."""
        result = self.standing
        match result.verdict:
            case StateVerdict.MINORITY:
                return frozenset({self._me})
            case StateVerdict.UNDECIDED:
                return frozenset({self._me, *result.others})
            case _:
                return frozenset(result.others)

    def observe(self, digests: Sequence[tuple[Slot, bytes]]) -> None:
        """Stores this server's digests, which are listed oldest first."""
        if not digests:
            self._own = {}
        elif self._own.get(digests[-1][0]) != digests[-1][1] or len(self._own) != len(digests):
            self._own = dict(digests)

    def heard(self, sender: NodeId, message: StateDigest) -> None:
        """Stores the digests that a peer has sent, and keeps the newest ``KEPT_MAX`` of that peer."""
        known = self._theirs.setdefault(sender, {})
        for slot, digest in message.pairs:
            # A member that has replaced its state sends a slot again. The new digest counts, and is the newest here.
            known.pop(slot, None)
            known[slot] = digest
        while len(known) > KEPT_MAX:
            del known[next(iter(known))]

    def peer_up(self, node: NodeId) -> None:
        """Notes a new connection: earlier messages to the peer may be lost."""
        self._newly_connected.add(node)

    def rebuilt(self) -> None:
        """Forgets this server's digests and the last result, after a peer's state has replaced its own."""
        self._own = {}
        self._sent_through = 0
        self._undecided = 0
        self.standing = EQUAL

    def messages(self, others: Collection[NodeId]) -> list[Envelope]:
        """Returns the new digests for all other members, and older ones too for those that have just connected."""
        newest = list(self._own.items())[-PAIRS_MAX:]
        new = tuple(pair for pair in newest if pair[0] > self._sent_through)
        envelopes: list[Envelope] = []
        if newest:
            all_digests, new_digests = StateDigest(tuple(newest)), StateDigest(new)
            for node in sorted(others):
                if node in self._newly_connected:
                    envelopes.append(Envelope(node, all_digests))
                elif new:
                    envelopes.append(Envelope(node, new_digests))
            self._newly_connected.difference_update(others)
            self._sent_through = newest[-1][0]
        return envelopes

    def judge(self, voters: Collection[NodeId]) -> Difference | None:
        """Compares the digests of the voters. Returns the result if it has changed."""
        self._theirs = {node: theirs for node, theirs in self._theirs.items() if node in voters}
        result = self._find(voters)
        if result.verdict is StateVerdict.UNDECIDED:
            self._undecided += 1
            differs_from_all = self._is_raw and {self._me, *result.others}.issuperset(voters)
            if self._undecided < UNDECIDED_COMPARISONS and not differs_from_all:
                return None
        else:
            self._undecided = 0
        if (result.verdict, result.others) == (self.standing.verdict, self.standing.others):
            return None
        self.standing = result
        return result

    def _find(self, voters: Collection[NodeId]) -> Difference:
        """Compares the digests from the newest slot backwards, up to the first slot in which a majority agrees.

        That slot decides the verdict. A difference in a newer slot can only turn EQUAL into UNDECIDED, or for a raw
        machine also MAJORITY. Otherwise a dissenter that has stopped would hide all later differences.
        """
        doubtful: set[NodeId] = set()
        for slot in reversed(self._own):
            mine = self._own[slot]
            theirs = {node: known[slot] for node, known in self._theirs.items() if slot in known}
            if not theirs:
                continue
            votes = Counter(theirs.values())
            if self._me in voters:  # a learner's own digest does not count
                votes[mine] += 1
            digest, count = votes.most_common(1)[0]
            if 2 * count > len(voters):
                if digest != mine:
                    return self._difference(StateVerdict.MINORITY, [n for n in theirs if theirs[n] == digest])
                dissenters = [node for node in theirs if theirs[node] != mine]
                # Digests of newer slots count more: the member may have replaced its state since.
                dissenters = [node for node in dissenters if not self._agrees_since(node, slot)]
                doubtful.difference_update(dissenters)
                if dissenters and not (self._is_raw and doubtful):
                    return self._difference(StateVerdict.MAJORITY, dissenters)
                break
            doubtful.update(n for n in theirs if theirs[n] != mine and not self._agrees_since(n, slot))
        return self._difference(StateVerdict.UNDECIDED, doubtful) if doubtful else EQUAL

    def _agrees_since(self, node: NodeId, slot: Slot) -> bool:
        """Whether ``node`` agrees with this server again after ``slot``, judging by their newest common slot."""
        known = self._theirs[node]
        newest = max(shared for shared in known if shared in self._own)
        return newest > slot and known[newest] == self._own[newest]

    def _difference(self, verdict: StateVerdict, others: Iterable[NodeId]) -> Difference:
        """Builds the result for ``verdict``: finds the slot at which this server last diverged from ``others``."""
        nodes = sorted(others)
        theirs = [self._theirs[node] for node in nodes]
        differing, agreeing = [], [0]
        for slot, mine in self._own.items():
            digests = [known[slot] for known in theirs if slot in known]
            if any(digest != mine for digest in digests):
                differing.append(slot)
            elif digests:
                agreeing.append(slot)
        agreed = max(slot for slot in agreeing if slot < differing[-1])
        first = min(slot for slot in differing if slot > agreed)
        return Difference(verdict, tuple(nodes), first, agreed)


def difference_among(
    me: NodeId, hashes: Mapping[NodeId, bytes], voters: Collection[NodeId], slot: Slot
) -> Difference:
    """Compares the hashes that the members have made of their states in one slot. They include that of ``me``."""
    others = tuple(sorted(node for node in hashes if hashes[node] != hashes[me]))
    if not others:
        return EQUAL
    votes = Counter(hashes[node] for node in hashes if node in voters)
    for winner, count in votes.items():
        if 2 * count <= len(voters):
            continue
        if winner == hashes[me]:
            return Difference(StateVerdict.MAJORITY, others, slot, 0)
        majority = tuple(node for node in others if node in voters and hashes[node] == winner)
        return Difference(StateVerdict.MINORITY, majority, slot, 0)
    return Difference(StateVerdict.UNDECIDED, others, slot, 0)


def describe_difference(difference: Difference, names: Mapping[NodeId, str], *, is_raw: bool = False) -> str:
    """Returns the log message that explains the result of a comparison to an operator."""
    others = " and ".join(sorted(names.get(node, f"{node:x}") for node in difference.others))
    before = (
        f"the last equal one that of slot {difference.agreed}"
        if difference.agreed
        else "no earlier one was compared"
    )
    where = f"the first different digest is that of slot {difference.first}, {before}"
    match difference.verdict:
        case StateVerdict.MINORITY:
            return (
                f"the state of this server differs from that of a majority, {others}: {where}. This server serves no "
                "clients until it has copied the state of one of them. Its own snapshots are set aside"
            )
        case StateVerdict.MAJORITY:
            return (
                f"the state of {others} differs from that of this server and a majority: {where}. It is replaced "
                "automatically by a correct one"
            )
        case StateVerdict.UNDECIDED if is_raw:
            return (
                f"the states of this server and {others} differ, and no majority agrees: {where}. The followers copy "
                "the state of the leader. Run `paxos-rsm doctor`, and see docs/operate/runbook.md#states-differ"
            )
        case StateVerdict.UNDECIDED:
            return (
                f"the states of this server and {others} differ, and no majority shows which is right: {where}. "
                "Run `paxos-rsm doctor`, and see docs/operate/runbook.md#states-differ"
            )
        case StateVerdict.EQUAL:
            return "all compared servers have equal states again"
