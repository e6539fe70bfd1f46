"""Changes of the members: rules 9 and 10."""

from tests.campaigns.mutants.mutant import Edit, Mutant

MEMBERS = (
    Mutant(
        name="old-configuration-one-slot-too-long",
        at="paxos.leading:Leading.accepted",
        old="governing(slot)",
        new="governing(slot - (slot > 2))",
        rule="rule 10",
        why="the slot after a change is decided by the old quorum",
        core=True,
    ),
    Mutant(
        name="removed-member-still-counts",
        at="paxos.membership:Configuration.__post_init__",
        old="frozenset(m.incarnation for m in self.members if not m.learner)",
        new="frozenset([*(m.incarnation for m in self.members if not m.learner), *self.removed])",
        rule="rule 10",
        why="a removed member still votes and leads, and its votes count",
        core=True,
    ),
    Mutant(
        name="learner-counts",
        at="paxos.membership:Configuration.__post_init__",
        old="not m.learner",
        new="m.incarnation",
        rule="rule 10",
        why="a learner that has joined is counted as a voter",
    ),
    Mutant(
        name="change-before-an-entry-of-its-own",
        at="paxos.preparing:Preparing.conclude",
        old="max(highest, first)",
        new="max(highest, 1)",
        rule="rule 10",
        why="a new leader that has found nothing to recover changes the members before it has decided anything",
        core=True,
    ),
    Mutant(
        name="two-changes-at-once",
        at="paxos.leading:Leading._next_is_barred",
        old="self._changed_in > core.log.decided_through",
        new="self._changed_in == 1 > core.log.decided_through",
        also=(
            Edit(
                "paxos.leading:Leading._next_is_barred",
                "self.in_flight and type(following) is ConfigChange",
                "False",
            ),
            Edit("paxos.leading:Leading.may_change", "and self._changed_in <= decided_through", ""),
        ),
        rule="rule 10",
        why="a change is proposed while the previous one is in flight",
        core=True,
    ),
    Mutant(
        name="proposed-beyond-a-change",
        at="paxos.leading:Leading._next_is_barred",
        old="self._changed_in > core.log.decided_through",
        new="self._changed_in == 1 > core.log.decided_through",
        rule="rule 10",
        why="entries beyond a change are proposed before it is decided",
        core=True,
    ),
    Mutant(
        name="joined-member-bound-again",
        at="paxos.configuration_changes:_join",
        old="if member.incarnation:",
        new="if False:",
        rule="rule 9",
        why="a second process for the same member replaces the one that joined",
        core=True,
    ),
    Mutant(
        name="retried-change-carried-out-again",
        at="paxos.configuration_changes:changed",
        old="request_id in configuration.changes",
        new="False",
        rule="rule 11",
        why="a change that was requested again after a lost answer is made twice",
        core=True,
    ),
    Mutant(
        name="slots-decided-out-of-order",
        at="paxos.leading:Leading.accepted",
        old="proposal.decided = True",
        new="""
            proposal.decided = True
            log.decide_vote(slot)
            del self.in_flight[slot]
            self._decided_at = core.now
        """,
        also=(
            Edit(
                "paxos.leading:Leading.accepted",
                "while (proposal := self.in_flight.get(log.decided_through + 1)) is not None and proposal.decided:",
                """
            self._decisions.advance()
            while False:
        """,
            ),
        ),
        rule="rule 10",
        why="the current members decide a slot above an undecided one, which may change the members",
    ),
    Mutant(
        name="new-quorum-has-not-promised",
        at="paxos.leading:Leading._next_is_barred",
        old="not configuration.is_phase1_quorum(self._promised_by)",
        new="False",
        rule="rule 10",
        why="a leader continues after a change without the promises of a quorum of the new configuration",
        core=True,
    ),
    Mutant(
        name="removed-server-stops-at-once",
        at="paxos.reconfiguration:Reconfiguration.done",
        old="configuration.is_phase2_quorum([n for n, p in peers if p.decided_through >= changed_in])",
        new="changed_in > 0 and len(peers) >= 0",
        rule="liveness",
        why="a removed member stops while others that do not know of its removal need its vote",
        core=True,
    ),
)
