"""A breadth-first search of all states of three members and their network.

The network is a set of messages that only grows, as in Lamport's Paxos.tla. Any of them may arrive at any time, which
covers every loss, duplication and order. Four things keep the search small:

1. The real code runs once for each state of a member and each input. The search itself handles only numbers: a
   member's state is an index, and a set of outputs is a bit mask.
2. A state is skipped if a known one has the same members and at least its messages.
3. A message that changes nothing at its receiver is answered at once.
4. A reply leaves the network once its receiver ignores it.
"""

import pickle
from collections import deque
from functools import cache
from typing import NamedTuple

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos import messages as m
from tests.campaigns.exhaustive.fingerprint import fingerprint
from tests.campaigns.exhaustive.member import IDS, Decided, ExploredMember, Granted, Sent

REPLIES = m.Promise, m.Accepted, m.Nack, m.CatchUpReply, m.HeartbeatReply
READ_NOT_STARTED = -1


class Counterexample(Exception):
    """An execution that breaks a rule. The message lists its inputs."""


class Budget(NamedTuple):
    """What may still happen in an execution."""

    elections: int
    commands: int
    crashes: int
    removals: int
    read_floor: int
    """The highest slot that any member knew to be decided when the read started."""


class Move(NamedTuple):
    """An input of a member, and one result of it."""

    state: int
    outputs: int
    action: str
    arguments: tuple
    has_crashed: bool = False


class Mail(NamedTuple):
    """What the messages for a member do in one of its states."""

    moves: list[Move]
    answers: int
    """The outputs for messages that leave its state unchanged."""
    ignored_replies: int


def bits_of(mask):
    while mask:
        lowest = mask & -mask
        mask ^= lowest
        yield lowest


class Automata:
    """The states and moves of single members, found by running their real code."""

    def __init__(self, scope):
        self._scope = scope
        self._ignored = {"written_watermark"} if not scope.crashes else set()
        if "CatchUp" in scope.lost:
            self._ignored |= {"_requests", "_silent_peer"}
        self._numbers = {}
        self._pickles = []
        self._bits = {}
        self._outputs = []
        self.addressed_to = dict.fromkeys(IDS, 0)
        self.claims = 0
        """The mask of all ``Decided`` and ``Granted``."""
        for method in self.moves, self.mail, self.own_moves:
            setattr(self, method.__name__, cache(method))

    def outputs_in(self, mask):
        return [self._outputs[bit.bit_length() - 1] for bit in bits_of(mask)]

    def start(self, me, disk=None):
        """Returns the state and outputs of a member that has just started."""
        member = ExploredMember(me, disk)
        outputs, _ = member.perform("start", ())
        return self._number_of(member), self._mask_of(outputs)

    def moves(self, state, action, *arguments):
        """Returns the result of an input, followed by those of each crash during it."""
        member = self._member_in(state)
        outputs, crashes = member.perform(action, arguments, may_crash=bool(self._scope.crashes))
        if member.node.reads.poll + len(member.node.reads.arrived) > 1:
            return [
                Move(state, 0, action, arguments)
            ]  # Duplicates of a request would start polls without end.
        found = [Move(self._number_of(member), self._mask_of(outputs), action, arguments)]
        for disk, before in crashes:
            restarted, after = self.start(member.node.me, disk)
            found.append(Move(restarted, self._mask_of(before) | after, action, arguments, has_crashed=True))
        return found

    def mail(self, state, messages):
        moves, answers, ignored_replies = {}, 0, 0
        for bit in bits_of(messages):
            sender, _, message = self._outputs[bit.bit_length() - 1]
            results = self.moves(state, "receive", sender, message)
            if results[0].state != state:
                moves |= {(move.state, move.outputs, move.has_crashed): move for move in results}
            elif isinstance(message, REPLIES) and not results[0].outputs & ~self.claims:
                ignored_replies |= bit
            else:
                answers |= results[0].outputs
        return Mail(list(moves.values()), answers, ignored_replies)

    def own_moves(self, state, may_elect, may_propose, may_remove, may_read):
        """Returns the moves that need no message."""
        member = self._member_in(state)
        node, leading = member.node, member.node.proposer.leading
        # With two elections there are at most two candidates, and by symmetry these are the first two members.
        inputs = [("elect",)] if may_elect and node.me <= self._scope.elections else []
        if (
            leading
            and leading.next_slot <= self._scope.last_slot
            and leading.queued_count == leading.dequeued_count
        ):
            if may_propose:
                inputs.append(("propose",))
            if may_remove and leading.may_change:
                inputs += [("remove", each) for each in IDS]
        if may_read:
            inputs += [("read", each) for each in IDS]
        found = [move for each in inputs for move in self.moves(state, *each)]
        if self._scope.crashes:
            found.append(Move(*self.start(node.me, member.disk), "rest", (), has_crashed=True))
        return found

    def _member_in(self, state):
        return pickle.loads(self._pickles[state])  # noqa: S301 (a deep copy, but faster)

    def _number_of(self, member):
        key = fingerprint((member.node, member.disk if self._scope.crashes else None), self._ignored)
        if key not in self._numbers:
            self._numbers[key] = len(self._pickles)
            self._pickles.append(pickle.dumps(member, pickle.HIGHEST_PROTOCOL))
        return self._numbers[key]

    def _mask_of(self, outputs):
        mask = 0
        for output in filter(self._may_arrive, outputs):
            if output not in self._bits:
                bit = self._bits[output] = 1 << len(self._outputs)
                self._outputs.append(output)
                if type(output) is Sent:
                    self.addressed_to[output.to] |= bit
                else:
                    self.claims |= bit
            mask |= self._bits[output]
        return mask

    def _may_arrive(self, output):
        """Leaves out the messages that only tell a member when to start an election."""
        if type(output) is not Sent:
            return True
        kind = type(output.message)
        if kind is m.Heartbeat:
            return output.message.leading
        return kind is not m.HandOver and kind.__name__ not in self._scope.lost


