"""Linearizable reads: rule 8."""

from tests.campaigns.mutants.mutant import Edit, Mutant

READS = (
    Mutant(
        name="read-without-quorum",
        at="paxos.reads:Reads._conclude",
        old="if r.configuration and r.configuration.is_phase2_quorum(r.acks)",
        new="",
        rule="rule 8",
        why="a leader answers reads without asking whether it still leads",
        world=(("coup", 0.3),),
    ),
    Mutant(
        name="read-before-entry-of-own-ballot",
        at="paxos.leading:Leading.may_serve_reads",
        old="core.log.decided_through >= self.recovery_end and",
        new="",
        rule="rule 8",
        why="a new leader uses its watermark as a read index before it knows all earlier decisions",
    ),
    Mutant(
        name="reply-to-older-round-counts",
        at="paxos.reads:Reads.confirmed",
        old="number <= message.poll",
        new="message.poll",
        also=(
            Edit(
                "paxos.node:Node._heartbeat_reply",
                "is_mine and 0 < message.poll <= self.reads.poll",
                "self.proposer.leading",
            ),
        ),
        rule="rule 8",
        why="a confirmation also counts for later polls and ballots",
    ),
    Mutant(
        name="confirmed-after-higher-promise",
        at="paxos.node:Node._heartbeat",
        old="message.ballot < self.acceptor.promised",
        new="False",
        rule="rule 8",
        why="a member confirms a leader although it has promised another one a higher ballot",
    ),
    Mutant(
        name="quorum-of-the-last-poll-counts",
        at="paxos.reads:Reads.begin_poll",
        old="core.clock_us, {core.me}",
        new="core.clock_us, {core.me, *self._quickest}",
        rule="rule 8",
        why="the members that confirmed an earlier poll count in the quorum of later ones",
    ),
    Mutant(
        name="read-joins-a-round-under-way",
        at="paxos.reads:Reads.arrive",
        old="self.arrived.append((asker, read_id))",
        new="""
            if self.polls:
                self.polls[max(self.polls)].askers.append((asker, read_id))
            else:
                self.arrived.append((asker, read_id))
        """,
        rule="rule 8",
        why="a read is given the index of a poll that began before it arrived",
    ),
    Mutant(
        name="read-from-local-state",
        at="slot_log.replica.pending_reads:PendingReads.add",
        old="self.queued.append(done)",
        new="done(self._node.released_through)",
        rule="rule 8",
        why="every server answers reads from its own state without a read index",
    ),
    Mutant(
        name="read-before-its-index-is-applied",
        at="slot_log.replica.pending_reads:PendingReads.serve",
        old="index > applied_slot",
        new="index > applied_slot + 1",
        rule="rule 8",
        why="a read is served one slot before its index has been applied",
    ),
    Mutant(
        name="read-number-used-again-after-restart",
        at="paxos.reads:Reads.__init__",
        old="core.random.randint(1, 1 << 62)",
        new="0 * core.random.randint(1, 1 << 62)",
        rule="rule 8",
        why="an answer to a question from before a restart counts for a later question",
    ),
    Mutant(
        name="request-of-another-promise",
        at="paxos.reads:Reads.asked",
        old="NO_BALLOT < message.promised <= ballot",
        new="NO_BALLOT < message.promised",
        tests=("tests/scripts/test_scripts.py::test_script[read_request_confirms_the_leader]",),
        rule="rule 8",
        why="a server that has promised a higher ballot confirms the old leader with its request",
    ),
    Mutant(
        name="request-without-a-quorum",
        at="paxos.reads:Reads.asked",
        old="configuration.is_phase2_quorum({core.me, sender})",
        new="True",
        tests=("tests/unit/paxos/test_reads.py::test_five_members_confirm_the_read_of_a_follower_by_a_poll",),
        rule="rule 8",
        why="the request of a single server confirms the leader of any cluster",
    ),
)
