"""The program ``replays`` reaches its situations."""

import pytest

from paxos_rsm.testing.engine.runner import results
from tests.campaigns.worlds import planned

SITUATIONS = {
    *(f"a crash with damage: {damage}" for damage in ("none", "flipped bit", "short file")),
    *("a lone member", "a member that has missed a command", "a blocked cluster"),
    "results that no replay repeats",
}


@pytest.mark.slow
@pytest.mark.timeout(0)  # the simulator ends a program that hangs
def test_a_few_seeds_reach_every_situation():
    missing = set(SITUATIONS)
    for run, result in results(*planned(["replays"], range(1, 31), work_s=5, traced=True), jobs=1):
        assert result.failure is None, f"paxos-rsm sim {run.options}\n{result.failure}"
        missing -= {line.partition(" reached ")[2].strip() for line in result.trace}
        if not missing:
            break
    assert not missing
