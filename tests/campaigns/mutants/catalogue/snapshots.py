"""Snapshots and compacted logs: rules 3, 4, 5, 7 and 11."""

from tests.campaigns.mutants.mutant import Mutant

SNAPSHOTS = (
    Mutant(
        name="log-compacted-beyond-the-snapshot",
        at="slot_log.replica.snapshots.snapshot_policy:SnapshotPolicy.taken",
        old="self._compact_through(slot)",
        new="self._node.released_through",
        rule="rule 7",
        why="compaction removes slots that were applied after the snapshot was begun, so the snapshot lacks them",
    ),
    Mutant(
        name="segment-dropped-with-slots-above",
        at="slot_log.wal.segments:SegmentLog._compact",
        old="and self._contents[dropped].newest_slot <= through",
        new="",
        rule="rule 7",
        why="compaction removes a segment with slots that are not in the snapshot",
    ),
    Mutant(
        name="snapshot-not-synced",
        at="slot_log.datadir.snapshot_files:SnapshotWriter.finish",
        old="file.fdatasync()",
        new="pass",
        rule="rule 7",
        why="the log is compacted before the snapshot is durable",
    ),
    Mutant(
        name="snapshot-name-not-synced",
        at="slot_log.datadir.snapshot_files:SnapshotStore.adopt",
        old="self._files.sync_directory(self._directory)",
        new="pass",
        rule="rule 7",
        why="the log is compacted before the name of the snapshot is durable",
    ),
    Mutant(
        name="newest-snapshot-pruned",
        at="slot_log.datadir.snapshot_files:SnapshotStore._prune",
        old="self._files.remove(self._infos[0].path) del self._infos[0]",
        new="""
            self._files.remove(self._infos[-1].path)
            del self._infos[-1]
        """,
        rule="rule 7",
        why="the newest of three snapshots is removed, although the log was compacted up to it",
    ),
    Mutant(
        name="sessions-not-in-the-snapshot",
        at="machines.sessions:SessionMachine.snapshot",
        old="list(self._sessions.items())",
        new="[]",
        rule="rule 11",
        why="a snapshot does not contain the sessions",
    ),
    Mutant(
        name="snapshot-shows-later-slots",
        at="machines.sessions:SessionMachine._keep",
        old="view.number > session.seen",
        new="view.number > session.seen + (1 << 40)",
        rule="rule 7",
        why="commands that are executed while a snapshot is written change the sessions in it",
    ),
    Mutant(
        name="restored-state-one-slot-old",
        at="machines.sessions:SessionMachine.restore",
        old="self.applied_slot = applied_slot",
        new="self.applied_slot = max(self.applied_slot, applied_slot - 1)",
        rule="rule 7",
        why="a restored state applies the last slot of the snapshot again",
    ),
    Mutant(
        name="install-lowers-the-promise",
        at="paxos.node:Node.install",
        old="self.decisions.installed(",
        new="""
            self.acceptor.promised = NO_BALLOT
            self.decisions.installed(
        """,
        rule="rule 3",
        why="a server that installs a snapshot forgets its promise",
    ),
    Mutant(
        name="install-drops-votes-above",
        at="paxos.log:SlotLog.install",
        old="[s for s in self.slots if s <= slot]",
        new="[s for s in self.slots if s <= slot or s in self.undecided]",
        rule="rule 7",
        why="a server that installs a snapshot forgets its votes for later slots, and does not report them",
    ),
    Mutant(
        name="install-takes-no-configuration",
        at="paxos.membership:ConfigurationHistory.install",
        old="[(base.changed_in, base.configuration), *later]",
        new="self._changes or [(base.changed_in, base.configuration)]",
        rule="rule 10",
        why="a server that installs a snapshot keeps its older configuration",
        core=True,
    ),
    Mutant(
        name="compacted-slots-covered",
        at="paxos.acceptor:Acceptor._chunk",
        old="first <= log.compacted_through",
        new="False",
        rule="rule 5",
        why="a promise reports compacted slots as empty",
        core=True,
    ),
    Mutant(
        name="forgotten-slot-voted-on-again",
        at="paxos.acceptor:Acceptor.accept",
        old="message.slot <= log.compacted_through",
        new="False",
        rule="rule 1",
        why="an acceptor votes in a compacted slot as if it were empty",
    ),
    Mutant(
        name="applied-while-the-state-is-replaced",
        at="paxos.core:Outbox.take",
        old="log.waits_for_state or",
        new="",
        rule="rule 7",
        why="slots are applied while a snapshot replaces the state",
    ),
    Mutant(
        name="damaged-snapshot-believed",
        at="slot_log.replica.driver.snapshot_keeper:newest_valid_snapshot",
        old="for _ in slices: pass",
        new="del slices",
        rule="rule 7",
        why="a server starts from a damaged snapshot, because it does not read it to the end",
    ),
)
