"""Gets the effects of a deposed leader chosen after those of its successor. Random faults seldom do that.

1. A leader is cut off while it executes or proposes a round. Only its own disk gets the rest of the round.
2. A successor is elected and proposes its own first effects. Its later proposals are lost.
3. Once those effects are chosen, the successor is cut off and the first leader is elected again. It recovers its own
   effects, which were computed from another state.
"""

from collections.abc import Callable
from functools import partial

from paxos_rsm.machines.frames import Frame
from paxos_rsm.paxos.messages import Accept, Message
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Batch, Entry, Slot, split_frames
from paxos_rsm.slot_log.codec.frames import decode_frame, expire_frame
from paxos_rsm.testing.checks.oracle import Oracle
from paxos_rsm.testing.protocol_sim.losses import FaultInjector
from paxos_rsm.testing.protocol_sim.nemesis import SimNemesis
from paxos_rsm.testing.protocol_sim.network import MessageNetwork
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS, TICK_UNITS
from paxos_rsm.testing.protocol_sim.server import SimServer

PROPOSING, EXECUTING = 0.05, 0.3
"""Probabilities that the fault begins between two proposals of a round, and during the next round."""
CLOCK_STEPS_MS = (0, 20_000, 20_000)
"""Steps of the leader's clock before that round. Without one, the time alone makes its effects stale."""
STEP_TICKS_MAX = 3 * ELECTION_TICKS
"""Ticks after which a step is given up."""


class LateRecovery(FaultInjector):
    """Injects this fault, one at a time, by watching the messages."""

    def __init__(self, network: MessageNetwork, oracle: Oracle, nemesis: SimNemesis) -> None:
        super().__init__(network, oracle, "late recovery")
        self._nemesis = nemesis
        self._target: SimServer | None = None
        """The leader to depose in its next round."""
        self._deposed: SimServer | None = None
        self._successor: SimServer | None = None
        self._successors_slot: Slot = 0
        """The slot of the successor's first effects. 0: it has proposed none yet."""
        self._is_active = False

    def begin(self) -> None:
        """Begins to watch the messages and the executors, if the scenario has objects and faults."""
        if self._scenario.objects and any(self._scenario.rates.values()):
            self._network.loses = self._should_lose
            for server in self._servers.values():
                server.on_round = partial(self._on_round, server)

    def _on_round(self, leader: SimServer, job_count: int) -> int:
        """Called when a leader begins a round. May depose it. Returns the round's minimum duration in units."""
        is_target, self._target = self._target is leader, None
        if is_target and job_count > 1 and self._depose(leader):
            # Frames without effect move the round to later slots than the first ones of the successor.
            count = self._random.randint(4, 7)
            for delay in range(1, count + 1):
                leader.later(delay, partial(leader.feed, leader.replica.node.propose, [expire_frame(1, 0)]))
            return count + 1
        if self._may_begin and (is_target or self._random.random() < EXECUTING):
            self._target = leader
            leader.clock.ahead_ms += self._random.choice(CLOCK_STEPS_MS)
        return 0

    @property
    def _may_begin(self) -> bool:
        return not (self._is_active or self._nemesis.healed or self._nemesis.is_delayed)

    def _should_lose(self, sender: SimServer, message: Message) -> bool:
        """Whether the network loses this message. An Accept in the middle of a round may also start the fault."""
        if self._nemesis.healed:
            return False
        if type(message) is Accept:
            if sender is self._successor:
                if not self._successors_slot and _has_effects(message.entry):
                    self._successors_slot = message.slot
                # Lose the successor's Accepts after its first slot with effects.
                return 0 < self._successors_slot < message.slot
            leading = sender.replica.node.proposer.leading
            is_followed = leading is not None and leading.next_slot > message.slot + 1
            if is_followed and _has_effects(message.entry) and self._random.random() < PROPOSING:
                self._depose(sender)
        return sender is self._deposed

    def _depose(self, leader: SimServer) -> bool:
        """Steps 1 and 2: cuts the leader off and has a successor elected. Returns whether that was possible."""
        others = [each for each in self._servers.values() if each.up and each is not leader]
        if can_begin := self._may_begin and len(others) > 1:
            successor = self._successor = self._random.choice(others)
            self._is_active, self._deposed, self._successors_slot = True, leader, 0
            self._network.cuts.clear()
            self._network.separate([leader.number], list(self._servers))
            self._env.log(f"n{leader.number} is cut off in the middle of a round")
            self._elect(successor, self._has_succeeded, partial(self._bring_back, leader, successor))
        return can_begin

    def _has_succeeded(self) -> bool:
        return 0 < self._successors_slot <= self._oracle.chosen_through

    def _bring_back(self, leader: SimServer, successor: SimServer) -> None:
        """Step 3: cuts the successor off, and has the first leader elected again."""
        self._deposed = None
        self._network.cuts.clear()
        self._network.separate([successor.number], list(self._servers))
        ballots = len(self._oracle.ballots)
        self._elect(leader, lambda: leader.leads and len(self._oracle.ballots) > ballots, self._end)

    def _end(self) -> None:
        self._network.cuts.clear()
        self._successor, self._is_active = None, False

    def _elect(self, server: SimServer, is_done: Callable[[], bool], then: Callable[[], None]) -> None:
        """Makes a server start elections until ``is_done`` or a deadline, and calls ``then`` afterwards."""
        deadline, ballots = self._env.tick + STEP_TICKS_MAX, len(self._oracle.ballots)

        def poll() -> None:
            if self._nemesis.healed:
                return
            if is_done() or self._env.tick > deadline:
                then()
                return
            self._env.schedule(TICK_UNITS // 2, poll)
            if self._nemesis.is_active(server, server.generation):
                node = server.replica.node
                is_elected = server.leads and len(self._oracle.ballots) > ballots
                if node.may_lead and node.role != "candidate" and not is_elected:
                    server.feed(node.start_election)

        self._env.schedule(TICK_UNITS // 2, poll)

    def count(self) -> int:
        """Returns the number of chosen entries with effects that follow the effects of a newer leader."""
        newest: Ballot = NO_BALLOT
        count = 0
        for slot, entry in self._oracle.chosen.items():
            if _has_effects(entry):
                author = self._oracle.author_of(slot)
                count += int(author < newest)
                newest = max(newest, author)
        return count


def _has_effects(entry: Entry) -> bool:
    frames = map(decode_frame, split_frames(entry.data)) if type(entry) is Batch else ()
    return any(isinstance(frame, Frame) and frame.effects for frame in frames)
