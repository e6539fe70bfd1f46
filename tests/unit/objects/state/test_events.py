"""Events are part of the state: numbered, undone with their command, and kept in a limited number."""

import pytest

from paxos_rsm.objects import Events, Replicated
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.json_state import state_from_json, state_to_json
from tests.support.raised import raised
from tests.unit.objects.auction import Auction, Bid, TooLow


def test_the_last_events_are_kept_with_their_positions():
    """The auction keeps 3 events. ``after`` returns a start position and the events after it, or None to wait."""
    auction = Auction()
    assert (auction.bids.after(None), auction.bids.after(0)) == ((0, []), None)
    assert [auction.bid("anna", amount) for amount in (1, 2, 3, 4, 5)] == [1, 2, 3, 4, 5]
    assert [bid.amount for bid in auction.bids] == [3, 4, 5]
    assert (
        auction.bids.after(0) == auction.bids.after(2) == (2, [Bid("anna", amount) for amount in (3, 4, 5)])
    )
    assert auction.bids.after(4) == (4, [Bid("anna", 5)])
    assert auction.bids.after(5) is None


def test_positions_jump_after_a_restore_and_the_earlier_events_stay():
    auction = Auction()
    for amount in (1, 2):
        auction.bid("anna", amount)
    resumed = vars(auction)["_journal"].events_resume_at = 2 * 10**15
    assert auction.bids.after(None) == (2, [])
    assert auction.bids.after(2) is None

    assert [auction.bid("anna", amount) for amount in (3, 4)] == [resumed + 1, resumed + 2]
    assert auction.bids.after(0) == (1, [Bid("anna", 2)])
    assert auction.bids.after(2) == (resumed, [])
    assert auction.bids.after(3) == (resumed, [Bid("anna", 3), Bid("anna", 4)])
    definition = definition_of(Auction)
    loaded = state_from_json(definition, state_to_json(definition, auction))
    assert list(loaded["bids"]) == [2, resumed + 1, resumed + 2]

    for amount in (5, 6):
        auction.bid("anna", amount)
    assert [bid.amount for bid in auction.bids] == [4, 5, 6]


def test_large_events_come_in_several_answers():
    """Of three events of 600 kB, the first answer has two, and the next one has the third."""
    auction = Auction()
    for amount in (1, 2, 3):
        auction.bid("a" * 600_000, amount)
    assert [len(auction.bids.after(position)[1]) for position in (0, 2)] == [2, 1]


def test_a_failed_command_sends_nothing():
    auction = Auction()
    for amount in (2, 3, 4, 5):
        auction.bid("anna", amount)
    with pytest.raises(TooLow):
        auction.bid("bert", 1)
    assert auction.bid("bert", 6) == 5  # the position of the event; the failed bid took none
    assert [bid.amount for bid in auction.bids] == [4, 5, 6]


def test_only_a_command_of_an_object_sends_events():
    with pytest.raises(TypeError, match="only a command can change the state"):
        Auction.bids.send(Bid("anna", 1))
    with pytest.raises(TypeError, match=r"Auction.bids: events cannot be replaced"):
        Auction().bids = Events()
    with pytest.raises(ValueError, match="keep=0"):
        Events(keep=0)


class WithoutValue(Replicated):
    bids: Events[Bid]


class WithoutType(Replicated):
    bids = Events()


def test_a_wrong_declaration_is_explained():
    for cls in (WithoutValue, WithoutType):
        reason = raised(TypeError, definition_of, cls)
        assert "bids: declare events in the class, as `bids: Events[TYPE] = Events()`" in reason
