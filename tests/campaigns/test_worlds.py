"""One short world for each service. ``python -m tests.campaigns.worlds`` plays more."""

import pytest

from tests.campaigns.locks import are_in_order
from tests.campaigns.worlds import PROGRAMS, play, told
from tests.forms import of_form


@pytest.mark.parametrize("name", PROGRAMS)
def test_what_clients_see_under_faults_is_right(name):
    failures = play([name], [0], work_s=of_form(1.0, 3.0)).failures
    assert not failures, told(failures)


def test_an_observer_may_be_told_of_the_same_leader_twice_but_not_of_a_former_one():
    assert are_in_order([(3, "a"), (3, "a"), (5, "b")])
    assert not are_in_order([(3, "a"), (5, "b"), (3, "a")])
