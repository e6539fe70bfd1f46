"""The proposer: the ballot of this node, and its phase. node.py shows the path through the phases.

The proposer creates an object for each phase, and drops it when the phase ends. So no state outlives its ballot.
"""

import enum

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.acceptor import Acceptor
from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.decisions import Decisions
from paxos_rsm.paxos.leading import Leading
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.messages import Promise
from paxos_rsm.paxos.preparing import Preparing
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, NodeId


class Phase(enum.Enum):
    """The state of the proposer. Its value is the role of the node."""

    IDLE = "follower"
    PREPARING = "candidate"
    LEADING = "leader"


class Proposer:
    """Invariant: it leads only after phase 1, and never in a ballot that it has given up (rule 2)."""

    def __init__(self, core: NodeCore, acceptor: Acceptor, decisions: Decisions) -> None:
        self._core = core
        self._acceptor = acceptor
        self._decisions = decisions
        self.ballot = NO_BALLOT
        """The current ballot. While the proposer is idle, the last one."""
        self._refusals: dict[NodeId, int] = {}
        """By member that has promised a higher ballot: the tick at which it first refused ``ballot``."""
        self._enter(None)

    def _enter(self, state: Preparing | Leading | None) -> None:
        self.preparing = state if isinstance(state, Preparing) else None
        """Phase 1, if this node is a candidate."""
        self.leading = state if isinstance(state, Leading) else None
        """Phase 2, if this node is the leader."""
        self.phase = Phase.LEADING if self.leading else Phase.PREPARING if self.preparing else Phase.IDLE

    # ---- transitions -----------------------------------------------------------------------------------------

    def prepare(self, ballot: Ballot) -> None:
        """Starts phase 1. The caller must have written the promise of ``ballot`` just before (rule 2)."""
        if ballot <= self.ballot:
            raise InvariantViolation(f"ballot {ballot} would be used after {self.ballot} (rule 2)")
        self.ballot, self._refusals = ballot, {}
        preparing = Preparing(self._core, self._decisions, ballot)
        self._enter(preparing)
        preparing.ask_all()

    def promised(self, sender: NodeId, message: Promise) -> bool:
        """Handles a chunk of phase 1b. Returns whether it has made this node the leader."""
        preparing = self.preparing
        if preparing is None or message.ballot != self.ballot:
            return False
        preparing.promised(sender, message)
        mandate = preparing.conclude()
        if mandate is not None:
            self._enter(Leading(self._core, self._acceptor, self._decisions, mandate))
        return mandate is not None

    def give_up(self) -> None:
        """Stops proposing in this ballot. Drops queued frames, which their owners send again."""
        self._enter(None)

    # ---- refusals, in both phases ----------------------------------------------------------------------------

    def note_refusal(self, member: NodeId) -> None:
        """Records that ``member`` has promised a higher ballot."""
        self._refusals.setdefault(member, self._core.now)

    def can_reach_quorum(self, configuration: Configuration) -> bool:
        """Whether the voters that have not refused this ballot are a quorum for the current phase."""
        enough = configuration.is_phase2_quorum if self.leading else configuration.is_phase1_quorum
        return enough(configuration.nodes.difference(self._refusals))

    @property
    def is_refused(self) -> bool:
        """Whether a member has refused this ballot."""
        return bool(self._refusals)

    @property
    def is_refused_for_long(self) -> bool:
        """Whether the first refusal of this ballot is older than an election timeout."""
        core = self._core
        return core.now - min(self._refusals.values(), default=core.now) > core.rtts.election_ticks
