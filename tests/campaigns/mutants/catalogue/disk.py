"""The disk: writing, recovery, and the identity. Rules 3, 4 and 9."""

from tests.campaigns.mutants.mutant import Mutant

DISK = (
    Mutant(
        name="sync-skipped-now-and-then",
        at="slot_log.wal.segments:SegmentLog._sync",
        old="self._open_file().fdatasync()",
        new="""
            if last % 5:
                self._open_file().fdatasync()
        """,
        rule="rule 4",
        why="about every fifth sync is skipped but reported as done",
    ),
    Mutant(
        name="last-record-not-replayed",
        at="slot_log.wal.recovery:_SegmentReplay._take",
        old="self.recovered.apply(write)",
        new="""
            held, self._held = getattr(self, "_held", None), write
            if held is not None:
                self.recovered.apply(held)
        """,
        rule="rule 9",
        why="recovery ignores the last record",
    ),
    Mutant(
        name="replayed-vote-does-not-raise-promise",
        at="slot_log.wal.base:Recovered.apply",
        old="self._raise_promise(ballot) held =",
        new="held =",
        rule="rule 3",
        why="after a restart, a server promises the ballot of the last Prepare, not that of a later vote",
        world=(("loss", 0.3), ("kill", 0.1)),
    ),
    Mutant(
        name="replay-keeps-the-first-vote",
        at="slot_log.wal.base:Recovered.apply",
        old="(held is None or held.ballot is not None)",
        new="held is None",
        rule="rule 3",
        why="recovery keeps the older of two votes in a slot",
    ),
    Mutant(
        name="corruption-taken-for-a-torn-tail",
        at="slot_log.wal.segment_walk:SegmentWalk._check_end",
        old="(why := self._format.loss(self.data, self.end, self.next_number)) is not None",
        new="(why := None) is not None",
        rule="rule 9",
        why="recovery stops at a damaged record without an error, and drops the synced records after it",
        world=(("flip", 0.3), ("kill", 0.3), ("servers", 7)),
    ),
    Mutant(
        name="wiped-disk-votes-again",
        at="slot_log.datadir.directory:_identify",
        old="draw_incarnation(draw_bits)",
        new="(wanted.member_id & (1 << 62) - 1) + 1",
        rule="rule 9",
        why="a wiped directory keeps its old incarnation, so its votes count",
    ),
    Mutant(
        name="boot-count-not-raised",
        at="slot_log.datadir.identity:Identity.started",
        old="self.boot_count + 1",
        new="self.boot_count or 1",
        rule="rule 9",
        why="peers take a restarted server for a copy of its directory, and refuse it",
    ),
    Mutant(
        name="segment-name-not-synced",
        at="slot_log.wal.segments:SegmentLog._make_segment",
        old="self._files.sync_directory(self._directory)",
        new="pass",
        rule="rule 4",
        why="the name of a new segment is not durable, so a power failure loses all votes in it",
    ),
    Mutant(
        name="torn-write-overwritten",
        at="slot_log.wal.segments:SegmentLog._continue_at",
        old="tail.is_torn or",
        new="",
        rule="rule 4",
        why="a second torn write over the bytes of the first looks like damage",
        tests=("tests/unit/slot_log/wal/test_failed_starts.py",),
    ),
    Mutant(
        name="another-incarnation-not-noticed",
        at="slot_log.transport.handshake:check_hello",
        old="named != theirs.member.incarnation",
        new="False",
        rule="rule 9",
        why="peers accept a server whose directory was wiped",
    ),
)
