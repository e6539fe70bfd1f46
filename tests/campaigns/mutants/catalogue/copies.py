"""Bugs that let a copy of a data directory vote, or that take a member for a copy."""

from tests.campaigns.mutants.mutant import Mutant

WORLD = (("old-copy", 0.2), ("clone", 0.2), ("servers", 3))
UNIT_TESTS = ("tests/unit/slot_log/transport/test_copies.py",)

COPIES = (
    Mutant(
        name="old-copy-not-noticed",
        at="slot_log.transport.handshake:PeerBook.rolled_back",
        old="not self.is_new_process(hello)",
        new="True",
        rule="rule 9",
        why="peers accept a server that runs on an old copy of its directory and has forgotten later votes",
        world=WORLD,
    ),
    Mutant(
        name="records-of-frames-forgotten",
        at="slot_log.transport.handshake:PeerBook.hear_frame",
        old="known.durable_record < durable_record",
        new="False",
        rule="rule 9",
        why="peers accept a copy of a running machine that lacks votes which they have counted",
        world=WORLD,
    ),
    Mutant(
        name="unsynced-record-reported",
        at="slot_log.wal.segments:SegmentLog._write",
        old="self._end = end",
        new="self._end, self.durable_record = end, self._next_number - 1",
        rule="rule 9",
        why="after a power failure, peers take a member for an old copy",
        world=(("crash", 0.05),),
    ),
    Mutant(
        name="boots-not-compared",
        at="slot_log.transport.handshake:PeerBook.rolled_back",
        old="earlier[-1].process != known.process",
        new="False",
        rule="rule 9",
        why="a clone is no longer stopped at its second start, when its boot count is the higher one",
        world=WORLD,
    ),
    Mutant(
        name="clone-replaces-connected-member",
        at="slot_log.transport.handshake:check_hello",
        old="is_connected and known.is_new_process(theirs)",
        new="False",
        rule="rule 9",
        why="a copy of a running server takes its place",
        world=WORLD,
    ),
    Mutant(
        name="refusal-not-recorded",
        at="slot_log.datadir.directory:DataDirectory.mark_refused",
        old="self.change_identity(refusal=why)",
        new="pass",
        rule="rule 9",
        why="a refused copy starts again, and forms a quorum with a member that cannot recognise it",
        world=WORLD,
    ),
    Mutant(
        name="later-records-count",
        at="slot_log.transport.handshake:PeerBook.rolled_back",
        old="later[0].began_at < known.durable_record",
        new="hello.durable_record < known.durable_record",
        rule="rule 9",
        why="a copy is accepted once it has written as many other records as it has lost",
        tests=UNIT_TESTS,
    ),
    Mutant(
        name="mark-counts-as-a-vote",
        at="slot_log.wal.segments:SegmentLog._continue_at",
        old="self._durable_through - tail.ends_in_sync_proof",
        new="self._durable_through",
        rule="rule 9",
        why="a copy that lacks one vote is accepted after many starts, because closing its log has added a record",
        tests=UNIT_TESTS,
    ),
)
