"""``paxos-rsm lock`` and ``elect``. The lock in these tests is named ``l``.

``refused`` runs a command that must exit with ``code`` (default: 128, bad usage), and returns its error.
``interrupted`` runs a command until Ctrl-C, which exits with 5. Exit code 75 means that the lock is held, 2 that no
server answers, and 1 any other failure.
"""

import asyncio
import json
import os
import socket

import pytest

from paxos_rsm.testing.engine.loop import here
from tests.unit.cli.helpers import check_refused, interrupted, refused, run, stored, submitted
from tests.unit.client.taps import Tap


def granted(server):
    """Returns the request for the only lease."""
    (request,) = (each.lease_grant for each in submitted(server) if each.HasField("lease_grant"))
    return request


def test_lock_exits_with_the_code_of_the_command_and_releases_the_lock(server, programs, capfd):
    result = run("lock", "--ttl", "5", "l", "sh", "-c", "echo $ETCD_LOCK_KEY $PAXOS_RSM_LOCK_REV; exit 7")
    assert (result.exit_code, result.stdout, result.stderr) == (7, "", "")
    assert capfd.readouterr().out == f"l/{granted(server).ID:x} 2\n"  # the lock's key and its revision
    assert granted(server).TTL == 5
    assert (stored(server), server.tap.closes) == ({}, 1)


def test_the_lock_is_released_if_the_command_cannot_run(server, programs):
    message = refused("lock", "l", "no-such-command-anywhere", code=1)
    assert message == "Error: no-such-command-anywhere: No such file or directory\n"
    assert not stored(server)


@pytest.mark.slow
def test_a_failed_release_keeps_the_exit_code_of_the_command(start, monkeypatch, caplog):
    """The command stops two of three servers, so the key of the lock cannot be deleted."""
    server, *others = start(3)

    async def run_command(command, environment, lease, grace_s):
        for other in others:
            await other.server.stop()
        return 7

    monkeypatch.setattr("paxos_rsm.cli.data.lock.run_command", run_command)
    assert run("lock", "--ttl", "100", "l", "true").exit_code == 7
    assert stored(server)
    assert "could not release" in caplog.text


@pytest.mark.parametrize("line", ["lock l true", "lock --every 1h l true", "lock l", "elect l me"])
@pytest.mark.parametrize("how", ["revoked", "deleted", "outage"])
def test_losing_the_lock_ends_the_command_with_one_message(server, monkeypatch, caplog, line, how):
    """The command never ends by itself. After a second, the lease or the key is removed, or the server falls silent."""

    async def lose():
        await asyncio.sleep(1)
        if how == "revoked":
            await server.call(f"Lease/LeaseRevoke ID: {granted(server).ID}")
        elif how == "deleted":
            await server.call(f"KV/DeleteRange key: 'l/{granted(server).ID:x}'")
        else:
            server.tap.silent = True

    monkeypatch.setattr("paxos_rsm.cli.data.lock.run_command", lambda *_: asyncio.Event().wait())
    for module in ("client.leases", "store.locking.kept_alive"):
        monkeypatch.setattr(f"paxos_rsm.{module}.steady_s", here().loop.time)
    here().run(lose())
    result = run(*line.split())
    assert (result.exit_code, len(result.stderr.splitlines()), caplog.text) == (1, 1, "")
    assert "is lost" in result.stderr
    if "--every" in line:
        assert stored(server)[b"l/last"].value.endswith(b" running")


def hold(server, owner="", ttl_s=100):
    """Lets another client hold the lock ``l``, without renewing its lease."""
    asyncio.run(server.call(f"Lease/LeaseGrant ID: 1 TTL: {ttl_s}"))
    asyncio.run(server.call(f"KV/Put key: 'l/1' value: '{owner}' lease: 1"))


@pytest.fixture
def runs(monkeypatch):
    """Replaces running a command by a fake, and returns the list of commands that were run.

    The command "7" exits with 7, and so on. The command "missing" is not found.
    """
    started = []

    async def run_command(command, environment, lease, grace_s):
        started.append(command[0])
        if command[0] == "missing":
            raise FileNotFoundError(2, "No such file or directory")
        return int(command[0])

    monkeypatch.setattr("paxos_rsm.cli.data.lock.run_command", run_command)
    return started


@pytest.mark.parametrize(
    ("timeout", "owner", "named"), [("0", r"web1\033:7", r"web1\x1b:7"), ("3 sec", "", "without a name")]
)
def test_a_held_lock_has_its_own_exit_code_and_names_the_owner(server, runs, timeout, owner, named):
    hold(server, owner)
    assert named in refused("lock", "--timeout", timeout, "l", "0", code=75)
    assert (runs, list(stored(server))) == ([], [b"l/1"])


def test_a_timeout_limits_only_the_wait(server, runs):
    """The holder's lease expires after 3 s, so the first call waits and runs. The second finds the lock free."""
    hold(server, ttl_s=3)
    assert run("lock", "--timeout", "1min", "l", "7").exit_code == 7
    assert run("lock", "--timeout", "0", "l", "8").exit_code == 8


