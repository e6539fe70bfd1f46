"""The oracle checks the Paxos rules. Each test breaks one rule, next to the closest legal case."""

import pytest

from paxos_rsm.paxos.messages import (
    Accept,
    Accepted,
    CatchUp,
    Decide,
    Heartbeat,
    Prepare,
    Promise,
    ReadRequest,
)
from paxos_rsm.paxos.ready import (
    Write,
    WriteAccepted,
    WriteCompacted,
    WriteDecided,
    WriteDecidedThrough,
    WritePromise,
)
from paxos_rsm.paxos.types import NO_BALLOT, Batch, Noop
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.testing.checks.oracle import DiskModel, Oracle
from tests.unit.testing.checks.story import FIRST, GENESIS, A, B, C, Story, X, Y, ballot
from tests.unit.testing.protocol_sim.helpers import broken


@pytest.fixture
def story():
    """Servers A, B and C (1, 2 and 3) that have chosen the genesis entry in slot 1, in ballot ``FIRST``."""
    return Story()


def test_the_genesis_needs_every_initial_member_and_later_slots_a_quorum():
    story = Story(formed=False)
    story.vote(1, FIRST, GENESIS, [A, B])
    assert (story.oracle.chosen, story.oracle.configuration) == ({}, None)
    story.vote(2, FIRST, X)  # no configuration governs this slot yet
    assert not story.oracle.chosen
    story.vote(1, FIRST, GENESIS, [C])
    assert story.oracle.chosen == {1: GENESIS, 2: X}
    assert story.oracle.configuration == GENESIS.configuration
    story.vote(3, FIRST, X, [A])
    assert 3 not in story.oracle.chosen
    story.vote(3, FIRST, X, [C])
    assert story.oracle.chosen[3] == X


def test_slots_are_judged_in_their_order():
    story = Story()
    story.vote(3, FIRST, X)
    # Slot 2 is not decided, so the configuration of slot 3 is unknown.
    assert story.oracle.chosen_through == 1
    assert 3 not in story.oracle.chosen
    story.vote(2, ballot(2), Y, [A, B])
    assert story.oracle.chosen_through == 3
    assert story.oracle.chosen[3] == X


def test_votes_of_two_ballots_do_not_add_up(story):
    story.vote(2, FIRST, X, [A])
    story.vote(2, ballot(2), X, [B])
    assert 2 not in story.oracle.chosen


def test_a_vote_counts_from_the_moment_it_is_durable(story):
    for host in (A, B):
        story.disks[host].unsynced.append(WriteAccepted(2, FIRST, X))
    story.oracle.synced(story.disks[A])
    assert 2 not in story.oracle.chosen
    story.oracle.synced(story.disks[B])
    assert story.oracle.chosen[2] == X


