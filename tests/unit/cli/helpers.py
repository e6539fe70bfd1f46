"""Runs commands in this process or in a separate one."""

import json
import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import click
from click.testing import CliRunner

from paxos_rsm.cli.app import cli
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.v1 import kv_pb2 as pb
from tests.stage import settle

ROOT = Path(__file__).resolve().parents[3]
FAKE_SERVER = Path(__file__).resolve().parents[1] / "testing" / "local" / "fake_server.py"
NO_LEADER = StatusCode.UNAVAILABLE, "etcdserver: no leader"
"""A refusal for ``tap.says``."""


def run(*args, stdin=None, env=None):
    """Runs a command in this process. Returns its exit code, stdout and stderr."""
    return CliRunner().invoke(cli, args, input=stdin, env=env, prog_name="paxos-rsm")


def shown(*args, code=0, **more):
    """Returns the output of a command with ``-w json``."""
    result = run(*args, "-w", "json", **more)
    assert result.exit_code == code, result.stderr
    return json.loads(result.stdout)


def refused(*args, code=128, **more):
    """Returns the message of a command that must fail with one line on stderr and no other output."""
    result = run(*args, **more)
    assert (result.exit_code, result.stdout) == (code, ""), f"{args}: {result.output}"
    assert result.stderr.startswith("Error: ")
    assert result.stderr.count("\n") == 1
    return result.stderr


def interrupted(*args, meanwhile=settle):
    """Runs a command on the stage. When it has settled, awaits ``meanwhile()`` and then presses Ctrl-C."""

    async def wait():
        for step in (settle, meanwhile, settle):
            await step()

    waiting = here().run(wait())
    waiting.add_done_callback(lambda _: waiting.cancelled() or signal.raise_signal(signal.SIGINT))
    result = run(*args)
    if not waiting.cancel():
        waiting.result()
    return result


def stored(server):
    """Returns all keys of a server on the stage."""
    command = pb.KvCommand(range=pb.RangeRequest(key=b"\0", range_end=b"\0"))
    found = pb.KvResult.FromString(server.machine.query(command.SerializeToString()))
    return {kv.key: kv for kv in found.range.kvs}


def values(server):
    return {key: kv.value for key, kv in stored(server).items()}


def submitted(server):
    """Returns the commands that clients have sent to a server on the stage."""
    return [pb.KvCommand.FromString(each) for frame in server.tap.frames for each in frame.commands]


def queried(server):
    """Returns the queries that clients have sent to a server on the stage."""
    return [pb.KvCommand.FromString(each) for read in server.tap.reads for each in read.requests]


def check_refused(expected, **more):
    """Checks that each command line is refused, with a message that has certain words."""
    for line, words in expected.items():
        assert words in refused(*shlex.split(line), **more), line


def refusal(error, function, *args):
    """Returns the message of the error that a call must raise."""
    try:
        made = function(*args)
    except error as raised:
        return raised.format_message() if isinstance(raised, click.ClickException) else str(raised)
    raise AssertionError(f"{args} was accepted: {made}")


def completed(words, **env):
    """Returns what bash offers after ``paxos-rsm`` and these words."""
    asked = {"COMP_WORDS": f"paxos-rsm {words}", "COMP_CWORD": str(len(words.split()))}
    result = run(env={"_PAXOS_RSM_COMPLETE": "bash_complete", **asked, **env})
    return {line.partition(",")[2] for line in result.stdout.splitlines()}


def own_environment(**extra):
    """Returns this process's environment without settings of the command."""
    return {name: value for name, value in os.environ.items() if not name.startswith("PAXOS_RSM_")} | extra


def command(*args, code=""):
    """Returns the arguments of a process that runs ``code`` and then the command."""
    if not code:
        return [sys.executable, "-m", "paxos_rsm.cli", *args]
    return [sys.executable, "-c", f"{code}\nfrom paxos_rsm.cli import main\nmain()", *args]


def spawn(*args, code="", stdin=b"", **env):
    """Runs a command in a separate process and waits for its end."""
    return subprocess.run(
        command(*args, code=code),
        input=stdin,
        capture_output=True,
        timeout=100,
        env=own_environment(**env),
        cwd=ROOT,
        check=False,
    )
