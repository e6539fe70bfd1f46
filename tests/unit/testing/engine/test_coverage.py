"""A campaign reports the faults and the branches of the protocol that it has not reached."""

import pytest

from paxos_rsm.testing.engine.branches import BranchCounter
from paxos_rsm.testing.engine.coverage import MODULES, REQUIRED, unreached
from paxos_rsm.testing.protocol_sim.simulation import run_seed

ALL_FIRED = dict.fromkeys(REQUIRED, 1)


def test_unreached_lists_faults_and_then_branches_with_a_count_of_zero():
    assert unreached(ALL_FIRED, {}) == []
    assert unreached(ALL_FIRED, {"a": 1, "b": 0, "c": 2, "d": 0}) == ["branch: b", "branch: d"]
    without = {name: n for name, n in ALL_FIRED.items() if name not in ("crash", "late")} | {"late": 0}
    assert unreached(without, {"b": 0}) == ["fault: crash", "fault: late", "branch: b"]
    assert unreached({}, {}) == [f"fault: {name}" for name in REQUIRED]


@pytest.fixture(scope="module")
def real():
    """Counts the branches of the protocol."""
    return BranchCounter(MODULES)


def test_counting_branches_does_not_change_a_run(real):
    with real:
        counted = run_seed(3, events=100, changes={"servers": 2})
    assert counted == run_seed(3, events=100, changes={"servers": 2})

    # The counter was active: it saw many steps, and many branches but not all.
    assert (
        sum(hits for name, hits in real.counts.items() if "paxos/node.py" in name and "def step(" in name)
        > 50
    )
    assert 50 < sum(1 for hits in real.counts.values() if hits) < len(real.counts)
