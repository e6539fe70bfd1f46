"""A few seeds of tests/campaigns/differences.py."""

import pytest

from tests.campaigns.differences import CORRECT, KINDS, run


@pytest.mark.parametrize("kind", KINDS)
def test_members_report_exactly_the_states_that_differ(kind):
    outcomes = {run(seed, kind) for seed in range(6)}  # one for each entry of SERVERS
    assert ("equal" if kind == CORRECT else "reported") in outcomes
