"""Helpers for the tests of the simulated world."""

import pytest

from paxos_rsm.testing import ProgramFailed, simulate_program


def play(*stories, **options):
    """Runs programs once, one after the other in the same world. By default there are no faults."""

    async def program(world):
        for story in stories:
            await story(world)

    simulate_program(program, **{"seeds": 1, "faults": (), **options})


def failure_of(program, **options):
    """Runs a program that must fail, and returns the message of the failure."""
    with pytest.raises(ProgramFailed) as failed:
        play(program, **options)
    return str(failed.value)
