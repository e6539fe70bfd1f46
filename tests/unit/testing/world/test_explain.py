"""The message of a failure."""

import asyncio
import re
import time
from contextlib import closing
from random import Random

import pytest

from paxos_rsm.errors import Unavailable
from paxos_rsm.testing.engine.faults import PROGRAM_FAULTS
from paxos_rsm.testing.world.event_log import Timeline
from paxos_rsm.testing.world.explain import explain
from paxos_rsm.testing.world.program_run import ProgramRun
from paxos_rsm.testing.world.sockets import WorldLoop
from tests.unit.testing.world.worlds import failure_of


async def fail_late(world):
    """Fails after a few faults."""
    for _ in range(3):
        world.process(asyncio.sleep, 60)
    await world.sleep(8)
    raise ValueError("the program is wrong")


def test_the_printed_call_reproduces_the_same_failure_message():
    def report(_program, **options):
        return failure_of(fail_late, minimize_s=0, **options).splitlines()

    first = report(fail_late, seeds=[5], faults=PROGRAM_FAULTS)
    assert first[0].startswith("seed 5 failed after ")
    assert first[0].endswith(" s of simulated time: ValueError: the program is wrong")
    assert (
        first[-1]
        == "after a fix, also run the seed with all its faults: simulate_program(program, seeds=[5])"
    )
    assert not any("testing/world/program.py" in line for line in first), "it begins with the program's code"

    # Evaluate the printed call, with simulate_program bound to the function above.
    call = first[1].removeprefix("repeat it: ")
    assert "seeds=[5], faults=['" in call
    assert eval(call, {"simulate_program": report, "program": None}) == first[:-1]


async def trust_the_clocks(world):
    """Fails if the wall clocks of two processes differ by a second or more."""

    async def now():
        return time.time()

    first, second = await asyncio.gather(world.process(now), world.process(now))
    assert abs(first - second) < 1, f"{abs(first - second):.1f} s"


def test_clocks_that_are_wrong_from_the_start_are_named():
    report = failure_of(trust_the_clocks, seeds=[1], faults=["clocks"], minimize_s=0)
    apart_s = float(re.search(r"AssertionError: ([\d.]+) s", report)[1])
    assert "the clocks of the machines differ by up to " in report
    shown = re.findall(r"  now-[12] +is ([\d.]+) s (ahead|behind)\n", report)
    first, second = (float(seconds) * (1 if way == "ahead" else -1) for seconds, way in shown)
    assert abs(first - second) == pytest.approx(apart_s, abs=0.2)
    assert "clocks of the machines" not in failure_of(fail_late, seeds=[1], faults=[], minimize_s=0)


def test_the_smallest_failure_is_reported():
    """The program fails without any fault, so minimizing removes them all."""
    report = failure_of(fail_late, seeds=[5], faults=PROGRAM_FAULTS)
    assert "repeat it: simulate_program(program, seeds=[5], faults=[])" in report


@pytest.mark.parametrize(
    ("kind", "text", "headline"),
    [
        (AssertionError, "", "AssertionError: raise kind(*[text] * bool(text))"),
        (AssertionError, "1 != 2\n + where", "AssertionError: 1 != 2"),
        (Unavailable, "no answer\nfrom anybody", "Unavailable: no answer"),
        (Unavailable, "no answer from {}:2379", "Unavailable: no answer from n1"),
    ],
)
def test_the_first_line_says_what_went_wrong(kind, text, headline):
    with closing(WorldLoop(Random(0))) as loop:
        text = text.format(loop.network.add_machine("n1").address)
        with pytest.raises(kind) as raised:
            raise kind(*[text] * bool(text))
        report = explain(ProgramRun(0), raised.value, Timeline(loop.network))
    assert report.headline == f"failed after 0.000 s of simulated time: {headline}"
