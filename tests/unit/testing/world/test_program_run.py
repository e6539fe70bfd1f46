"""A failing run of a program becomes smaller, and can be written down."""

from math import inf

import pytest

from paxos_rsm.testing.engine.failure import SimFailure, SimResult
from paxos_rsm.testing.engine.minimize import minimize
from paxos_rsm.testing.world.program_run import ProgramRun

HAPPENS_S = {"kill": 1.0, "freeze": 3.2, "cut": 8.0}
WHOLE = ProgramRun(7, ("kill", "reset", "freeze", "cut"))


def smallest(rule_of, seconds=inf):
    """Returns the smallest failing run. Each fault happens once, and ``rule_of`` says how they make the run fail."""

    def simulate(run):
        begun_s = {
            kind: at_s for kind, at_s in HAPPENS_S.items() if kind in run.faults and at_s <= run.faults_end_s
        }
        rule = rule_of(begun_s)
        return SimResult(run.seed, failure=SimFailure(rule, "") if rule else None, begun_s=begun_s)

    return minimize(simulate, WHOLE, simulate(WHOLE), jobs=2, seconds=seconds)[0]


def test_only_the_fault_that_the_failure_needs_remains():
    assert smallest(lambda begun_s: "lock lost" if "freeze" in begun_s else "") == ProgramRun(
        7, ("freeze",), 3.2
    )


def test_a_smaller_run_that_fails_differently_is_rejected():
    assert smallest(lambda begun_s: "lock lost" if len(begun_s) == 3 else "another") == WHOLE


def test_nothing_is_minimized_without_a_time_budget():
    assert smallest(lambda begun_s: "a bug", seconds=0.0) == WHOLE


@pytest.mark.parametrize(
    ("run", "arguments"),
    [
        (ProgramRun(7), "program, seeds=[7]"),
        (ProgramRun(7, (), 2.5), "program, seeds=[7], faults=[]"),
        (ProgramRun(7, program="shop.test:books"), "books, seeds=[7]"),
        (ProgramRun(7, ("kill",)), "program, seeds=[7], faults=['kill']"),
        (
            ProgramRun(7, ("kill",), 2.5, 60),
            "program, seeds=[7], faults=['kill'], faults_end_s=2.5, timeout_s=60",
        ),
    ],
)
def test_the_repeat_call_lists_only_arguments_that_differ_from_the_defaults(run, arguments):
    assert run.call == f"simulate_program({arguments})"
