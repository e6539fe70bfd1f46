"""Real servers for commands, on the stage of tests/stage.py."""

import asyncio
import importlib
import pkgutil
import subprocess
from contextlib import AsyncExitStack
from contextvars import copy_context
from functools import partial
from types import SimpleNamespace

import pytest

from paxos_rsm import cli
from paxos_rsm.cli import connect
from paxos_rsm.testing import PortHolder
from paxos_rsm.testing.engine.loop import CURRENT, Process
from tests.stage import settle, staged_cluster
from tests.unit.cli.fake_client import FakeClient
from tests.unit.client.taps import Tap

# Commands are loaded when they are first used. Under a fixture, they would import its replacements and keep them.
for module in pkgutil.walk_packages(cli.__path__, "paxos_rsm.cli."):
    if not module.name.endswith("__main__"):
        importlib.import_module(module.name)


@pytest.fixture
def start(simulated_loop, monkeypatch):
    """Starts a cluster, with the arguments of ``staged_cluster``. Returns its stages, each with a ``tap``.

    Commands run on the machine of n1, so their default endpoint is n1. Simulated time passes only within
    ``asyncio.run``, which keeps the loop open.
    """

    def start(size, **options):
        stages = asyncio.run(stack.enter_async_context(staged_cluster(size, **options)))
        asyncio.run(settle())  # the log grows once more when it records the decided slot
        for stage in stages:
            stage.tap = Tap(stage.server)
            asyncio.run(stage.tap.take_over(stage.server))
        CURRENT.set(Process(simulated_loop, "command", stages[0].host))
        return stages

    # A simulated socket cannot be handed on to the client, which therefore connects again. See test_connect.py.
    dial, stack = connect.dial, AsyncExitStack()
    monkeypatch.setattr(connect, "dial", lambda endpoints, timeout_s, _keep: dial(endpoints, timeout_s))
    monkeypatch.setattr(connect, "time", SimpleNamespace(monotonic=simulated_loop.time))
    with asyncio.Runner() as runner:
        monkeypatch.setattr(asyncio, "run", lambda main: runner.run(main, context=copy_context()))
        yield start
        runner.run(stack.aclose())


@pytest.fixture
def server(start):
    """The only member of a cluster, at the default endpoint."""
    return start(1)[0]


@pytest.fixture
def programs(monkeypatch):
    """Lets commands on the stage run programs. Simulated time stands still until a program has ended."""

    async def execute(*command, env, close_fds):
        return SimpleNamespace(wait=partial(asyncio.sleep, 0, subprocess.call(command, env=env)))  # noqa: ASYNC221

    monkeypatch.setattr(asyncio, "create_subprocess_exec", execute)
    monkeypatch.setattr("paxos_rsm.cli.data.user_programs.guardian_command", lambda: None)


@pytest.fixture
def client(monkeypatch):
    """Replaces the client's connection by an empty store in memory. For code with threads or the real clock."""
    FakeClient.reset()
    monkeypatch.setattr("paxos_rsm.client.AsyncClient", FakeClient)
    return FakeClient


@pytest.fixture
def nobody():
    """An endpoint without a server."""
    with PortHolder() as holder:
        yield f"127.0.0.1:{holder.take(1)[0]}"
