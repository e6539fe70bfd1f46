import asyncio
import json
import os
import socket

import pytest

from tests.unit.cli.helpers import interrupted, refused, run, stored, submitted


def granted(server):
    """Returns the request for the only lease."""
    (request,) = (each.lease_grant for each in submitted(server) if each.HasField("lease_grant"))
    return request


def test_the_exit_code_of_the_command_is_ours(server, programs, capfd):
    result = run("lock", "--ttl", "5", "l", "sh", "-c", "echo $ETCD_LOCK_KEY $PAXOS_RSM_LOCK_REV; exit 7")
    assert (result.exit_code, result.stdout, result.stderr) == (7, "", "")
    assert capfd.readouterr().out == f"l/{granted(server).ID:x} 2\n"
    assert granted(server).TTL == 5
    assert (stored(server), server.tap.closes) == ({}, 1)


def test_the_lock_is_released_if_the_command_cannot_run(server, programs):
    sentence = refused("lock", "l", "no-such-command-anywhere", code=1)
    assert sentence == "Error: no-such-command-anywhere: No such file or directory\n"
    assert not stored(server)


def test_a_failed_release_keeps_the_exit_code_of_the_command(start, monkeypatch, caplog):
    server, *others = start(3)

    async def run_command(command, environment, lease):
        for other in others:
            await other.server.stop()
        return 7

    monkeypatch.setattr("paxos_rsm.cli.data.lock.run_command", run_command)
    assert run("lock", "--ttl", "100", "l", "true").exit_code == 7
    assert stored(server)
    assert "could not release" in caplog.text


def test_a_lost_lock_ends_the_command(server, monkeypatch):
    async def run_command(command, environment, lease):
        await server.call(f"Lease/LeaseRevoke ID: {granted(server).ID}")
        await asyncio.Event().wait()

    monkeypatch.setattr("paxos_rsm.cli.data.lock.run_command", run_command)
    sentence = refused("lock", "l", "sleep", "600", code=1)
    assert sentence.startswith(f"Error: lease {granted(server).ID:x} is lost: ")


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
    for lease, value in ((1, "me"), (2, "you")):
        asyncio.run(server.call(f"Lease/LeaseGrant ID: {lease} TTL: 100"))
        asyncio.run(server.call(f"KV/Put key: 'e/{lease}' value: '{value}' lease: {lease}"))
    result = interrupted(*line, meanwhile=lambda: server.call("KV/DeleteRange key: 'e/1'"))
    assert result.stdout == "e/1\nme\ne/2\nyou\n"
    assert not submitted(server)
    answer = json.loads(interrupted(*line, "-w", "json").stdout)
    assert (answer["header"]["revision"], answer["kvs"][0]["value_text"]) == (4, "you")
