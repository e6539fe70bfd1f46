"""Decided and applied slots: rules 1, 6 and 7, and how servers catch up."""

from tests.campaigns.mutants.mutant import Edit, Mutant

LEARNING = (
    Mutant(
        name="watermark-trusted-across-ballots",
        at="paxos.decisions:Decisions._take",
        old="and state.ballot == self._watermark_ballot",
        new="",
        rule="rule 6",
        why="a follower takes its vote of an older ballot as decided, since a newer leader's watermark covers it",
    ),
    Mutant(
        name="deposed-leader-learns-and-announces",
        at="paxos.node:Node._catch_up_reply",
        old="not self.proposer.leading",
        new="True",
        also=(
            Edit(
                "paxos.node:Node._catch_up_from_peers",
                "self.election.leader() is None and self.proposer.phase is Phase.IDLE",
                "True",
            ),
            Edit("paxos.node:Node._tick_leading", "or election.outranked(proposer.ballot)", ""),
        ),
        rule="rule 6",
        why="a leader learns the decisions of a higher ballot by catching up, and announces them as its own",
    ),
    Mutant(
        name="watermark-ahead-of-decisions",
        at="paxos.leading:Leading.announce",
        old="Decide(self.ballot, through)",
        new="Decide(self.ballot, self.next_slot - 1)",
        rule="rule 6",
        why="the leader announces what it has proposed, not what has been decided",
    ),
    Mutant(
        name="hole-skipped",
        at="paxos.log:SlotLog.advance",
        old="while (state := slots.get(slot + 1)) is not None and state.decided:",
        new="""
            from paxos_rsm.paxos.types import Noop

            while True:
                state, above = slots.get(slot + 1), slots.get(slot + 2)
                if state is None and above is not None and above.decided:
                    self.put(slot + 1, SlotState(NO_BALLOT, Noop(), True))
                elif state is None or not state.decided:
                    break
        """,
        rule="rule 7",
        why="a server skips an unknown slot below a decided one",
    ),
    Mutant(
        name="undecided-vote-released",
        at="paxos.log:SlotLog.advance",
        old="and state.decided",
        new="and (state.decided or slot + 2 in slots)",
        also=(
            Edit(
                "paxos.log:SlotLog.advance",
                "self.decided_through = slot",
                """
            for each in range(self.decided_through + 1, slot + 1):
                self.decide_vote(each)
            self.decided_through = slot
        """,
            ),
        ),
        rule="rule 7",
        why="a server takes its vote for a decision because it knows a later slot",
    ),
    Mutant(
        name="slot-applied-twice",
        at="paxos.log:SlotLog.release",
        old="""
            while self.released_through < self.decided_through:
                self.released_through += 1
                entries.append((self.released_through, self.slots[self.released_through].entry))
        """,
        new="""
            for slot in range(max(1, self.released_through), self.decided_through + 1):
                self.released_through = slot
                entries.append((slot, self.slots[slot].entry))
        """,
        also=(
            Edit(
                "machines.sessions:SessionMachine.apply_slot",
                "slot != self.applied_slot + 1",
                "slot > self.applied_slot + 1",
            ),
        ),
        rule="rule 7",
        why="each batch of slots to apply begins with the last slot of the previous batch",
    ),
    Mutant(
        name="votes-recovered-as-decided",
        at="paxos.node:Node.__init__",
        old="ballot is None or slot <= decided_through",
        new="True",
        rule="rule 1",
        why="after a restart, a server takes its votes for decisions",
    ),
    Mutant(
        name="catch-up-asked-once",
        at="paxos.decisions:Decisions.ask",
        old="core.now - self._progress_at < core.settings.answer_ticks",
        new="True",
        rule="all converge once the faults are over",
        why="a server whose CatchUp, or the answer to it, was lost never asks again",
    ),
    Mutant(
        name="lost-accepts-stay-lost",
        at="paxos.node:Node._tick_leading",
        old="leading.is_stalled",
        new="False",
        also=(Edit("paxos.node:Node._tick_leading", "leading.retransmit(election.is_slow)", "pass"),),
        rule="a write commits soon after the faults are over",
        why="a leader never repeats an Accept",
        core=True,
    ),
    Mutant(
        name="all-that-waits-in-one-message",
        at="paxos.node:Node.propose",
        old="_parts(frames, self._core.settings.entry_bytes_max)",
        new="[tuple(frames)]",
        rule="what is sent fits a message",
        why="a follower forwards all waiting commands in one message, which is too large for its peers",
        tests=(
            "tests/unit/paxos/test_node.py::test_a_follower_forwards_frames_in_groups_that_fit_into_an_entry",
        ),
    ),
)
