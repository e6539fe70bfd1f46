"""A part of `make sim` for every test run. All seeds must pass."""

import pytest

from paxos_rsm.lab.sim.member_run import MemberRun
from tests.support.forms import short_or_long

EVENTS = 5000
SEEDS = short_or_long(6, 48)


@pytest.mark.timeout(0)
@pytest.mark.parametrize("seed", range(1, SEEDS + 1))
def test_a_seed_is_green(seed):
    run = MemberRun(seed, EVENTS, {})
    failure = run.simulate().failure
    assert not failure, f"{failure}\n  repeat it with: paxos-rsm sim {run.options} --minimize --trace"
