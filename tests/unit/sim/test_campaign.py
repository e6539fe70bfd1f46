"""Totals over many seeds: they do not depend on the processes, and many failures end a campaign early."""

import gc
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.sim import campaign as campaign_module
from paxos_rsm.sim.campaign import STRETCH_SEEDS, Campaign, play_campaign, play_stretch
from paxos_rsm.sim.failure import SimFailure
from paxos_rsm.sim.simulation import run_seed


def sums(campaign):
    """Returns all totals that do not depend on the speed of the machine."""
    return (
        campaign.seeds,
        campaign.events,
        campaign.fired,
        campaign.branches,
        campaign.failures,
        campaign.healed_in_ticks,
    )


def test_a_stretch_is_its_seeds():
    changes = {"servers": 3}
    stretch = play_stretch(4, 5, 150, changes, counts_branches=False)
    alone = [run_seed(seed, events=150, changes=changes) for seed in (4, 5)]
    assert stretch.seeds == 2
    assert stretch.events == sum(result.events for result in alone)
    assert stretch.fired == sum((result.fired for result in alone), Counter())
    assert stretch.healed_in_ticks == Counter(result.healed_in_ticks for result in alone)
    assert stretch.failures == []
    assert stretch.branches == {}
    assert stretch.processor_s > 0
    assert stretch.events_per_s == pytest.approx(stretch.events / stretch.processor_s)


def test_branches_are_counted():
    stretch = play_stretch(4, 5, 60, {"servers": 1})
    assert sum(stretch.branches.values()) > 0
    assert 0 in stretch.branches.values()
    assert any(name.startswith("branch: ") for name in stretch.unreached)


def test_sums_do_not_depend_on_who_plays_what(monkeypatch):
    """The seeds are played in another process or in this one."""
    monkeypatch.setattr(campaign_module, "STRETCH_SEEDS", 2)
    told, changes = [], {"servers": 2}
    elsewhere = play_campaign(
        10,
        5,
        40,
        jobs=1,
        changes=changes,
        progress=lambda campaign: told.append(campaign.seeds),
    )
    assert sums(elsewhere) == sums(play_stretch(10, 14, 40, changes))
    assert told[-1] == elsewhere.seeds == 5


class Threads(ThreadPoolExecutor):
    """Threads instead of processes, so that tests can replace what they do."""

    def __init__(self, jobs, mp_context):
        super().__init__(jobs)


@pytest.fixture
def stretches(monkeypatch):
    """Replaces playing: every tenth seed fails. Returns the ranges that would have been played."""
    played = []

    def play(first, last, events, changes, counts_branches):
        played.append((first, last))
        failed = [(n, SimFailure("7", f"seed {n}", 1, 1)) for n in range(first, last + 1) if n % 10 == 0]
        return Campaign(seeds=last - first + 1, failures=failed)

    monkeypatch.setattr(campaign_module, "ProcessPoolExecutor", Threads)
    monkeypatch.setattr(campaign_module, "play_stretch", play)
    return played


@pytest.mark.parametrize("count", [1, STRETCH_SEEDS, STRETCH_SEEDS + 1, 3 * STRETCH_SEEDS - 1])
def test_every_seed_is_played_once(count, stretches):
    campaign = play_campaign(7, count, 100, jobs=2, failures_max=1000)
    played = sorted(seed for first, last in stretches for seed in range(first, last + 1))
    assert played == list(range(7, 7 + count))
    assert campaign.seeds == count


def test_failures_are_told_in_the_order_of_their_seeds(stretches):
    campaign = play_campaign(1, 400, 100, jobs=3, failures_max=1000)
    assert [seed for seed, _ in campaign.failures] == list(range(10, 401, 10))
    assert campaign.seeds == 400


@pytest.mark.parametrize("jobs", [1, 2])
def test_it_stops_where_enough_have_failed(jobs, stretches):
    campaign = play_campaign(1, 100_000, 100, jobs=jobs, failures_max=5)
    assert 5 <= len(campaign.failures) <= 5 + 2 * (2 * jobs)
    # Running ranges are finished and counted.
    assert campaign.seeds == STRETCH_SEEDS * len(stretches)
    assert campaign.seeds < 100_000


def test_what_a_worker_refuses_is_raised_here(monkeypatch):
    monkeypatch.setattr(campaign_module, "ProcessPoolExecutor", Threads)
    with pytest.raises(ConfigError, match="no parameter 'lost'"):
        play_campaign(1, 3, 100, jobs=1, changes={"lost": 1})
    assert gc.isenabled(), "it is off only while seeds are played"


def test_an_empty_one_has_no_speed():
    assert Campaign().events_per_s == 0.0
    assert Campaign().unreached
