"""A part of `make sim` for every test run. All seeds must pass."""

import pytest

from paxos_rsm.testing.engine.branches import BranchCounter
from paxos_rsm.testing.protocol_sim.member_run import MemberRun
from tests.support.forms import short_or_long

EVENTS = 5000
SEEDS = short_or_long(6, 48)


@pytest.mark.timeout(0)
@pytest.mark.parametrize("seed", range(1, SEEDS + 1))
def test_a_seed_is_green(seed):
    run = MemberRun(seed, EVENTS, {})
    failure = run.simulate().failure
    assert not failure, f"{failure}\n  repeat it with: paxos-rsm sim {run.options} --minimize --trace"


@pytest.mark.slow
@pytest.mark.timeout(0)
def test_many_leases_make_the_timers_rebuild_a_queue():
    with BranchCounter(["paxos_rsm.slot_log.replica.timing.timers"]) as counter:
        (rebuild,) = (name for name in counter.branches if "len(queue.heap)" in name)
        for seed in range(1, 25):
            assert not MemberRun(seed, EVENTS, {"grants": 0.7, "objects": False}).simulate().failure
            if counter.counts[rebuild]:
                break
    assert counter.counts[rebuild]
