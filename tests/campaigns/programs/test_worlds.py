"""One short world for each of the main services. ``make worlds`` plays all programs, longer and with more seeds."""

import pytest

from tests.campaigns.programs.locks import are_in_order
from tests.campaigns.worlds import play, told

SEED = 12
"""Its first fault comes soon after the first election, when the clients are at work."""


@pytest.mark.parametrize(
    "name",
    [
        "store",
        "members",
        "gateway",
        "watches",
        "leases",
        "locks",
        "object_leases",
        "narrow_link",
        "disasters",
        "raw_rollout",
        "replaced_clock",
        "founders",
    ],
)
def test_what_clients_see_under_faults_is_right(name):
    failures = play([name], [SEED], work_s=2.5).failures
    assert not failures, told(failures)


def test_a_renewal_leaves_a_congested_connection_before_it_counts_as_late():
    failures = play(["narrow_link"], [18]).failures
    assert not failures, told(failures)


@pytest.mark.slow
def test_a_member_fetches_one_snapshot_although_a_follower_first_offers_an_older_one():
    failures = play(["overload"], [1270004]).failures
    assert not failures, told(failures)


def test_an_observer_may_be_told_of_the_same_leader_twice_but_not_of_a_former_one():
    assert are_in_order([(3, "a"), (3, "a"), (5, "b")])
    assert not are_in_order([(3, "a"), (5, "b"), (3, "a")])
