"""The clock that limits a pause."""

import pytest

from paxos_rsm.machines.upgrade import MemberCode, Members, TermsName
from paxos_rsm.services.upgrade.pause_clock import PauseClock

CODES = {"o": MemberCode(1, 1), "n": MemberCode(2, 2), "N": MemberCode(3, 3)}
"""Old code, and two kinds of new code. A member with `-` is down."""


def members(letters):
    codes = {node: CODES[letter] for node, letter in enumerate(letters) if letter != "-"}
    return Members(codes, {0, 1, 2}, {0, 1, 2}, stopping=set(), quorum=2, terms=TermsName(1))


@pytest.mark.parametrize(
    ("history", "restarts"),
    [
        (["o-n", "oon"], False),
        (["oo-", "oon"], False),
        (["ooo"], False),
        (["onn"], True),
        (["ooN"], True),
        (["ooo", "oon"], True),
    ],
)
def test_only_a_member_with_other_new_code_gives_more_time(history, restarts):
    clock = PauseClock(1000)
    clock.note_members(members("oon"))
    clock.add(1200)
    for letters in history:
        clock.note_members(members(letters))
    assert clock.remaining_ms == (1000 if restarts else 0)
