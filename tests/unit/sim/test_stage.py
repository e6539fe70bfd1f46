"""The simulated time, the order of simultaneous events, random numbers, and the hash of a run."""

import asyncio

import pytest

from paxos_rsm.sim.engine.loop import Process
from paxos_rsm.sim.engine.machine import Machine
from paxos_rsm.sim.scenario import TICK_UNITS
from paxos_rsm.sim.stage import Stage
from tests.unit.sim.helpers import pass_units


def stage(seed=1, *, traced=False):
    return Stage(seed, traced)


def test_what_is_due_sooner_comes_first_and_equals_in_the_order_they_were_planned():
    at, seen = stage(), list[tuple[int, str]]()

    def see(what):
        seen.append((at.now, what))

    for delay, what in [(5, "a"), (3, "b"), (5, "c"), (0, "d"), (5, "e"), (3, "f")]:
        at.schedule(delay, see, what)
    pass_units(at, 5)
    assert seen == [(0, "d"), (3, "b"), (3, "f"), (5, "a"), (5, "c"), (5, "e")]


def test_what_is_planned_for_now_comes_after_all_that_is_due_already():
    at, seen = stage(), list[str]()

    def first():
        seen.append("first")
        at.schedule(0, seen.append, "planned meanwhile")

    at.schedule(4, first)
    at.schedule(4, seen.append, "second")
    at.schedule(5, seen.append, "later")
    pass_units(at, 5)
    assert seen == ["first", "second", "planned meanwhile", "later"]
    assert at.now == 5


def test_an_error_of_a_callback_is_raised_after_its_round():
    at = stage()
    at.loop.call_soon(int, "no number")
    with pytest.raises(ValueError, match="no number"):
        at.next()


async def test_it_runs_its_own_event_loop_in_a_task_of_another():
    outer, at = asyncio.get_running_loop(), stage()
    task = at.loop.create_task(asyncio.sleep(1))
    pass_units(at, 5 * TICK_UNITS)
    assert task.done()
    assert asyncio.get_running_loop() is outer


def test_a_task_of_a_killed_process_never_starts():
    at = stage()
    process = Process(at.loop, "n1", Machine("n1", "", at.chance("disk")))
    main = asyncio.sleep(0)
    task = process.run(main)
    process.kill()
    pass_units(at, 1)
    assert not task.done()
    assert main.cr_frame is None, "closed, so that Python does not warn"


def test_chance_is_a_function_of_seed_and_purpose():
    def number(seed, purpose):
        return stage(seed).chance(purpose).getrandbits(60)

    assert number(1, "network") == number(1, "network")
    drawn = [number(s, p) for s in range(5) for p in ("network", "weather", "client 1", "client 11")]
    assert len(set(drawn)) == 20
    assert number(1, "1") != number(11, "")  # the seed and the name are separated


def record(*events, mixed=b""):
    """Returns the hash of a run. An event has its delay in units, kind, server, and two numbers."""
    at = stage()
    for after, kind, server, a, b in events:
        at.schedule(after, at.event, kind, server, a, b)
        at.next()
    if mixed:
        at.mix(mixed)
    assert at.events == len(events)
    return at.trace_hash


def test_everything_of_an_event_is_in_the_hash():
    one = (5, 1, 2, 3, 4)
    assert record(one) == record(one)
    others = [record(), record(one, one), record(one, mixed=b"x"), record(one, mixed=b"y")]
    for place in range(5):
        changed = tuple(number + (at == place) for at, number in enumerate(one))
        others.append(record(changed))
    assert len({record(one), *others}) == 10


def test_neither_the_trace_nor_the_count_of_faults_is_in_the_hash():
    told, silent = stage(traced=True), stage()
    for at in (told, silent):
        at.schedule(1500, at.event, 1, 1)
        at.next()
        at.tell("n1 starts")
        at.fire("crash")
    assert told.trace == ["    1.500 n1 starts"]
    assert silent.trace is None
    assert told.trace_hash == silent.trace_hash
    assert told.fired == {"crash": 1}
