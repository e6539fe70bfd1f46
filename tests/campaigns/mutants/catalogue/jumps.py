"""Bugs that let a restored or rescued store reuse the revisions that it has lost."""

from tests.campaigns.mutants.mutant import Mutant

RULE = "a revision names one change, in every cluster"

JUMPS = (
    Mutant(
        name="no-jump",
        at="store.machine.store_snapshot:Restored.bumped",
        old="store.must_jump = True",
        new="store.must_jump = False",
        rule=RULE,
        why="fencing tokens repeat after a restore",
        program="disasters",
    ),
    Mutant(
        name="rescue-without-a-jump",
        at="server.bootstrap.forcing:Survivor.force",
        old="replayed.interfaces.jumping.mark_for_jump()",
        new="pass",
        rule=RULE,
        why="fencing tokens repeat after a rescue",
        program="disasters",
    ),
    Mutant(
        name="jump-passes-the-clock",
        at="store.revision_jumps:revision_after_jump",
        old="if TIMED_REVISION_MIN <= revision < time_us:",
        new="if False:",
        rule=RULE,
        why="the third of three quick restores repeats the revisions of the second",
        program="disasters",
    ),
    Mutant(
        name="watch-continues-from-a-gap",
        at="server.etcd.watch.watch_hub:WatchHub._end_if_lost",
        old="gap is not None and",
        new="False and",
        rule="a watch misses no change",
        why="a cache keeps a value that the restore has lost",
        program="disasters",
    ),
    Mutant(
        name="watch-of-a-key-skips-a-gap",
        at="client.watches.watch_stream:_has_missed_nothing",
        old="if may_be_lost(seen, compacted):",
        new="if False:",
        rule="a watch misses no change",
        why="the key looks unchanged, but its consumer knows a lost value",
        program="disasters",
    ),
    Mutant(
        name="read-before-the-jump",
        at="slot_log.replica.pending_reads:PendingReads.serve",
        old="if must_jump:",
        new="if False:",
        rule="the revision of linearizable reads never decreases",
        why="a cache loads the backup's revision, and takes lost revisions for future ones",
        program="disasters",
    ),
)
