"""Phase 1, the choice of values, and one entry a slot: rules 1, 2 and 5."""

from tests.campaigns.mutants.mutant import Mutant

COUPS = (("coup", 0.3),)
"""Worlds in which several leaders often propose in the same slots."""
SMALL_QUORUMS = (*COUPS, ("servers", 5), ("phase2", 2))
"""In these, many of the members that elect a leader have not voted for what was decided."""

VALUES = (
    Mutant(
        name="lowest-ballot-chosen",
        at="paxos.preparing:Preparing.promised",
        old="ballot > best[0]",
        new="ballot < best[0]",
        rule="rule 5",
        why="a new leader proposes the reported vote with the lowest ballot, not the highest",
        world=SMALL_QUORUMS,
    ),
    Mutant(
        name="own-vote-preferred",
        at="paxos.preparing:Preparing._choose",
        old="and (state.decided or best is None or state.ballot > best[0])",
        new="",
        rule="rule 5",
        why="a new leader prefers its own vote to one of a higher ballot",
        world=COUPS,
    ),
    Mutant(
        name="chunk-taken-for-the-whole",
        at="paxos.preparing:Preparing._cover",
        old="message.last is not None",
        new="False",
        rule="rule 5",
        why="a new leader puts no-ops into slots that no promise has covered yet",
        world=SMALL_QUORUMS,
    ),
    Mutant(
        name="promise-says-it-covers-all",
        at="paxos.acceptor:Acceptor._chunk",
        old="last = slot - 1",
        new="pass",
        rule="rule 5",
        why="a promise that was cut to the maximum message size claims to cover all later slots",
    ),
    Mutant(
        name="reported-slots-above-own-ignored",
        at="paxos.preparing:Preparing.conclude",
        old="max(highest, first)",
        new="max(core.log.max_slot, first)",
        rule="rule 5",
        why="a leader proposes new commands in slots where only others have voted",
        world=SMALL_QUORUMS,
    ),
    Mutant(
        name="votes-below-watermark-not-reported",
        at="paxos.acceptor:Acceptor._chunk",
        old="state is None",
        new="state is None or slot <= log.decided_through",
        rule="rule 5",
        why="a promise does not report decided slots",
    ),
    Mutant(
        name="decided-report-ignored",
        at="paxos.preparing:Preparing.promised",
        old="self._decisions.learn(slot, entry)",
        new="pass",
        rule="rule 5",
        why="a candidate ignores the decided slots in a promise, and proposes no-ops there",
        world=SMALL_QUORUMS,
    ),
    Mutant(
        name="learned-decisions-not-reported",
        at="paxos.acceptor:Acceptor._chunk",
        old="if state.decided:",
        new="""
            if state.decided and state.ballot == NO_BALLOT:
                continue
            elif state.decided:
        """,
        rule="rule 5",
        why="a promise does not report decisions that its sender has not voted for",
    ),
    Mutant(
        name="recovered-entries-survive-the-ballot",
        at="paxos.leading:Leading.__init__",
        old="self._recovered = deque(mandate.entries)",
        new="""
            self._recovered = core.__dict__.setdefault("_recovered", deque())
            self._recovered += mandate.entries
        """,
        world=(
            ("servers", 3),
            ("phase2", 0),
            ("coup", 0.3),
            ("usurp", 0.3),
            ("loss", 0.3),
            ("crash", 0.0),
            ("kill", 0.0),
        ),
        rule="rule 5",
        why="entries that an earlier ballot had to propose stay in the queue, and get wrong slots in the next ballot",
    ),
    Mutant(
        name="retransmitted-accept-differs",
        at="paxos.leading:Leading._send_again",
        old="proposal.entry",
        new='Batch(b"")',
        rule="rule 2",
        why="a repeated Accept has another entry than the first one",
    ),
    Mutant(
        name="batch-rebuilt-for-each-member",
        at="paxos.leading:Leading._propose",
        old="core.out.send_all(core.others, accept)",
        new="""
            for count, node in enumerate(core.others):
                sent = entry if count < 2 else Batch(b"")
                core.out.send(node, Accept(self.ballot, slot, sent, accept.decided_through))
        """,
        rule="rule 2",
        why="a leader sends the third and further members another entry in the same ballot",
    ),
)
