"""Every fault occurs, and a cluster survives it."""

import pytest

from paxos_rsm.testing.engine.faults import MEMBER_FAULTS
from paxos_rsm.testing.protocol_sim.simulation import Simulation
from tests.support.forms import LONG, short_or_long
from tests.unit.testing.protocol_sim.helpers import quiet

LINK_FAULTS = ("isolate", "one-way", "partition", "ragged", "quorum-loss", "chain", "constrained", "coup")


# A cluster needs 20,000 events to find a wrong state here. test_losses.py has cheaper cases of that fault.
@pytest.mark.parametrize("name", [name for name in MEMBER_FAULTS if LONG or name != "diverge"])
def test_every_fault_occurs_and_the_cluster_survives_it(name):
    """Each fault alone and at a high rate. Faults of links need five servers to differ from each other."""
    rates = {name: 0.2 if name == "blackout" else 0.3}
    rates |= {
        "flip": {"kill": 0.2},
        "reconnect": {"partition": 0.2},
        "interrupt": {"snapshot": 0.3},
        "rot": {"kill": 0.2, "snapshot": 0.3},
    }.get(name, {})
    slow = {"forms_first": True, "client_units": 1000, "in_flight_max": 1}  # mostly ticks, few commands
    # Changes, flipped bits and wrong states have many effects, which take longer to come.
    is_slow = name in (*LINK_FAULTS, "change", "flip", "diverge")
    servers, events = (5, short_or_long(1000, 1500)) if is_slow else (3, short_or_long(600, 800))
    for seed in range(1, 6):
        result = Simulation(seed, events=events, changes=quiet(servers) | slow | rates).run()
        assert result.failure is None
        if result.fired[name]:
            return
    pytest.fail(f"in five runs, {name} never came")
