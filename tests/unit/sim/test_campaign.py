"""Totals over many seeds: they do not depend on the processes, and many failures end a campaign early."""

from collections import Counter
from itertools import count

from paxos_rsm.sim.campaign import Campaign, play_campaign
from paxos_rsm.sim.failure import SimFailure, SimResult
from paxos_rsm.sim.member_run import MemberRun

RUNS = [MemberRun(seed, 60, {"servers": 2}) for seed in (4, 5, 6)]


def test_a_campaign_is_the_sum_of_its_seeds():
    told = []
    campaign = play_campaign(MemberRun.play, RUNS, jobs=2, progress=lambda so_far: told.append(so_far.seeds))
    alone = [run.play() for run in RUNS]
    assert told == [1, 2, 3]
    assert campaign.events == sum(result.events for result in alone)
    assert campaign.fired == sum((result.fired for result in alone), Counter())
    assert campaign.healed_in_ticks == Counter(result.healed_in_ticks for result in alone)
    assert (campaign.failures, campaign.branches) == ([], {})
    assert campaign.per_processor_s(campaign.events) == campaign.events / campaign.processor_s


def test_branches_are_counted_whoever_plays_what():
    apart, together = (
        play_campaign(MemberRun.play, RUNS, jobs=1, per_process=each, counted=["paxos_rsm.paxos.acceptor"])
        for each in (1, 3)
    )
    assert apart.branches == together.branches
    assert sum(apart.branches.values()) > 0
    assert any(name.startswith("branch: ") for name in apart.unreached)


def test_it_stops_where_enough_have_failed_and_tells_them_in_order():
    def play(run):
        return SimResult(run.seed, failure=None if run.seed % 10 else SimFailure("7", "a hole"))

    runs = (MemberRun(seed, 1, {}) for seed in count(1))
    campaign = play_campaign(play, runs, jobs=3, per_process=7, failures_max=3)
    assert [run.seed for run, _ in campaign.failures] == [10, 20, 30]
    assert campaign.seeds == 30


def test_the_summary_has_the_unit_of_its_kind_of_run():
    assert Campaign(2, events=9000, processor_s=2).summary(1) == (
        "2 seeds, 9,000 events in 1 s, 4,500 events per second and core"
    )
    assert Campaign(2, simulated_s=9, processor_s=2).summary(1) == (
        "2 seeds, 9 simulated seconds in 1 s, 4.5 simulated seconds per second and core"
    )
    assert Campaign().per_processor_s(0) == 0.0