@pytest.mark.slow
@pytest.mark.parametrize("option", ["--timeout=0", "--timeout=2", "--every=1h"])
def test_a_missing_quorum_or_server_is_not_a_held_lock(start, runs, option):
    server, *others = start(3)
    hold(server)
    for other in others:
        asyncio.run(other.server.stop())
    assert "quorum" in refused("lock", option, "l", "0", code=1)
    asyncio.run(server.server.stop())
    refused("lock", option, "l", "0", code=2)


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--every=1h"]])
@pytest.mark.parametrize("outage", ["no server", "no answer"])
@pytest.mark.parametrize("outage_s", [20, 40])
def test_a_timeout_outlasts_a_shorter_outage(server, runs, options, outage, outage_s):
    """With --timeout 30, the command runs after an outage of 20 s. After one of 40 s, lock gives up at about 30 s."""
    tap, loop = Tap(server.server), here().loop

    async def come_back():
        await asyncio.sleep(outage_s)
        tap.silent = False
        if outage == "no server":
            await tap.start()

    asyncio.run(tap.start())
    tap.silent = True
    if outage == "no server":
        asyncio.run(tap.stop())
    back, began = here().run(come_back()), loop.time()
    result = run("lock", "--endpoints", tap.endpoint, "--timeout", "30", *options, "l", "7")
    assert result.exit_code == (7 if outage_s < 30 else 2 if outage == "no server" else 1)
    assert min(outage_s, 29) < loop.time() - began < 38
    asyncio.run(asyncio.wait([back]))
    asyncio.run(tap.stop())


@pytest.mark.slow
def test_the_owner_is_the_value_of_the_key(server):
    assert interrupted("lock", "--owner", "nightly export", "l").stdout.endswith("\nnightly export\n")


def test_one_caller_runs_in_each_interval_even_if_the_command_fails(server, runs):
    """A command that cannot start leaves the interval open. One that exits with 3 uses it up, so "4" never runs."""
    results = [run("lock", "--every", "1000 weeks", "l", code) for code in ("missing", "3", "4")]
    assert [(each.exit_code, bool(each.output)) for each in results] == [(1, True), (3, False), (0, False)]
    assert (runs, list(stored(server))) == (["missing", "3"], [b"l/last"])


@pytest.mark.slow
def test_a_caller_waits_for_a_run_and_repeats_it_if_its_machine_dies(server, runs):
    """The first run did not finish, and the holder does not renew its lease. The next caller runs after it expires."""
    run("lock", "--every", "1000w", "l", "missing")
    hold(server, ttl_s=5)
    refused("lock", "--every", "1000w", "--timeout", "0", "l", "0", code=75)
    assert run("lock", "--every", "1000w", "l", "7").exit_code == 7


@pytest.mark.slow
def test_a_caller_that_waits_into_the_next_interval_keeps_its_own(server, runs, monkeypatch):
    """The first caller arrives 50 s into an interval of 100 s and waits 60 s. Its run counts for the old interval.

    So the second caller runs for the new interval, and the third one does not run.
    """
    loop = here().loop
    began = loop.time()
    monkeypatch.setattr("time.time_ns", lambda: int((1_000_050 + loop.time() - began) * 1e9))
    hold(server, ttl_s=60)
    assert [run("lock", "--every", "100s", "l", code).exit_code for code in "780"] == [7, 8, 0]
    assert runs == ["7", "8"]


@pytest.mark.slow
def test_callers_do_not_pile_up_behind_a_run_that_hangs(server, runs):
    hold(server, ttl_s=100)
    refused("lock", "--every", "1s", "l", "0", code=75)


def test_invalid_times_are_refused():
    check_refused(
        {
            "lock --timeout -1 l true": "not a duration",
            "lock --every 1month l true": "not a duration",
            "lock --every 1M l true": "ambiguous",
            "lock --every 1M15d l true": "ambiguous",
            "lock --timeout 1M l true": "ambiguous",
            "backup --every 1M --to folder": "ambiguous",
            "lock --every 0 l true": "greater than zero",
            "lock --every 1h l": "needs a COMMAND",
        }
    )


@pytest.mark.parametrize(("line", "value", "ttl_s"), [("lock l", "", 10), ("elect --ttl 3 l me", "me", 3)])
def test_the_key_is_printed_and_held_until_ctrl_c(server, line, value, ttl_s):
    async def look():
        assert len(stored(server)) == 1

    result = interrupted(*line.split(), meanwhile=look)
    assert (result.exit_code, result.stderr.strip()) == (5, "Error: interrupted")
    shown = value or f"{socket.gethostname()}:{os.getpid()}"
    assert result.stdout == f"l/{granted(server).ID:x}\n{shown}\n"
    assert ttl_s == granted(server).TTL
    assert not stored(server)


@pytest.mark.parametrize("line", [["elect", "e"], ["elect", "e", "me", "--listen"]])
def test_each_new_leader_is_printed(server, line):
    # Two candidates. The first one's key is deleted while the command observes.
    for lease, value in ((1, "me"), (2, "you")):
        asyncio.run(server.call(f"Lease/LeaseGrant ID: {lease} TTL: 100"))
        asyncio.run(server.call(f"KV/Put key: 'e/{lease}' value: '{value}' lease: {lease}"))
    result = interrupted(*line, meanwhile=lambda: server.call("KV/DeleteRange key: 'e/1'"))
    assert result.stdout == "e/1\nme\ne/2\nyou\n"
    assert not submitted(server)  # an observer writes nothing
    answer = json.loads(interrupted(*line, "-w", "json").stdout)
    assert (answer["header"]["revision"], answer["kvs"][0]["value_text"]) == (4, "you")