class TestRule1:
    """One value per slot."""

    def test_a_decided_entry_may_not_change_on_disk(self, story):
        story.chosen(2, X)
        disk = story.disks[C]
        disk.write(WriteDecided(2, X))
        disk.write(WriteDecided(2, X))
        with broken("1", "slot 2 was decided on the disk of 3 and changes"):
            disk.write(WriteDecided(2, Y))

    def test_a_vote_in_the_decided_prefix_may_not_be_replaced_by_another_decision(self, story):
        disk = story.disks[C]
        disk.write(WriteAccepted(2, FIRST, X))
        disk.write(WriteAccepted(3, FIRST, X))
        disk.write(WriteDecidedThrough(2))
        disk.write(WriteDecided(3, Y))  # there was only a vote, and another value was decided
        disk.write(WriteDecided(2, X))
        with broken("1", "slot 2 was decided"):
            disk.write(WriteDecided(2, Y))

    def test_a_vote_in_the_decided_prefix_may_not_change_in_a_higher_ballot(self, story):
        disk = story.disks[C]
        for slot in (2, 3):
            disk.write(WriteAccepted(slot, FIRST, X))
        disk.write(WriteDecidedThrough(2))
        disk.write(WriteAccepted(3, ballot(2), Y))
        disk.write(WriteAccepted(2, ballot(2), X))
        with broken("1", "slot 2 on the disk of 3 was decided and changes"):
            disk.write(WriteAccepted(2, ballot(3), Y))

    def test_a_vote_in_a_decided_slot_keeps_it_decided_and_raises_the_promise(self, story):
        disk = story.disks[C]
        disk.write(WriteDecided(2, X))
        disk.write(WriteAccepted(2, ballot(4), X))
        assert disk.votes[2] == (None, X)  # a decided entry has no ballot
        assert disk.promised == ballot(4)

    def test_a_slot_may_not_be_decided_before_a_quorum_has_voted(self, story):
        story.vote(2, FIRST, X, [A])
        with broken("1", "3 considers slot 2 decided, but no quorum has it on disk"):
            story.writes(C, WriteDecided(2, X))

    def test_only_the_chosen_entry_may_be_written_as_decided(self, story):
        story.chosen(2, X)
        story.chosen(3, X)
        story.writes(C, WriteDecided(2, X))
        with broken("1", "decided in slot 3, not"):
            story.writes(C, WriteDecided(3, Y))

    def test_the_decided_prefix_may_not_include_an_unchosen_vote(self, story):
        story.vote(2, FIRST, X, [A, C])
        story.vote(3, FIRST, X, [C])
        story.writes(C, WriteDecidedThrough(2))
        with broken("1", "3 considers slot 3 decided"):
            story.writes(C, WriteDecidedThrough(3))

    def test_the_decided_prefix_may_not_include_a_vote_for_another_entry(self, story):
        story.vote(2, FIRST, X, [A, B])
        story.disks[C].votes[2] = FIRST, Y  # a normal write would break rule 2 first
        with broken("1", "in slot 2, not"):
            story.writes(C, WriteDecidedThrough(2))

    def test_only_chosen_entries_are_applied(self, story):
        """``applies`` takes the server, its last applied slot, the next slot and the entry."""
        story.vote(2, FIRST, X, [A])
        story.oracle.applies(C, 0, 1, GENESIS)
        with broken("1", "3 considers slot 2 decided"):
            story.oracle.applies(C, 1, 2, X)
        story.vote(2, FIRST, X, [B])
        with broken("1", "in slot 2, not"):
            story.oracle.applies(C, 1, 2, Y)
        story.oracle.applies(C, 1, 2, X)
        assert story.oracle.applied_through == 2

    def test_a_promise_may_report_only_the_chosen_entry_as_decided(self, story):
        story.chosen(2, X)
        story.promise(ballot(2, B))
        story.says(C, Promise(ballot(2, B), 2, None, (), ((2, X),)))
        with broken("1", "in slot 2, not"):
            story.says(C, Promise(ballot(2, B), 2, None, (), ((2, Y),)))


class TestRule2:
    """A ballot is used by one proposer, once."""

    def test_a_disk_may_hold_only_one_entry_per_ballot_and_slot(self, story):
        disk = story.disks[C]
        disk.write(WriteAccepted(2, FIRST, X))
        disk.write(WriteAccepted(2, FIRST, X))
        disk.write(WriteAccepted(3, FIRST, Y))
        with broken("2", "slot 2 on the disk of 3 gets a second entry in ballot"):
            disk.write(WriteAccepted(2, FIRST, Y))

    def test_only_the_owner_of_a_ballot_may_use_it(self, story):
        story.promise(ballot(2, B))
        for node, message in (
            (B, Prepare(ballot(2, B), 2)),
            (B, Accept(ballot(2, B), 2, X, 0)),
            (A, Heartbeat(FIRST, True, True, 0, 0, frozenset(), FIRST)),
            (A, Decide(FIRST, 1)),
        ):
            story.says(node, message)
            with broken("2", "3 uses ballot"):
                story.says(C, message)

    def test_the_heartbeat_of_a_follower_may_name_the_ballot_of_its_leader(self, story):
        """The oracle does not raise."""
        story.says(B, Heartbeat(FIRST, False, True, 1, 0, frozenset(), FIRST))

    def test_a_ballot_is_not_used_again_after_a_restart(self, story):
        mine = ballot(2, B)
        story.promise(mine)
        story.says(B, Prepare(mine, 2), boot=4)
        story.says(B, Prepare(mine, 5), Accept(mine, 2, X, 0), boot=4)
        story.promise(ballot(3, B))
        story.says(B, Prepare(ballot(3, B), 2), boot=5)
        with broken("2", "again after a restart"):
            story.says(B, Prepare(mine, 2), boot=5)
        assert story.oracle.ballots == {FIRST: (A, 1), mine: (B, 4), ballot(3, B): (B, 5)}

    def test_only_one_entry_may_be_proposed_per_ballot_and_slot(self, story):
        story.says(A, Accept(FIRST, 2, X, 0))
        story.says(A, Accept(FIRST, 2, Batch(b"x"), 0), Accept(FIRST, 3, Y, 0))  # sent again
        with broken("2", "two entries are proposed in slot 2 of ballot"):
            story.says(A, Accept(FIRST, 2, Y, 0))


