"""The event loop of a simulated world: time, order of tasks, and killed or frozen processes."""

import asyncio

from tests.unit.testing.world.worlds import failure_of, play


async def an_hour_takes_no_time(world):
    began = world.now
    await world.sleep(3_599)
    assert 3_599 <= world.now - began < 3_599.01


async def tasks_that_wake_together_run_in_the_order_in_which_they_were_made(_world):
    order = []
    gate = asyncio.Event()

    async def wait(number):
        await gate.wait()
        order.append(number)

    tasks = [asyncio.create_task(wait(number)) for number in range(50)]
    await asyncio.sleep(0)
    for future in sorted(gate._waiters, key=id):  # some libraries keep futures in a set
        future.set_result(True)
    await asyncio.wait(tasks)
    assert order == list(range(50))


async def the_order_of_a_set_of_tasks_does_not_depend_on_their_addresses(_world):
    tasks = [asyncio.create_task(asyncio.sleep(0)) for _ in range(50)]
    await asyncio.wait(tasks)
    assert [task.serial for task in set(tasks)] == list({task.serial for task in tasks})


async def a_program_that_polls_does_not_stop_the_clock(world):
    until = world.now + 0.01
    while world.now < until:  # noqa: ASYNC110 - polling is what is tested
        await asyncio.sleep(0)


async def a_killed_process_cannot_clean_up_and_is_started_again(world):
    said = []

    async def main():
        said.append("begins")
        try:
            await asyncio.sleep(10)
        finally:
            said.append("cleans up")
        return "done"

    process = world.process(main)
    await world.sleep(5)
    process.kill()
    await world.sleep(1)
    assert said == ["begins"]
    process.start()
    assert await process == "done"
    assert said == ["begins", "begins", "cleans up"]


async def a_frozen_process_goes_on_where_it_was(world):
    ticks = []

    async def main():
        began = asyncio.get_running_loop().time()
        for _ in range(4):
            await asyncio.sleep(1)
            ticks.append(round(asyncio.get_running_loop().time() - began))

    process = world.process(main)
    await world.sleep(1.5)
    process.freeze()
    await world.sleep(10)
    assert ticks == [1]
    process.thaw()
    await process
    assert ticks == [1, 12, 13, 14]


def test_time_order_and_processes():
    """Runs the scenarios above in one simulated world. They hold the assertions."""
    play(
        an_hour_takes_no_time,
        tasks_that_wake_together_run_in_the_order_in_which_they_were_made,
        the_order_of_a_set_of_tasks_does_not_depend_on_their_addresses,
        a_program_that_polls_does_not_stop_the_clock,
        a_killed_process_cannot_clean_up_and_is_started_again,
        a_frozen_process_goes_on_where_it_was,
        timeout_s=4_000,
    )


def test_a_program_that_waits_forever_fails_at_the_timeout():
    async def program(_world):
        await asyncio.Event().wait()

    assert "the program has not ended after 60 s" in failure_of(program, timeout_s=60)
