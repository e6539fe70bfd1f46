import pytest

from paxos_rsm.sim.failure import Broken, SimFailure


@pytest.mark.parametrize(("rule", "told"), [("7", "rule 7: a hole"), ("liveness", "liveness: a hole")])
def test_a_failure_names_its_rule_and_says_when(rule, told):
    failure = SimFailure(rule, str(Broken(rule, "a hole")), 12, 3)
    assert str(failure) == f"{told} (after event 12, tick 3)"
