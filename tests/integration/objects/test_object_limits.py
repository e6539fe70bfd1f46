"""The limits of ``docs/reference/objects.md`` that depend on the process in which a real server runs a method."""

import asyncio
import os
import subprocess
import sys
from random import Random

import pytest

from paxos_rsm import Replicated, command, query
from paxos_rsm.errors import CommandFailed
from tests.integration.bad_calls import is_running
from tests.integration.clients import DEADLINE_S
from tests.integration.waiting import eventually, make_leader, same_state
from tests.unit.objects.recursion import CALLS, CAUGHT, DEEP_COMMANDS, Recursive

GENERATOR = Random()
HELPERS = {"ids": Random().random}


class Surroundings(Replicated):
    GENERATOR = Random()

    @command
    def draw(self) -> list[float]:
        return [GENERATOR.random(), self.GENERATOR.random(), HELPERS["ids"]()]

    @command
    def crash(self, _attempt: int = 0) -> None:
        """A call fails at once if an identical one has crashed, so each needs its own argument."""
        os._exit(3)

    @command
    def spawn(self) -> int:
        return subprocess.Popen(["sleep", "600"]).pid

    @command
    def loop_in_command(self) -> int:
        return self.loop_in_query()

    @query
    def loop_in_query(self) -> int:
        return asyncio.run(asyncio.sleep(0, 7))


@pytest.fixture(scope="module")
def servers(new_shared_cluster):
    classes = {"recursive": Recursive, "surroundings": Surroundings}
    objects = {name: f"{cls.__module__}:{cls.__name__}" for name, cls in classes.items()}
    cluster = new_shared_cluster(objects=objects, options={"object-timeout": "1h"})
    cluster.start()
    return cluster


def proxy(servers, cls):
    return servers.client(timeout_s=DEADLINE_S).object(cls, cls.__name__.lower())


@pytest.mark.parametrize("name", [*DEEP_COMMANDS, "look"])
def test_a_method_nests_ten_thousand_calls(servers, name):
    assert getattr(proxy(servers, Recursive), name)(CALLS) == CALLS


def test_a_command_that_catches_the_recursion_error_has_pythons_limit_and_the_servers_agree(servers):
    recursive = proxy(servers, Recursive)
    assert [recursive.catching(levels) for levels in (900, 1_000, CALLS)] == [900, CAUGHT, CAUGHT]
    eventually(lambda: same_state(servers), "equal states")


def test_only_a_command_can_run_an_event_loop(servers):
    surroundings = proxy(servers, Surroundings)
    assert surroundings.loop_in_command() == 7
    with pytest.raises(CommandFailed, match="RuntimeError"):
        surroundings.loop_in_query()


def test_a_global_random_draws_new_values_in_the_next_child_process(servers):
    surroundings, drawn = proxy(servers, Surroundings), []
    for _ in range(2):
        drawn += surroundings.draw()
        with pytest.raises(CommandFailed, match="exit code"):
            surroundings.crash(len(drawn))
    assert len(set(drawn)) == 6


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_subprocess_is_killed_when_the_leader_changes(servers):
    pid = proxy(servers, Surroundings).spawn()
    leader = servers.wait_for_leader()
    make_leader(servers.client(timeout_s=DEADLINE_S), next(each for each in servers if each.name != leader))
    eventually(lambda: not is_running(pid), "end of the subprocess")