class Search:
    """Invariants: all members agree on each decided slot, and a read sees what was decided before it started."""

    def __init__(self, scope):
        self._scope = scope
        self._automata = Automata(scope)
        self._judge = cache(self._judge)
        self.states = 0
        self.claims = set()
        """Every ``Decided`` and ``Granted`` of any execution."""

    def run(self):
        """Visits every reachable state. Raises Counterexample."""
        scope = self._scope
        budget = Budget(
            scope.elections,
            scope.commands,
            scope.crashes,
            scope.removals,
            READ_NOT_STARTED if scope.reads else 0,
        )
        members, outputs = zip(*map(self._automata.start, IDS), strict=True)
        networks = {(members, budget): [outputs[0]]}
        queue = deque([(members, budget, outputs[0], None)])
        while queue:
            members, budget, network, path = queue.popleft()
            if network not in networks[members, budget]:
                continue  # A state with more messages has replaced it.
            self.states += 1
            try:
                for at, move, left in self._steps(members, budget, network):
                    following = *members[:at], move.state, *members[at + 1 :]
                    grown = self._settled(following, network | move.outputs)
                    known = networks.setdefault((following, left), [])
                    if not any(grown | each == each for each in known):
                        known[:] = [*(each for each in known if grown | each != grown), grown]
                        queue.append((following, left, grown, (path, at, move)))
            except InvariantViolation as error:
                raise Counterexample(f"{error}, after:\n{described(path)}") from error
        return self

    def _steps(self, members, budget, network):
        """Yields the index of a member, a move of it, and the budget that the move leaves."""
        automata = self._automata
        decided_through = self._judge(network & automata.claims, budget.read_floor)
        may = (
            budget.elections > 0,
            budget.commands > 0,
            budget.removals > 0,
            budget.read_floor == READ_NOT_STARTED,
        )
        for at, state in enumerate(members):
            mail = automata.mail(state, network & automata.addressed_to[IDS[at]])
            for move in (*mail.moves, *automata.own_moves(state, *may)):
                if move.action == "receive" and not move.has_crashed:
                    yield at, move, budget
                elif budget.crashes >= move.has_crashed:
                    yield at, move, spent(budget, move, decided_through)

    def _settled(self, members, network):
        """Returns the network with the answers that change no member, and without the ignored replies."""
        mail, addressed_to = self._automata.mail, self._automata.addressed_to
        while True:
            before, ignored = network, 0
            for me, state in zip(IDS, members, strict=True):
                _, answers, replies = mail(state, network & addressed_to[me])
                network |= answers
                ignored |= replies
            if network == before:
                return network & ~ignored

    def _judge(self, claims, read_floor):
        """Checks the invariants. Returns the highest decided slot."""
        entries = {}
        for claim in self._automata.outputs_in(claims):
            self.claims.add(claim)
            if type(claim) is Decided and entries.setdefault(claim.slot, claim.entry) != claim.entry:
                raise InvariantViolation(
                    f"slot {claim.slot} has {entries[claim.slot]} and {claim.entry} (rule 1)"
                )
            if type(claim) is Granted and claim.index < read_floor:
                raise InvariantViolation(
                    f"a read misses slot {read_floor}, which was decided before it (rule 8)"
                )
        return max(entries)


def spent(budget, move, decided_through):
    return Budget(
        budget.elections - (move.action == "elect"),
        budget.commands - (move.action == "propose"),
        budget.crashes - move.has_crashed,
        budget.removals - (move.action == "remove"),
        decided_through if move.action == "read" else budget.read_floor,
    )


def described(path):
    lines = []
    while path:
        path, at, move = path
        words = [f"  n{IDS[at]}:", move.action, *map(str, move.arguments), *["and crash"] * move.has_crashed]
        lines.append(" ".join(words))
    return "\n".join(reversed(lines))