class TestRule3:
    """Promises and votes never go back to a lower ballot."""

    def test_a_promise_may_not_go_back_to_a_lower_ballot(self, story):
        disk = DiskModel(C)
        disk.write(WritePromise(ballot(2)))
        disk.write(WritePromise(ballot(2)))
        disk.write(WritePromise(ballot(2, B)))
        with broken("3", "the promise on the disk of 3 goes from"):
            disk.write(WritePromise(ballot(2)))

    def test_a_vote_raises_the_promise_and_none_is_below_it(self, story):
        disk = DiskModel(C)
        disk.write(WriteAccepted(2, ballot(3), X))
        assert disk.promised == ballot(3)
        disk.write(WriteAccepted(5, ballot(3), X))
        with broken("3", "the promise on the disk of 3 goes from"):
            disk.write(WriteAccepted(4, ballot(2), X))

    def test_a_vote_may_not_go_back_to_a_lower_ballot(self, story):
        disk = DiskModel(C)
        disk.write(WriteAccepted(2, ballot(3), X))
        disk.promised = NO_BALLOT  # even if the promise were withdrawn, the vote must stay
        with broken("3", "slot 2 on the disk of 3 goes from ballot"):
            disk.write(WriteAccepted(2, ballot(2), X))
        disk.write(WriteAccepted(2, ballot(4), Y))
        assert disk.votes[2] == (ballot(4), Y)

    def test_the_decided_prefix_may_not_shrink(self, story):
        disk = DiskModel(C)
        for slot in (1, 2, 3):
            disk.write(WriteAccepted(slot, FIRST, X))
        disk.write(WriteDecidedThrough(2))
        disk.write(WriteDecidedThrough(2))
        disk.write(WriteDecidedThrough(3))
        with broken("3", "the decided slot on the disk of 3 goes from 3 to 2"):
            disk.write(WriteDecidedThrough(2))


