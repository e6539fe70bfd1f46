"""A replicated class gives the results of the same code in plain Python, whatever fails or restarts in between."""

from random import Random

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.machines.base import VERSION, Position
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.support.raised import raised
from tests.unit.objects.machine.twins import OPERATIONS, Plain, Twin

AT = Position(1, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "name"), [(ObjectMachine, b""), (ObjectFolder, b"one\0")])
def test_generated_operations_have_the_same_results_and_leave_the_same_state(kind, name):
    """Compares a plain object with two machines, one of which restarts at random from a snapshot and the log."""
    run, state = (definition_of(Twin).methods[each] for each in ("run", "state"))
    for seed in range(25):
        rnd, plain, steady, restarted = Random(seed), Plain(), kind(Twin()), kind(Twin())
        form = steady.announcement(VERSION, 1, lambda: {VERSION: ()})
        for machine in (steady, restarted):
            machine.time_out([form], AT)
        chosen = rnd.sample(range(len(OPERATIONS)), 15)
        snapshot, log = restarted.snapshot(), []
        for _ in range(30):
            steps = [
                (rnd.choice(chosen), rnd.choice("abc"), rnd.randint(-3, 3)) for _ in range(rnd.randint(1, 5))
            ]
            fails = rnd.random() < 0.3
            log.append(name + run.call((steps, fails), {}))
            answer = steady.apply(log[-1], AT)
            assert restarted.apply(log[-1], AT) == answer, seed
            if fails:
                assert "ValueError" in raised(CommandFailed, run.result, answer)
            else:
                assert run.result(answer) == plain.run(steps, fails), (seed, steps)
            if rnd.random() < 0.2:  # The snapshot is read only now, after later commands.
                restarted = kind(Twin())
                restarted.restore(snapshot)
                for entry in log:
                    restarted.apply(entry, AT)
                snapshot, log = restarted.snapshot(), []
            assert state.result(restarted.query(name + state.call((), {}))) == plain.state(), (seed, steps)
        assert restarted.digest() == steady.digest(), seed
