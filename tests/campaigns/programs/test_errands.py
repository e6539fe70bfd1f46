"""The program ``errands`` reaches its situations."""

import pytest

from paxos_rsm.testing.engine.runner import results
from tests.campaigns.worlds import planned

SITUATIONS = {
    "a begun task that stays",
    "a chime",
    "a late result that counts",
    "a pause with pending tasks",
    "a prevented ring",
    "a prevented send",
    "a repair",
    "a retried command",
    "a rollout under faults",
    "a task that is cancelled too late",
    "an attempt after ConnectionError",
    "an attempt after Interrupted",
    "an attempt after TimeoutError",
    "pending tasks after --tasks hold",
    "pending tasks after --tasks run",
}
SEEDS = range(9, 29)
"""The first one reaches everything, until a change alters the runs."""


@pytest.mark.slow
@pytest.mark.timeout(0)  # the simulator ends a program that hangs
def test_a_few_seeds_reach_every_situation():
    missing = set(SITUATIONS)
    for run, result in results(*planned(["errands"], SEEDS, work_s=12, traced=True), jobs=1):
        assert result.failure is None, f"paxos-rsm sim {run.options}\n{result.failure}"
        missing -= {line.partition(" reached ")[2].strip() for line in result.trace}
        if not missing:
            break
    assert not missing
