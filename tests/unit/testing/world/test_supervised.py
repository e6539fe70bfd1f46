"""Processes that are restarted after they were killed."""

import asyncio

import pytest

from paxos_rsm.errors import ConfigError
from tests.unit.testing.world.worlds import play

GLOBAL = []


async def a_process_that_is_cut_off_is_started_again_and_one_with_a_bug_is_not(world):
    tries = []

    async def unlucky():
        tries.append(1)
        if len(tries) < 3:
            raise ConnectionResetError("cut off")
        return len(tries)

    async def wrong():
        raise ZeroDivisionError("a bug")

    assert await world.process(unlucky) == 3
    with pytest.raises(ZeroDivisionError, match="a bug"):
        await world.process(wrong)


async def remember(what):
    """The main coroutine of a process that is started by name."""
    GLOBAL.append(what)
    return GLOBAL


async def a_process_that_is_named_has_its_own_globals(world):
    name = f"{__name__}:remember"
    first, second = await asyncio.gather(*(world.process(name, each) for each in ("a", "b")))
    assert (first, second, GLOBAL) == (["a"], ["b"], [])
    assert await world.process(remember, "c") is GLOBAL
    with pytest.raises(ConfigError, match="is not a main coroutine"):
        await world.process(__name__)


def test_processes_restart_after_connection_errors_and_named_ones_have_separate_globals():
    play(
        a_process_that_is_cut_off_is_started_again_and_one_with_a_bug_is_not,
        a_process_that_is_named_has_its_own_globals,
    )
