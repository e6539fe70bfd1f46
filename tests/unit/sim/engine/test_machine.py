from random import Random

import pytest

from paxos_rsm.sim.engine.machine import Machine


def test_a_reading_belongs_to_one_moment_however_often_the_speed_changes():
    machine = Machine("n1", "n1.example", Random(1))
    shown = {}
    for second, rate in enumerate((1.0, 1.04, 0.5, 2.0)):
        machine.set_clock_rate(rate, now=10.0 * second)
        shown |= {
            10.0 * second + later: machine.monotonic(10.0 * second + later) for later in (0.0, 3.0, 9.5)
        }
    assert list(shown.values()) == sorted(shown.values())
    for true, reading in shown.items():
        assert machine.true_time(reading) == pytest.approx(true)
