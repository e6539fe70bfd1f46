"""Promises, votes, ballots and quorums: rules 2, 3, 4, 9 and 10."""

from tests.campaigns.mutants.mutant import Edit, Mutant

PROMISES = (
    Mutant(
        name="promise-not-persisted",
        at="paxos.acceptor:Acceptor.promise",
        old="self._core.out.write(WritePromise(ballot))",
        new="pass",
        rule="rules 3 and 4",
        why="an acceptor does not write its promise. After a restart, it votes in lower ballots",
    ),
    Mutant(
        name="own-ballot-not-persisted",
        at="paxos.node:Node.start_election",
        old="self.acceptor.promise(ballot)",
        new="self.acceptor.promised = ballot",
        rule="rule 2",
        why="a candidate does not write its ballot. After a restart, it may use the same one again",
    ),
    Mutant(
        name="prepare-before-own-promise-durable",
        at="paxos.preparing:Preparing.ask_all",
        old="core.out.send_after_writes(node, Prepare(",
        new="core.out.send(node, Prepare(",
        rule="rule 2",
        why="a candidate sends Prepare before its own promise is durable",
    ),
    Mutant(
        name="prepare-repeated-before-own-promise-durable",
        at="paxos.preparing:Preparing.ask_again",
        old="self._core.me in self._covering",
        new="True",
        rule="rule 2",
        why="the retry timer sends Prepare before the candidate's promise is durable on a slow disk",
    ),
    Mutant(
        name="promise-said-before-durable",
        at="paxos.acceptor:Acceptor.prepare",
        old="send_after_writes",
        new="send",
        rule="rule 4",
        why="an acceptor sends Promise before the promise is durable",
    ),
    Mutant(
        name="accept-does-not-raise-promise",
        at="paxos.acceptor:Acceptor.accept",
        old="self.promised = ballot",
        new="pass",
        rule="rule 3",
        why="a vote in a higher ballot does not raise the promise, so the acceptor may vote in a lower one later",
    ),
    Mutant(
        name="accept-of-lower-ballot-taken",
        at="paxos.acceptor:Acceptor.accept",
        old="ballot < self.promised",
        new="False",
        rule="rule 3",
        why="an acceptor votes below its promise",
    ),
    Mutant(
        name="reply-before-the-write",
        at="slot_log.replica.durability:DurabilityBarrier.defer",
        old="self._must_be_durable,",
        new="0,",
        also=(
            Edit(
                "slot_log.replica.durability:DurabilityBarrier.defer",
                "self._must_be_durable <= self.durable_batch",
                "True",
            ),
        ),
        rule="rule 4",
        why="messages that must wait for a write are sent at once",
    ),
    Mutant(
        name="reply-one-batch-early",
        at="slot_log.replica.durability:DurabilityBarrier.defer",
        old="self._must_be_durable, now",
        new="self._must_be_durable - 1, now",
        rule="rule 4",
        why="off by one: a reply waits for the previous batch instead of its own",
    ),
    Mutant(
        name="leader-counts-its-vote-before-durable",
        at="slot_log.replica.replica:Replica.turn",
        old="if ready.messages_after_writes and",
        new="""
            for own in [e for e in ready.messages_after_writes if e.to == node.me]:
                ready.messages_after_writes.remove(own)
                node.step(node.me, own.message)
                self._wants_turn = True
            if ready.messages_after_writes and
        """,
        rule="rule 4",
        why="a server counts its own Promise and Accepted before they are on its disk",
    ),
    Mutant(
        name="vote-not-synced",
        at="slot_log.replica.durability:DurabilityBarrier.add_batch",
        old="not _UNSYNCED.issuperset(map(type, ready.writes))",
        new="any(hasattr(w, 'ballot') and not hasattr(w, 'slot') for w in ready.writes)",
        rule="rule 4",
        why="only promises are synced; a vote is acknowledged from the system's cache",
    ),
    Mutant(
        name="phase-1-majority-minus-one",
        at="paxos.membership:Configuration.is_phase1_quorum",
        old="self.quorum.phase1",
        new="max(1, self.quorum.phase1 - 1)",
        rule="rule 10",
        why="a candidate leads with one promise too few",
    ),
    Mutant(
        name="phase-2-majority-minus-one",
        at="paxos.membership:Configuration.is_phase2_quorum",
        old="self.quorum.phase2",
        new="max(1, self.quorum.phase2 - 1)",
        rule="rule 10",
        why="one vote too few decides",
    ),
    Mutant(
        name="genesis-by-majority",
        at="paxos.membership:ConfigurationHistory.set_genesis",
        old="replace(forming, quorum=QuorumSizes.unanimous(len(forming.members)))",
        new="forming",
        rule="rule 9",
        why="slot 1 is decided by a majority of the founders instead of by all of them",
    ),
    Mutant(
        name="formed-before-all-have-met",
        at="slot_log.replica.members.roster:Roster.meet",
        old="founders.keys() == set(initial.member_ids)",
        new="2 * len(founders) > len(initial.member_ids)",
        rule="rule 9",
        why="a majority of the founders forms the cluster before it has met the others",
    ),
    Mutant(
        name="older-votes-counted-for-the-new-ballot",
        at="paxos.preparing:Preparing.promised",
        old="best = self._best.get(slot)",
        new="""
            self._core.__dict__.setdefault("_had", {}).setdefault((slot, entry), set()).add(sender)
            best = self._best.get(slot)
        """,
        also=(
            Edit(
                "paxos.leading:Leading._propose",
                "Proposal(entry, core.now, core.now)",
                """
            Proposal(entry, core.now, core.now)
            self.in_flight[slot].acks |= core.__dict__.get("_had", {}).get((slot, entry), set())
        """,
            ),
        ),
        rule="rule 5",
        why="a vote of an older ballot that is reported in phase 1 counts for the new ballot",
    ),
    Mutant(
        name="promise-of-older-ballot-counted",
        at="paxos.proposer:Proposer.promised",
        old="or message.ballot != self.ballot",
        new="",
        rule="rule 5",
        why="a late Promise of an earlier ballot counts for the current one",
    ),
)