class TestRule4:
    """Messages report only durable writes, and durable writes are not lost."""

    WRITES: tuple[Write, ...] = (
        WritePromise(ballot(2)),
        WriteAccepted(2, ballot(2), X),
        WriteAccepted(3, ballot(2), Y),
        WriteDecidedThrough(1),
        WritePromise(ballot(3)),
    )

    @pytest.mark.parametrize("kept", range(len(WRITES) + 1))
    def test_any_prefix_of_the_unsynced_writes_may_be_recovered(self, story, kept):
        """``recovered`` returns the number of lost writes."""
        disk, found = story.disks[C], Recovered()
        for write in (WritePromise(FIRST), WriteAccepted(1, FIRST, GENESIS), *self.WRITES[:kept]):
            found.apply(write)
        disk.unsynced += self.WRITES
        assert story.oracle.recovered(disk, found) == len(self.WRITES) - kept
        assert disk.unsynced == []
        assert disk.matches(found)

    def test_a_damaged_vote_for_a_decided_slot_may_leave_an_older_one(self, story):
        story.vote(2, FIRST, X, [A, B, C])
        disk, found = story.disks[C], Recovered()
        again = WriteAccepted(2, ballot(2), X)
        for write in (WriteAccepted(1, FIRST, GENESIS), WriteAccepted(2, FIRST, X), WriteDecidedThrough(2)):
            found.apply(write)
        found.lose(2, ballot(2))
        assert not found.unreadable
        disk.unsynced += [WriteDecidedThrough(2), again, WritePromise(ballot(3))]
        assert story.oracle.recovered(disk, found) == 1
        assert disk.promised == ballot(2)

    def test_a_recovered_vote_counts(self, story):
        story.vote(2, ballot(2), X, [A])
        story.disks[C].unsynced += self.WRITES[:2]
        found = Recovered()
        for write in (WriteAccepted(1, FIRST, GENESIS), *self.WRITES[:2]):
            found.apply(write)
        story.oracle.recovered(story.disks[C], found)
        assert story.oracle.chosen[2] == X

    @pytest.mark.parametrize(
        "held",
        [
            (),  # everything is lost
            (WritePromise(FIRST),),  # a synced vote is lost
            # a write in the middle is lost
            (WriteAccepted(1, FIRST, GENESIS), WriteAccepted(2, ballot(2), X), WriteDecidedThrough(1)),
            (WriteAccepted(1, FIRST, GENESIS), WritePromise(ballot(9))),  # this was never written
            (WriteAccepted(1, FIRST, GENESIS), WriteDecidedThrough(1)),  # the order is reversed
        ],
    )
    def test_recovering_anything_but_a_prefix_of_the_writes_is_reported(self, story, held):
        disk, found = story.disks[C], Recovered()
        for write in held:
            found.apply(write)
        disk.unsynced += self.WRITES
        with broken("4", "the log of 3 came back with promise"):
            story.oracle.recovered(disk, found)

    def test_a_prepare_needs_the_durable_promise_of_its_sender(self, story):
        mine = ballot(2, B)
        story.disks[B].unsynced.append(WritePromise(mine))
        with broken("4", "2 prepares"):
            story.says(B, Prepare(mine, 2))
        story.oracle.synced(story.disks[B])
        story.says(B, Prepare(mine, 2))

    def test_a_promise_must_be_durable_before_it_is_sent(self, story):
        promise_message = Promise(ballot(2, B), 2, None, (), ())
        with broken("4", "3 claims a promise"):
            story.says(C, promise_message)
        story.promise(ballot(3, A), [C])  # the later, higher promise includes the lower one
        story.says(C, promise_message)

    def test_a_promise_may_report_only_votes_that_were_on_disk(self, story):
        story.vote(2, FIRST, X, [C])
        story.promise(ballot(2, B))
        story.says(C, Promise(ballot(2, B), 2, None, ((2, FIRST, X),), ()))
        for slot, in_ in ((3, FIRST), (2, ballot(2, B))):
            with broken("4", f"3 reports a vote in slot {slot} that was never on its disk"):
                story.says(C, Promise(ballot(2, B), 2, None, ((2, FIRST, X), (slot, in_, X)), ()))

    def test_a_vote_that_was_replaced_since_may_still_be_reported(self, story):
        story.vote(2, FIRST, X, [C])
        story.chosen(2, Y, ballot(2, A))
        story.writes(C, WritePromise(ballot(3, B)), WriteDecided(2, Y))
        story.says(C, Promise(ballot(3, B), 2, None, ((2, FIRST, X),), ()))

    def test_a_vote_must_be_durable_before_it_is_sent(self, story):
        story.says(A, Accept(FIRST, 2, X, 0))
        story.disks[C].unsynced.append(WriteAccepted(2, FIRST, X))
        with broken("4", "3 claims a vote in slot 2 that is not on its disk"):
            story.says(C, Accepted(FIRST, (2,)))
        story.oracle.synced(story.disks[C])
        story.says(C, Accepted(FIRST, (1, 2)))
        with broken("4", "a vote in slot 3"):
            story.says(C, Accepted(FIRST, (2, 3)))

    def test_a_vote_in_a_ballot_that_was_not_promised_is_reported(self, story):
        with broken("4", "its disk has promised"):
            story.says(C, Accepted(ballot(2, A), (1,)))

    def test_a_decided_slot_is_voted_for_without_being_written_again(self, story):
        story.chosen(2, X)
        story.chosen(3, X)
        later = ballot(2, A)
        story.promise(later)
        story.writes(C, WriteDecided(2, X))
        story.writes(B, WriteDecidedThrough(2))
        story.says(A, Accept(later, 2, X, 0))
        story.says(C, Accepted(later, (2,)))  # learned as decided
        story.says(B, Accepted(later, (2,)))  # a vote of an earlier ballot, below the mark
        story.says(A, Accept(later, 3, X, 0))
        with broken("4", "2 claims a vote in slot 3"):
            story.says(B, Accepted(later, (3,)))  # a vote of an earlier ballot, above the mark

    def test_a_vote_for_another_entry_than_the_decided_one_is_reported(self, story):
        story.chosen(2, X)
        story.writes(C, WriteDecided(2, X), WritePromise(ballot(2, A)))
        story.oracle._proposed[2][ballot(2, A)] = Y  # a real proposal would break rule 5 first
        with broken("4", "3 claims a vote in slot 2"):
            story.says(C, Accepted(ballot(2, A), (2,)))


