"""Which results stand if the members' records differ, and whose state a blocked member may copy."""

import pytest

from paxos_rsm.paxos.messages import ResultRecords
from paxos_rsm.slot_log.datadir.results_file import ResultRecord, Weight
from paxos_rsm.slot_log.replica.replays.peer_results import PeerResults, packed
from paxos_rsm.slot_log.replica.replays.result_votes import is_overruled

WEIGHTS = {"?": Weight.TENTATIVE, "l": Weight.LATE, "g": Weight.GIVEN, "!": Weight.ACCEPTED}
SLOTS = range(5, 8)


def records_in(text):
    """Reads words such as ``Xg``, which have a result and its weight. The numbers are the slots from 5 on."""
    words = enumerate(text.split(), SLOTS.start)
    return {slot: ResultRecord(ord(word[0]), WEIGHTS[word[1]]) for slot, word in words if word != "-"}


@pytest.mark.parametrize(
    ("text", "standing"),
    [
        pytest.param("Xg Xg Y? Y? Y?", "X", id="replays never outvote an answer"),
        pytest.param("Xg Yl Yl Y?", "X", id="nor do members that have caught up"),
        pytest.param("Xl Y? Y?", "X", id="a state that queries have shown"),
        pytest.param("Xg Yg Yg", "Y", id="a majority of answers"),
        pytest.param("Xg Yg Yl", "Y", id="a lighter record breaks a tie"),
        pytest.param("Xg Xg Y!", "Y", id="the operator's word"),
        pytest.param("Xg Y?", "X", id="two results may be a changed setting"),
        pytest.param("Xg Y? Z?", "XYZ", id="three results vary"),
        pytest.param("Xg Yg Z? Z?", "XYZ", id="no two answers agree"),
    ],
)
def test_standing_results(text, standing):
    records = list(records_in(text).values())
    assert {chr(each.checksum) for each in records if not is_overruled(each.checksum, records)} == set(
        standing
    )


def reported(*reports):
    """Each report has the records of a peer and its applied slot. The peers are numbered from 1."""
    peers = PeerResults()
    for peer, (text, applied_slot) in enumerate(reports, 1):
        for page in SLOTS[:2], SLOTS[2:]:
            peers.note(peer, ResultRecords(page.start, packed(records_in(text), page), applied_slot, False))
    return peers


@pytest.mark.parametrize(
    ("reports", "sources"),
    [
        pytest.param([("Ag Bg Cg", 7), ("Ag Bg Cg", 0)], {1}, id="only a peer with a state"),
        pytest.param([("Ag Bg -", 6)], set(), id="it has not applied the last slot"),
        pytest.param([("Ag Yl Cl", 9)], set(), id="it differs between the first and the last slot"),
        pytest.param([("- - -", 9), ("Ag Y? -", 0)], {1}, id="it has installed a snapshot"),
        pytest.param([("- - -", 9), ("Ag Yl Cl", 9)], set(), id="that snapshot may be wrong"),
        pytest.param([("Ag Yg Cg", 9), ("Ag Yg Cg", 9)], {1, 2}, id="this member was outvoted"),
    ],
)
def test_sources(reports, sources):
    assert reported(*reports).sources(SLOTS, records_in("Ag Bg Cg")) == sources


def test_a_peer_that_goes_down_is_no_source_but_its_records_stand():
    peers = reported(("Ag Bg Cg", 7))
    peers.note_down(1)
    assert not peers.sources(SLOTS, {})
    assert peers.records(5) == {1: records_in("Ag")[5]}
