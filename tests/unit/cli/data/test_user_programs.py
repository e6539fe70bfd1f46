"""How ``lock`` and ``watch`` parse, start and stop the user's command."""

import asyncio
import os
import signal
import sys

import click
import pytest
from click.testing import CliRunner

from paxos_rsm.cli.data.user_programs import (
    ExecCommand,
    child_environment,
    exit_status,
    run_command,
    terminated_as_interrupted,
)


def parsed(*line):
    """Parses a line like that of ``lock``. Returns (name, command, ttl, flag), or () if the line is invalid."""
    seen = []

    @click.command(cls=ExecCommand)
    @click.argument("name")
    @click.argument("command", nargs=-1)
    @click.option("--ttl", type=int, default=1)
    @click.option("-f", "--flag", is_flag=True)
    def command(name, command, ttl, flag):
        seen.append((name, command, ttl, flag))

    CliRunner().invoke(command, line, catch_exceptions=False)
    return seen[0] if seen else ()


def test_our_options_end_where_the_users_command_begins():
    for line, expected in (
        (["l"], ("l", (), 1, False)),
        (["l", "echo", "-n", "--ttl", "5"], ("l", ("echo", "-n", "--ttl", "5"), 1, False)),
        (["--ttl", "5", "l", "echo"], ("l", ("echo",), 5, False)),
        (["l", "--ttl", "5", "-f", "echo", "-f"], ("l", ("echo", "-f"), 5, True)),
        (["l", "--ttl=5"], ("l", (), 5, False)),
        (["l", "--ttl", "5", "--", "-x", "--", "y"], ("l", ("-x", "--", "y"), 5, False)),
        (["--", "-l", "echo"], ("-l", ("echo",), 1, False)),
        ([], ()),
        (["l", "--nonsense", "echo"], ()),
    ):
        assert parsed(*line) == expected, line


def test_the_environment_of_a_command(monkeypatch):
    """ETCD_WATCH_ variables are quoted as by etcdctl. Ours are raw, and are unset if they would contain a zero byte."""
    monkeypatch.setenv("PAXOS_RSM_WATCH_VALUE", "of an outer watch")
    made = child_environment("WATCH", {"KEY": b'a"\xff', "VALUE": b"\0", "REVISION": 7})
    assert made["ETCD_WATCH_KEY"] == r'"a\"\xff"'
    assert os.fsencode(made["PAXOS_RSM_WATCH_KEY"]) == b'a"\xff'
    assert made["ETCD_WATCH_VALUE"] == r'"\x00"'
    assert "PAXOS_RSM_WATCH_VALUE" not in made
    assert made["ETCD_WATCH_REVISION"] == made["PAXOS_RSM_WATCH_REVISION"] == "7"
    assert made["PATH"] == os.environ["PATH"]
    assert child_environment("LOCK", {"KEY": b"l/7b"})["ETCD_LOCK_KEY"] == "l/7b"


def test_death_by_a_signal_becomes_128_plus_its_number():
    assert [exit_status(code) for code in (0, 7, -15)] == [0, 7, 143]


@pytest.mark.slow
async def test_runs_a_command_to_its_end():
    environment = child_environment("LOCK", {"REV": 5})
    code = "import os, sys; sys.exit(int(os.environ['PAXOS_RSM_LOCK_REV']) + 2)"
    assert await run_command([sys.executable, "-c", code], environment) == 7
    with pytest.raises(FileNotFoundError):
        await run_command(["no-such-command-anywhere"], environment)


@pytest.mark.slow
@pytest.mark.parametrize("stubborn", [False, True])
@pytest.mark.parametrize("has_guardian", [True, False])
async def test_cancelling_run_command_ends_the_process(stubborn, has_guardian, monkeypatch, capfd):
    """A stubborn process ignores SIGTERM, and is killed after the grace period."""
    monkeypatch.setattr("paxos_rsm.cli.data.user_programs.can_list_processes", lambda: has_guardian)
    grace_s = 0.2 if stubborn else 60.0
    ignore = "signal.signal(signal.SIGTERM, signal.SIG_IGN);" if stubborn else ""
    code = f"import os, signal, time; {ignore} print(os.getpid(), flush=True); time.sleep(600)"
    running = asyncio.create_task(run_command([sys.executable, "-c", code], os.environ, grace_s=grace_s))
    pid = ""
    while not pid.endswith("\n"):
        await asyncio.sleep(0.02)
        pid += capfd.readouterr().out
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    with pytest.raises(ProcessLookupError):
        os.kill(int(pid), 0)


async def test_sigterm_raises_keyboard_interrupt():
    async def work():
        async with terminated_as_interrupted():
            os.kill(os.getpid(), signal.SIGTERM)
            await asyncio.sleep(60)

    # Awaited directly, because a task would pass KeyboardInterrupt on to the event loop.
    with pytest.raises(KeyboardInterrupt):
        await work()
