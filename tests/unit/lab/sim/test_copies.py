"""The simulator's copies of disks. tests/campaigns/mutants/catalogue/copies.py has the bugs that they must show."""

from collections import Counter

from paxos_rsm.lab.sim.simulation import run_seed
from tests.support.forms import long_only
from tests.unit.lab.sim.helpers import quiet


@long_only
def test_restored_and_cloned_disk_copies_occur_and_break_no_rule():
    """Runs seeds until each wanted event has occurred."""
    wanted = {
        "old copy put back",
        "old copy of a running server put back",
        "clone refused: IN_USE",
        "clone refused: ROLLED_BACK",
    }
    fired = Counter()
    for seed in range(1, 30):
        changes = quiet(servers=3, clients=1, client_units=1000, calm=0.0, **{"old-copy": 0.2, "clone": 0.2})
        result = run_seed(seed, events=1000, changes=changes)
        assert result.failure is None, (seed, result.failure)
        fired += result.fired
        if wanted <= fired.keys():
            break
    assert wanted <= fired.keys()