class TestRule5:
    """The choice of a value in phase 1."""

    def test_a_higher_ballot_must_propose_the_chosen_entry(self, story):
        story.chosen(2, X)
        story.says(B, Accept(ballot(2, B), 2, X, 0))
        with broken("5", "is chosen"):
            story.says(B, Accept(ballot(3, B), 2, Y, 0))

    def test_a_lower_ballot_may_still_propose_another_entry(self, story):
        story.chosen(2, X, ballot(2, B))
        story.says(A, Accept(FIRST, 2, Y, 0))
        assert story.oracle.chosen[2] == X

    def test_choosing_an_entry_that_a_higher_ballot_contradicts_is_reported(self, story):
        story.says(C, Accept(ballot(3, C), 2, Y, 0))
        story.says(C, Accept(ballot(3, C), 3, X, 0))
        story.vote(3, FIRST, X, [A, B])
        with broken("5", "proposed Batch(data=b'y') in slot 2"):
            story.vote(2, FIRST, X, [A, B])

    def test_long_entries_are_shortened_in_the_message(self, story):
        story.chosen(2, Batch(b"x" * 500))
        with pytest.raises(Exception, match=r"Batch\(data=b'x{30,80}\.\.\. is chosen"):
            story.says(B, Accept(ballot(2, B), 2, Noop(), 0))

    @pytest.mark.parametrize(
        "promise_message",
        [
            Promise(ballot(2, B), 2, None, ((2, FIRST, X), (3, FIRST, Y)), ()),
            Promise(ballot(2, B), 3, None, ((3, FIRST, Y),), ()),  # only covers slots from 3 on
            Promise(ballot(2, B), 2, 2, ((2, FIRST, X),), ()),  # only covers slots up to 2
            Promise(ballot(2, B), 2, None, ((3, FIRST, Y),), (), compacted_through=2),
            Promise(ballot(2, B), 2, None, ((2, FIRST, X),), (), unreadable=(3,)),
            Promise(ballot(2, B), 2, None, ((3, FIRST, Y),), ((2, X),)),  # decided instead of accepted
        ],
    )
    def test_a_promise_with_all_votes_in_the_slots_that_it_covers_passes(self, story, promise_message):
        """C has voted in the slots 2 and 3.

        A Promise has the ballot, first and last slot, votes and decided entries.
        """
        story.vote(2, FIRST, X, [A, C])
        story.vote(3, FIRST, Y, [C])
        story.promise(ballot(2, B))
        story.says(C, promise_message)

    @pytest.mark.parametrize(
        ("promise_message", "slot"),
        [
            (Promise(ballot(2, B), 2, None, ((2, FIRST, X),), ()), 3),
            (Promise(ballot(2, B), 2, 3, ((3, FIRST, Y),), ()), 2),
            (Promise(ballot(2, B), 3, 3, (), ()), 3),
            (Promise(ballot(2, B), 2, None, (), (), compacted_through=2), 3),
            (Promise(ballot(2, B), 2, None, ((3, FIRST, Y),), (), unreadable=(3,)), 2),
        ],
    )
    def test_a_promise_that_omits_a_covered_vote_is_reported(self, story, promise_message, slot):
        story.vote(2, FIRST, X, [A, C])
        story.vote(3, FIRST, Y, [C])
        story.promise(ballot(2, B))
        with broken("5", f"3 covers slot {slot} in its promise but omits its vote there"):
            story.says(C, promise_message)

    def test_a_promise_may_omit_what_was_written_after_it(self, story):
        story.chosen(2, X)
        story.chosen(3, Y)
        story.promise(ballot(2, B))
        story.vote(2, ballot(2, B), X, [C])
        story.writes(C, WriteDecided(3, Y))
        story.says(C, Promise(ballot(2, B), 2, None, (), ()))


