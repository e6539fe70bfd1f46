"""A simulation warns if its faults never hit the user's processes."""

import asyncio
from functools import partial

import pytest

from paxos_rsm.testing import simulate_program
from tests.unit.cli.helpers import run


async def program(world, work_s=(0, 0), kill=False, servers=0):
    """``work_s`` has the lifetime of the worker for each seed."""
    if servers:
        await world.cluster(servers)
    worker = world.process(asyncio.sleep, work_s[world.seed])
    if kill:
        worker.kill()
    await world.sleep(20)
    await world.heal()


@pytest.mark.parametrize(
    ("story", "options", "warns"),
    [
        (program, {}, True),
        pytest.param(partial(program, servers=1), {"faults": ["freeze"]}, True, marks=pytest.mark.slow),
        pytest.param(partial(program, servers=1), {"faults": ["slow-disk"]}, False, marks=pytest.mark.slow),
        (lambda world: world.sleep(0), {}, True),
        (partial(program, work_s=(0, 20)), {}, False),
        (partial(program, work_s=(20, 0)), {"faults": ["cut"]}, False),
        (partial(program, kill=True), {}, False),
        (program, {"faults": ()}, False),
        (program, {"faults": ["drift"]}, False),
    ],
)
def test_the_warning_needs_a_miss_in_every_seed(recwarn, story, options, warns):
    simulate_program(story, seeds=2, **options)
    assert [each.filename for each in recwarn if "no fault" in str(each.message)] == [__file__] * warns


@pytest.mark.parametrize("seeds", ["--seeds=1", "--seed=0"])
def test_the_command_warns_too(seeds):
    result = run("sim", "--program", f"{__name__}:program", seeds)
    assert result.exit_code == 0
    assert "no fault" in result.stderr
