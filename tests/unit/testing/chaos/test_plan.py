"""A seed gives the same plan on every machine, and the plan has every kind of fault."""

from zlib import crc32

import pytest

from paxos_rsm.testing.chaos.kinds import kinds_for
from paxos_rsm.testing.chaos.plan import RECOVERY_S, SERVERS, draw_plan

SEEDS = range(20)


@pytest.mark.parametrize("servers", SERVERS)
def test_five_minutes_show_every_kind_at_least_once(servers):
    for seed in SEEDS:
        plan = draw_plan(seed, servers=servers, minutes=5)
        alone = {fault.kind.name for fault in plan.faults if not plan.combined(fault.number)}
        assert alone == {kind.name for kind in kinds_for(servers)}, seed
        assert not plan.not_reached


def test_the_plan_of_seed_1_is_pinned():
    """Seeds in old reports must draw the same plans, in processes with any PYTHONHASHSEED.

    If this test must change, name the change in CHANGELOG.md.
    """
    plan = [
        (fault.kind.name, fault.role, fault.start_s, fault.duration_s, fault.pick, fault.companion_of)
        for fault in draw_plan(1).faults
    ]
    assert plan[0] == ("restart", "follower", 3.0, 1.7, 982526257, None)
    assert (len(plan), crc32(repr(plan).encode())) == (34, 3392642482)


def test_only_selects_the_kinds_and_times_their_number():
    plan = draw_plan(5, only=["leader-kill"], times=50)
    assert [fault.kind.name for fault in plan.faults] == ["leader-kill"] * 50
    assert plan.seconds > plan.faults[-1].end_s + RECOVERY_S - 0.1
    assert not any(plan.combined(fault.number) for fault in plan.faults)
    assert len({fault.pick for fault in plan.faults}) == 50
    assert not plan.not_reached

    # A kind that is named twice counts once.
    several = draw_plan(5, only=["leader-deaf", "leader-mute", "leader-deaf"], times=2)
    assert sorted(fault.kind.name for fault in several.faults) == ["leader-deaf"] * 2 + ["leader-mute"] * 2

    # Without a number, the kind repeats until the time is over.
    filling = draw_plan(5, only=["restart"], minutes=1)
    assert {fault.kind.name for fault in filling.faults} == {"restart"}
    assert 5 < len(filling.faults) < 10
