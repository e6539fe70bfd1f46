"""The clock that limits a pause."""

import pytest

from paxos_rsm.core.replica.kinds.pause_clock import PauseClock
from tests.unit.machines.test_upgrade import members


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
