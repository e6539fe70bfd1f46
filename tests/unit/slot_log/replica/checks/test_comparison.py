"""Servers compare state digests every 64 slots. ``Difference`` has the verdict, the members that differ from this one,
the first slot that differs, and the last equal one.
"""

import pytest

from paxos_rsm.paxos.messages import StateDigest
from paxos_rsm.slot_log.replica.checks.comparison import (
    KEPT_MAX,
    PAIRS_MAX,
    UNDECIDED_COMPARISONS,
    Comparison,
    Difference,
    StateVerdict,
    describe_difference,
)

ME, B, C, D, E = 1, 2, 3, 4, 5
THREE = frozenset({ME, B, C})


def digests(through, *, wrong_from=1 << 60, how=1):
    """Returns digests of slots 64, 128, ... up to ``through``. From ``wrong_from`` on they belong to another state."""
    return [
        (slot, (slot if slot < wrong_from else slot + (how << 64)).to_bytes(16, "big"))
        for slot in range(64, through + 1, 64)
    ]


def comparison(mine, **theirs):
    """Returns the comparison of server ME with its own digests, and those of the peers ``b``, ``c``, and so on."""
    found = Comparison(ME)
    found.observe(mine)
    for name, pairs in theirs.items():
        found.heard("abcde".index(name) + 1, StateDigest(tuple(pairs)))
    return found


def test_equal_or_missing_digests_give_no_verdict():
    same = comparison(digests(640), b=digests(512), c=digests(1024))
    assert same.judge(THREE) is None
    assert comparison(digests(640)).judge(THREE) is None
    assert comparison([], b=digests(64)).judge(THREE) is None


def test_a_server_that_differs_from_a_majority_is_the_minority_and_learns_the_first_slot():
    found = comparison(digests(640, wrong_from=256), b=digests(512), c=digests(1024))
    assert found.judge(THREE) == Difference(StateVerdict.MINORITY, (B, C), 256, 192)
    assert found.judge(THREE) is None, "each result is reported once"
    assert found.standing.verdict is StateVerdict.MINORITY
    found.rebuilt()
    found.observe(digests(640)[-1:])
    assert found.judge(THREE) is None


def test_a_server_in_the_majority_names_the_member_that_differs():
    found = comparison(digests(640), b=digests(640), c=digests(640, wrong_from=320))
    assert found.judge(THREE) == Difference(StateVerdict.MAJORITY, (C,), 320, 256)


def test_the_first_slot_is_known_as_far_as_both_remember():
    found = comparison(digests(640, wrong_from=64)[5:], b=digests(640), c=digests(640))
    assert found.judge(THREE) == Difference(StateVerdict.MINORITY, (B, C), 384, 0)


def test_a_member_that_has_rebuilt_its_state_is_equal_again():
    found = comparison(digests(640), b=digests(640), c=digests(640, wrong_from=320))
    assert found.judge(THREE) is not None
    found.observe(digests(768))
    found.heard(C, StateDigest(tuple(digests(768)[-1:])))
    assert found.judge(THREE) == Difference(StateVerdict.EQUAL, (), 0, 0)
    found.heard(B, StateDigest(tuple(digests(768)[-1:])))
    assert found.judge(THREE) is None


@pytest.mark.parametrize("voters", [frozenset({ME, B}), THREE], ids=["two members", "one of three is down"])
def test_without_a_majority_the_verdict_is_undecided_after_several_comparisons(voters):
    found = comparison(digests(640), b=digests(640, wrong_from=640))
    assert [found.judge(voters) for _ in range(UNDECIDED_COMPARISONS - 1)] == [None] * (
        UNDECIDED_COMPARISONS - 1
    )
    assert found.judge(voters) == Difference(StateVerdict.UNDECIDED, (B,), 640, 576)
    found.heard(C, StateDigest(tuple(digests(640))))
    if voters == THREE:
        assert found.judge(voters) == Difference(StateVerdict.MAJORITY, (B,), 640, 576)


def test_a_verdict_needs_a_majority_of_all_voters():
    five = frozenset({ME, B, C, D, E})
    wrong = digests(640, wrong_from=640)
    assert comparison(wrong, b=digests(640), c=digests(640)).judge(five) is None
    found = comparison(wrong, b=digests(640), c=digests(640), d=digests(640), e=wrong)
    assert found.judge(five) == Difference(StateVerdict.MINORITY, (B, C, D), 640, 576)
    # All four differ from each other, so no state has a majority.
    parts = {name: digests(640, wrong_from=640, how=2 + n) for n, name in enumerate("bcde")}
    parted = comparison(wrong, **parts)
    assert {parted.judge(five) for _ in range(UNDECIDED_COMPARISONS)} == {
        None,
        Difference(StateVerdict.UNDECIDED, (B, C, D, E), 640, 576),
    }


def test_a_learner_can_be_the_minority_but_does_not_count_towards_a_majority():
    voters = frozenset({B, C, D})
    learner = comparison(digests(640, wrong_from=128), b=digests(640), c=digests(640))
    assert learner.judge(voters) == Difference(StateVerdict.MINORITY, (B, C), 128, 64)
    voter = comparison(digests(640), b=digests(640, wrong_from=128), c=digests(640, wrong_from=128))
    assert voter.judge(frozenset({ME, D, E})) is None, "the servers that differ are not in the configuration"


def test_new_digests_are_sent_once_and_a_reconnected_peer_gets_all_recent_ones():
    found = comparison(digests(64 * (PAIRS_MAX + 8)))
    first = found.messages({B, C})
    assert [each.to for each in first] == [B, C]
    assert first[0].message == StateDigest(tuple(digests(64 * (PAIRS_MAX + 8))[-PAIRS_MAX:]))
    assert first[0].message is first[1].message
    assert found.messages({B, C}) == []

    found.observe(digests(64 * (PAIRS_MAX + 9)))
    found.peer_up(C)
    new, everything = found.messages({B, C})
    assert new.message == StateDigest(tuple(digests(64 * (PAIRS_MAX + 9))[-1:]))
    assert everything.message == StateDigest(tuple(digests(64 * (PAIRS_MAX + 9))[-PAIRS_MAX:]))
    assert Comparison(ME).messages({B}) == []


def test_what_is_kept_of_a_peer_is_bounded():
    found = comparison(digests(64 * 3), b=digests(64 * (KEPT_MAX + 3), wrong_from=64))
    assert found.judge(THREE) is None, "no slot is left for which both digests are known"


def test_the_message_names_the_differing_members_and_the_slots():
    found = Difference(StateVerdict.MINORITY, (B, C), 256, 192)
    assert (
        "from that of a majority, n2 and n3: the first different digest is that of slot 256, the last equal one that "
        "of slot 192"
    ) in describe_difference(found, {B: "n2", C: "n3"})
