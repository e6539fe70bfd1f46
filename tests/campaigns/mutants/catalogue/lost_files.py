"""Files that another program deletes under a running server: rules 4, 5 and 7."""

from functools import partial

from tests.campaigns.mutants.mutant import Mutant

_Mutant = partial(Mutant, rule="rule 4", world=(("delete", 0.1),))

LOST_FILES = (
    _Mutant(
        name="vote-into-a-deleted-segment",
        at="slot_log.wal.segments:SegmentLog.append",
        old="self._files.exists(self._open_path)",
        new="True",
        why="a server votes on with its open file until its next look",
    ),
    _Mutant(
        name="deleted-older-segment-not-noticed",
        at="slot_log.wal.segments:SegmentLog.lost_files",
        old="is_lost(self._is_whole, seg)",
        new="False",
        world=(("delete", 0.02), ("segment_bytes", 16 << 10), ("clients", 5), ("client_units", 100)),
        why="only the open segment is looked at",
    ),
    _Mutant(
        name="log-written-anew-without-votes",
        at="slot_log.wal.kept_writes:KeptWrites.replay",
        old="if write.slot > self.compacted_through:",
        new="if self.compacted_through < write.slot <= self._decided_through:",
        why="the new log has only the decided entries",
    ),
    _Mutant(
        name="log-written-anew-without-the-promise",
        at="slot_log.wal.kept_writes:KeptWrites.replay",
        old="yield WritePromise(self.promised), True",
        new="pass",
        why="the new log has only the promises that its votes imply",
    ),
    _Mutant(
        name="log-written-anew-not-synced",
        at="slot_log.wal.lost_files:rewrite_log",
        old="file.fdatasync()",
        new="pass",
        why="the new log is only in the page cache",
    ),
    _Mutant(
        name="record-numbers-begin-again",
        at="slot_log.wal.segments:SegmentLog._rewrite",
        old="rewritten_bytes(self._kept))",
        new="rewritten_bytes(self._kept))._replace(first_number=1)",
        why="peers would take the server for an old copy of itself",
    ),
    _Mutant(
        name="emptied-directory-rebuilt",
        at="slot_log.datadir.directory:DataDirectory._require_intact",
        old="is_lost(self._is_intact)",
        new="False",
        why="a server votes on in a directory without an identity, on which no server starts",
        world=(),
        tests=("tests/unit/slot_log/wal/test_lost_files.py",),
    ),
    _Mutant(
        name="deleted-snapshot-not-replaced",
        at="slot_log.replica.driver.snapshot_keeper:SnapshotKeeper._check_files",
        old="replica.snapshot_policy.lost(newest)",
        new="pass",
        why="the compacted slots are only in memory",
    ),
    _Mutant(
        name="vote-before-the-state-is-saved",
        at="slot_log.replica.driver.loop:ReplicaLoop._release",
        old="if self.snapshots.saving:",
        new="if False:",
        world=(("delete", 0.3), ("snapshot", 0.3), ("wipe", 0.0), ("flip", 0.0)),
        why="a server votes when its log is whole again, although the state before the log is not",
    ),
)