class TestRule6:
    """A watermark names slots, not values."""

    def test_no_kind_of_message_may_announce_an_unchosen_slot_as_decided(self):
        for message in (
            Accept(FIRST, 5, X, 3),
            Decide(FIRST, 3),
            Heartbeat(FIRST, True, True, 3, 0, frozenset(), FIRST),
        ):
            story = Story()
            story.chosen(2, X)
            with broken("6", "includes slot 3, which is not chosen"):
                story.says(A, message)
            story.chosen(3, X)
            story.says(A, message)

    def test_a_leader_may_not_announce_a_slot_that_it_lost(self, story):
        """The leader learned that another value was decided than the one it had proposed."""
        story.says(A, Accept(FIRST, 2, X, 1))
        story.chosen(2, Y, ballot(2, B))
        with broken("6", "includes slot 2, which it lost"):
            story.says(A, Decide(FIRST, 2))
        story.says(B, Decide(ballot(2, B), 2))

    def test_a_leader_may_announce_a_slot_that_an_earlier_ballot_chose(self, story):
        story.chosen(2, X)
        story.promise(ballot(2, B))
        story.says(B, Heartbeat(ballot(2, B), True, True, 2, 0, frozenset(), ballot(2, B)))

    def test_a_follower_may_not_report_more_slots_than_are_chosen(self, story):
        story.chosen(2, X)
        story.says(C, Heartbeat(FIRST, False, True, 2, 0, frozenset(), FIRST))
        with broken("6", "3 reports 3 as decided, but only 2 are chosen"):
            story.says(C, Heartbeat(FIRST, False, True, 3, 0, frozenset(), FIRST))


class TestRule7:
    """Slots are applied in order, each once."""

    def test_skipping_or_repeating_a_slot_is_reported(self, story):
        """``applies`` takes the server, its last applied slot, the next slot and the entry."""
        for slot in (2, 3, 4):
            story.chosen(slot, X)
        story.oracle.applies(C, 0, 1, GENESIS)
        story.oracle.applies(C, 1, 2, X)
        for slot in (1, 2, 4):
            with broken("7", f"3 was told to apply slot {slot} after 2"):
                story.oracle.applies(C, 2, slot, X)
        story.oracle.applies(A, 0, 1, GENESIS)
        assert story.oracle.applied_through == 2

    def test_the_decided_prefix_may_not_have_a_hole(self, story):
        for slot in (2, 4):
            story.vote(slot, FIRST, X)
        story.writes(C, WriteDecidedThrough(2))
        with broken("7", "the disk of 3 marks slots up to 4 as decided but does not have slot 3"):
            story.writes(C, WriteDecidedThrough(4))


def test_rule_8_reads_see_what_was_applied_before_they_were_asked(story):
    """``reads`` takes the server, the highest slot applied anywhere at the request, and the slot of the read."""
    story.oracle.reads(C, 5, 5)
    story.oracle.reads(C, 5, 6)
    with broken("8", "3 serves a read at slot 4, but 5 had been applied when it was asked"):
        story.oracle.reads(C, 5, 4)


def test_rule_8_the_number_of_a_read_is_not_used_again_after_a_restart(story):
    story.says(B, ReadRequest(7), boot=4)
    story.says(B, ReadRequest(7), boot=4)
    story.says(C, ReadRequest(7), boot=5)
    with broken("8", "again after a restart"):
        story.says(B, ReadRequest(7), boot=5)


def test_rule_9_nothing_is_proposed_before_the_genesis_is_chosen():
    story = Story(formed=False)
    story.promise(FIRST)
    story.says(A, Accept(FIRST, 1, GENESIS, 0))
    story.vote(1, FIRST, GENESIS, [A, B])
    with broken("9", "slot 2 is proposed before the genesis entry is chosen"):
        story.says(A, Accept(FIRST, 2, X, 0))
    story.vote(1, FIRST, GENESIS, [C])
    story.says(A, Accept(FIRST, 2, X, 0))


def test_a_bad_message_after_repeated_good_ones_is_reported(story):
    with broken("2", "3 uses ballot"):
        story.says(C, CatchUp(1, 5), CatchUp(1, 5), Decide(FIRST, 0))


def test_what_is_written_before_a_compaction_is_durable_with_it():
    story = Story()
    story.vote(2, FIRST, X)
    disk = story.disks[A]
    writes = [WriteDecidedThrough(2), WriteCompacted(2), WriteAccepted(3, FIRST, Y)]
    disk.unsynced += writes
    story.oracle.appended(disk, writes)
    assert disk.compacted_through == 2
    assert disk.unsynced == writes[2:]


def test_servers_with_different_digests_after_the_same_slot_are_reported():
    oracle = Oracle()
    oracle.digest(A, 2, b"one")
    oracle.digest(B, 2, b"one")
    oracle.digest(B, 3, b"other")
    with broken("7", "1 has another state than others after slot 3"):
        oracle.digest(A, 3, b"one")
