"""The simulator's event loop reports errors, runs within another loop, and hashes every event."""

import asyncio

import pytest

from paxos_rsm.testing.protocol_sim.environment import SimEnvironment
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS
from tests.unit.testing.protocol_sim.helpers import pass_units


def env(seed=1, *, traced=False):
    """Returns a new simulated event loop with its clock."""
    return SimEnvironment(seed, traced)


def test_an_error_of_a_callback_is_raised_after_its_round():
    at = env()
    at.loop.call_soon(int, "no number")
    with pytest.raises(ValueError, match="no number"):
        at.step()


async def test_the_simulated_loop_runs_inside_a_task_of_a_real_loop():
    outer, at = asyncio.get_running_loop(), env()
    task = at.loop.create_task(asyncio.sleep(1))
    pass_units(at, 5 * TICK_UNITS)
    assert task.done()
    assert asyncio.get_running_loop() is outer


def record(*events, mixed=b""):
    """Returns the hash of a run. An event has its delay in units, kind, server, and two numbers."""
    at = env()
    for after, kind, server, a, b in events:
        at.schedule(after, at.event, kind, server, a, b)
        at.step()
    if mixed:
        at.add_to_hash(mixed)
    assert at.events == len(events)
    return at.trace_hash


def test_every_field_of_an_event_changes_the_trace_hash():
    one = (5, 1, 2, 3, 4)
    assert record(one) == record(one)
    others = [record(), record(one, one), record(one, mixed=b"x"), record(one, mixed=b"y")]
    for field in range(5):
        changed = tuple(number + (at == field) for at, number in enumerate(one))
        others.append(record(changed))
    assert len({record(one), *others}) == 10  # all ten hashes differ
