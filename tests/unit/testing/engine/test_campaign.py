"""A campaign reports its failures in order, and ends early if there are many."""

from itertools import count

from paxos_rsm.testing.engine.campaign import run_campaign
from paxos_rsm.testing.engine.failure import SimFailure, SimResult
from paxos_rsm.testing.protocol_sim.member_run import MemberRun


def test_a_campaign_stops_at_failures_max_and_lists_failures_in_order():
    """Every tenth seed fails."""

    def simulate(run):
        return SimResult(run.seed, failure=None if run.seed % 10 else SimFailure("7", "a hole"))

    runs = (MemberRun(seed, 1, {}) for seed in count(1))
    campaign = run_campaign(simulate, runs, jobs=3, per_process=7, failures_max=3)
    assert [run.seed for run, _ in campaign.failures] == [10, 20, 30]
    assert campaign.seeds == 30
