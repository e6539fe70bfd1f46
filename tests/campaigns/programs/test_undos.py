"""The program ``undos`` reaches its situations."""

import pytest

from paxos_rsm.testing.engine.runner import results
from tests.campaigns.worlds import planned

SITUATIONS = {"a failed deadline", "a pause", "a repair", "an abort in a slot that defers commands"}


@pytest.mark.slow
@pytest.mark.timeout(0)  # the simulator ends a program that hangs
def test_a_few_seeds_reach_every_situation():
    missing = set(SITUATIONS)
    for run, result in results(*planned(["undos"], range(1, 11), work_s=6, traced=True), jobs=1):
        assert result.failure is None, f"paxos-rsm sim {run.options}\n{result.failure}"
        missing -= {line.partition(" reached ")[2].strip() for line in result.trace}
        if not missing:
            break
    assert not missing
