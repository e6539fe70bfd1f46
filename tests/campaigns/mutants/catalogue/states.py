"""The state of a server: restored from a backup, wrong, or missing."""

from tests.campaigns.mutants.mutant import Mutant

STATES = (
    Mutant(
        name="restored-joiner-given-the-log",
        at="paxos.decisions:Decisions.answer",
        old="message.first == 1",
        new="message.first < 1",
        rule="rule 7",
        why="a new member of a cluster that was founded from a backup gets the log, but not the backup's state",
        world=(("restored", True), ("change", 0.1), ("snapshot", 0.0)),
    ),
    Mutant(
        name="restored-state-put-in-once-only",
        at="slot_log.datadir.directory:DataDirectory.initial",
        old="self.recovered.compacted_through",
        new="not self.recovered.is_empty",
        rule="rule 7",
        why="a server that was founded from a backup restarts from its log only",
    ),
    Mutant(
        name="state-gone-taken-for-an-empty-one",
        at="paxos.node:Node._start_from",
        old="log.waits_for_state = True",
        new="pass",
        rule="rule 7",
        why="a log that starts after the last snapshot is applied to an empty state",
    ),
    Mutant(
        name="majority-blamed",
        at="slot_log.replica.checks.comparison:Comparison._find",
        old="""
            if digest != mine:
                return self._difference(StateVerdict.MINORITY, [n for n in theirs if theirs[n] == digest])
        """,
        new="""
            if digest == mine and set(theirs.values()) != {mine}:
                return self._difference(StateVerdict.MINORITY, [n for n in theirs if theirs[n] != mine])
        """,
        rule="rule 7",
        why="if states differ, the majority is rebuilt from the wrong one",
    ),
    Mutant(
        name="wrong-state-goes-on",
        at="slot_log.replica.replica:Replica._compare",
        old="self.node.wait_for_state(True)",
        new="pass",
        rule="rule 7",
        why="a server with a wrong state continues to apply slots to it",
    ),
    Mutant(
        name="wrong-state-is-read",
        at="slot_log.replica.replica:Replica.apply",
        old="and not self.node.waits_for_state",
        new="",
        rule="rule 8",
        why="a server whose state is wrong or missing answers reads from it",
        world=(("diverge", 0.1),),
    ),
    Mutant(
        name="rebuilt-beside-its-old-snapshots",
        at="slot_log.replica.snapshots.transfer:Transfer.drop",
        old="self._tasks.append(DropSnapshots())",
        new="pass",
        rule="rule 7",
        why="snapshots of a wrong state are kept and used",
    ),
)
