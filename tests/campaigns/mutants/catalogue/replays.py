"""The check that a replay repeats its results."""

from tests.campaigns.mutants.mutant import Mutant

RULE = "checking a replay"
CHECK = "slot_log.replica.replays.replay_check:ReplayCheck"
TESTS = "tests/unit/services/upgrade/test_replay_check.py"
RAW = "tests/unit/slot_log/replica/replays/test_raw_machine.py"
VOTES = "tests/unit/slot_log/replica/replays/test_result_votes.py"

REPLAYS = (
    Mutant(
        name="replay-unchecked",
        at=f"{CHECK}.admit",
        old="earlier.checksum == checksum",
        new="True",
        rule=RULE,
        why="a member serves other results after a crash and a changed setting",
        program="replays",
    ),
    Mutant(
        name="raw-results-unchecked",
        at="machines.sessions:SessionMachine.take_results",
        old='crc32(result, crc32(b"+", checksum))',
        new='crc32(b"+", checksum)',
        rule=RULE,
        why="a raw state machine serves other results after a crash and a changed setting",
        tests=(f"{RAW}::test_all_members_wait_until_one_has_the_earlier_setting",),
    ),
    Mutant(
        name="replay-leaves-a-lost-snapshot",
        at="slot_log.replica.driver.snapshot_keeper:SnapshotKeeper.take",
        old=" or self._can_save()",
        new="",
        rule=RULE,
        why="a member whose snapshot is deleted during its replay has its state only in memory",
        tests=(f"{RAW}::test_a_lost_snapshot_is_replaced_even_during_the_replay",),
    ),
    Mutant(
        name="torn-result-counts",
        at="slot_log.datadir.results_file:ResultsFile.read_all",
        old="and seal == self._seal(slot, checksum, weight, entry_crc)",
        new="",
        rule=RULE,
        why="a damaged record of results refuses a correct service",
        program="replays",
    ),
    Mutant(
        name="varying-results-bind",
        at="slot_log.replica.replays.result_votes:_all_differ",
        old="len({each.checksum for each in records}) == len(records)",
        new="False",
        rule=RULE,
        why="a process ID in a response keeps all members down after a crash",
        program="replays",
    ),
    Mutant(
        name="missed-command-unchecked",
        at=f"{CHECK}._is_overruled",
        old="len(records) > 1 and",
        new="earlier is not None and",
        rule=RULE,
        why="a member that has missed a command serves another result than the others have given",
        program="replays",
    ),
    Mutant(
        name="replays-outvote-answers",
        at="slot_log.replica.replays.result_votes:_support",
        old="[weights.count(weight) for weight in DECIDING_WEIGHTS]",
        new="[len(weights)]",
        rule=RULE,
        why="members with a changed setting outvote the one that has answered the caller",
        tests=(f"{VOTES}::test_standing_results",),
    ),
    Mutant(
        name="contradicting-state-copied",
        at="slot_log.replica.replays.peer_results:PeerResults.sources",
        old="if overruled & with_state",
        new="if False",
        rule=RULE,
        why="a blocked member gives up the only record of an answer for a state without it",
        tests=(f"{VOTES}::test_sources",),
    ),
    Mutant(
        name="result-of-another-entry-counts",
        at=f"{CHECK}.admit",
        old="or earlier.entry_crc != entry_crc",
        new="",
        rule=RULE,
        why="a copy of a running member's directory refuses its own new commands",
        tests=(f"{TESTS}::test_the_record_of_another_entry_does_not_count",),
    ),
    Mutant(
        name="caught-up-results-stay-tentative",
        at=f"{CHECK}.note_caught_up",
        old="Weight.LATE",
        new="Weight.TENTATIVE",
        rule=RULE,
        why="a second crash changes the state that queries have shown after the first",
        tests=(f"{TESTS}::test_results_of_a_start_bind_once_the_member_has_served_them",),
    ),
    Mutant(
        name="exceptions-unrecorded",
        at="machines.slot_results:SlotResults.note_exception",
        old='crc32(b"-", self._checksum)',
        new="self._checksum",
        rule=RULE,
        why="a replay silently drops a scheduled command that now raises",
        tests=(f"{TESTS}::test_a_lone_member_names_the_method_and_loses_nothing",),
    ),
    Mutant(
        name="text-of-a-failure-recorded",
        at="services.messages.calls:essence_of",
        old='b"code %d" % decode_result(result).code',
        new="result",
        rule=RULE,
        why="a library's reworded error keeps a lone member down",
        tests=(f"{TESTS}::test_the_text_of_a_failure_may_change",),
    ),
    Mutant(
        name="rescue-ignores-results",
        at="server.bootstrap.forcing:_ResultCheck.after",
        old="earlier.checksum != checksum",
        new="False",
        rule=RULE,
        why="a rescue in a shell without the server's variables changes acknowledged results",
        tests=(f"{TESTS}::test_a_rescue_refuses_other_results_and_changes_nothing",),
    ),
)
