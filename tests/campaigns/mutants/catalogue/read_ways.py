"""The two optional ways of reading: read leases and quorum reads (rule 8)."""

from tests.campaigns.mutants.mutant import Edit, Mutant

HANDED_OVER = (("hold_ticks", 8), ("hand-over", 0.1))
VARIED = (("hold_ticks", 8), ("reads_vary", True))
MANY_QUORUM_READS = (
    *(("quorum_reads", True), ("reads_vary", False), ("reads", 0.6)),
    *(("servers", 3), ("phase2", 0), ("objects", False)),
)
"""Worlds in which some members do not hold for as long as the leader asks."""

READ_WAYS = (
    Mutant(
        name="lease-from-its-confirmation",
        at="paxos.reads:Reads._conclude",
        old="waiting.begun_us",
        new="self._core.clock_us",
        rule="rule 8",
        why="a read lease begins when the quorum has answered, not when it was asked",
    ),
    Mutant(
        name="lease-without-those-who-hold",
        at="paxos.reads:Reads._conclude",
        old="waiting.holders",
        new="waiting.acks",
        world=VARIED,
        rule="rule 8",
        why="confirmations from members that do not hold give a read lease, too",
    ),
    Mutant(
        name="drift-ignored",
        at="paxos.settings:Settings.read_hold_us",
        old="-(-self.read_lease_us * (100 + self.read_lease_drift_percent) // 100)",
        new="self.read_lease_us",
        rule="rule 8",
        why="members hold no longer than the read lease, although their clocks may run faster",
    ),
    Mutant(
        name="lease-by-ticks",
        at="paxos.read_leases:LeaderLease.is_valid_at",
        old="clock_us < self._until",
        new="self._core.now < self._until_tick",
        also=(
            Edit(
                "paxos.read_leases:LeaderLease.__init__",
                "self._until = 0",
                "self._until = self._until_tick = 0",
            ),
            Edit(
                "paxos.read_leases:LeaderLease.confirmed",
                "self._until = begun",
                """
            left_us = begun + self._core.settings.read_lease_us - self._core.clock_us
            self._until_tick = self._core.now + left_us // 250_000
            self._until = begun
        """,
            ),
        ),
        rule="rule 8",
        why="a read lease is measured in ticks, which stop while the leader is paused",
    ),
    Mutant(
        name="promise-inside-a-lease",
        at="paxos.acceptor:Acceptor.prepare",
        old="self.lease_promises.forbid_promise_to(sender)",
        new="self.lease_promises.forbid_promise_to(sender) and False",
        rule="rule 8",
        why="an acceptor promises another proposer something while it holds for a leader",
    ),
    Mutant(
        name="who-holds-stands",
        at="paxos.node:Node.start_election",
        old="self.acceptor.lease_promises.forbid_promise_to(self.me)",
        new="False",
        rule="rule 8",
        why="a member that holds for a leader starts an election, and promises its own ballot",
    ),
    Mutant(
        name="hold-forgotten-by-a-restart",
        at="slot_log.datadir.identity:Identity.started",
        old="max(hold_us, self.hold_us)",
        new="0",
        rule="rule 8",
        why="a restarted acceptor forgets that it holds for a leader",
    ),
    Mutant(
        name="hold-shortened-by-a-restart",
        at="slot_log.datadir.identity:Identity.started",
        old="max(hold_us, self.hold_us)",
        new="hold_us",
        world=(*VARIED, ("siege", 0.3)),
        rule="rule 8",
        why="an acceptor that has restarted twice holds only as long as its last settings say",
    ),
    Mutant(
        name="lease-after-a-hand-over",
        at="paxos.read_leases:LeaderLease.give_up",
        old="self._given_up = True self._configuration = None",
        new="pass",
        world=HANDED_OVER,
        rule="rule 8",
        why="a leader that has handed over still serves reads on its lease, although no member holds for it",
    ),
    Mutant(
        name="quorum-read-of-what-is-decided",
        at="paxos.quorum_reads:QuorumReads.asked",
        old="self._core.log.max_slot",
        new="self._core.log.decided_through",
        rule="rule 8",
        why="for a quorum read, acceptors report the highest decided slot instead of the highest accepted one",
        world=MANY_QUORUM_READS,
    ),
    Mutant(
        name="quorum-read-that-does-not-wait",
        at="paxos.quorum_reads:QuorumReads.turn",
        old="question.highest > through or",
        new="",
        also=(
            Edit(
                "paxos.quorum_reads:QuorumReads.turn",
                "question.highest if",
                "min(question.highest, through) if",
            ),
        ),
        rule="rule 8",
        why="a quorum read does not wait for the highest slot that the acceptors reported",
    ),
    Mutant(
        name="quorum-read-of-any-quorum",
        at="paxos.quorum_reads:QuorumReads.turn",
        old="is_phase1_quorum(question.answered)",
        new="is_phase2_quorum(question.answered)",
        rule="rule 10",
        why="a quorum read uses a phase-2 quorum, which may not overlap with another one",
    ),
    Mutant(
        name="quorum-read-counts-learners",
        at="paxos.quorum_reads:QuorumReads.ask",
        old="configuration.nodes",
        new="configuration.everybody",
        also=(
            Edit(
                "paxos.quorum_reads:QuorumReads.turn",
                "not question.configuration.is_phase1_quorum(question.answered)",
                "len(question.answered) < question.configuration.quorum.phase1",
            ),
        ),
        rule="rule 10",
        why="learners count in the quorum of a read",
        core=True,
    ),
    Mutant(
        name="quorum-read-without-itself",
        at="paxos.quorum_reads:QuorumReads.ask",
        old="core.log.max_slot",
        new="0",
        rule="rule 8",
        why="a server counts itself in the quorum of a read, but ignores what it has accepted",
        world=MANY_QUORUM_READS,
    ),
)
