"""The table of faults."""

from paxos_rsm.testing.engine.faults import FAULTS, MEMBER_FAULTS, PROGRAM_FAULTS
from paxos_rsm.testing.protocol_sim.simulation import Simulation
from paxos_rsm.testing.world.program_run import program_faults


def test_names_and_aliases_are_unique_and_all_are_simulated():
    names = [name for fault in FAULTS for name in (fault.name, fault.alias) if name]
    assert len(set(names)) == len(names)
    assert {*MEMBER_FAULTS, *PROGRAM_FAULTS} == set(names)


def test_both_names_of_a_fault_work_in_both_kinds_of_runs():
    """ "power" is an alias of "crash", and "freeze" is the same fault as "pause"."""
    assert program_faults(["crash", "freeze", "cut"]) == ("power", "freeze", "cut")
    rates = Simulation(1, changes={"power": 0.25, "pause": 0.5}).scenario.rates
    assert (rates["crash"], rates["pause"]) == (0.25, 0.5)
