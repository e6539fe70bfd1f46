"""Runs the command on a real cluster, as people and scripts do."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from paxos_rsm.cli.app import cli
from paxos_rsm.testing.local.fork_server import fork_process

ROOT = Path(__file__).resolve().parents[2]

TIMEOUT_S = 60


def environment():
    """Returns our environment without settings of the command."""
    return {
        name: value for name, value in os.environ.items() if not name.startswith(("PAXOS_RSM_", "ETCDCTL_"))
    }


def command(*arguments):
    return [sys.executable, "-m", "paxos_rsm.cli", *arguments]


def of(cluster):
    """Returns an environment in which the command uses all servers of the cluster."""
    return {**environment(), "PAXOS_RSM_ENDPOINTS": ",".join(cluster.endpoints)}


def ask(cluster, *arguments, stdin=b""):
    """Runs a command in this process, with all servers of the cluster."""
    with pytest.MonkeyPatch.context() as patch:
        for name in os.environ.keys() - of(cluster).keys():
            patch.delenv(name)
        done = CliRunner().invoke(
            cli, arguments, input=stdin, env=of(cluster), prog_name="paxos-rsm", catch_exceptions=False
        )
    return subprocess.CompletedProcess(arguments, done.exit_code, done.stdout_bytes, done.stderr_bytes)


def printed(cluster, *arguments, stdin=b""):
    """Returns the output of a command that must succeed."""
    done = ask(cluster, *arguments, stdin=stdin)
    assert done.returncode == 0, done.stderr.decode()
    assert not done.stderr
    return done.stdout


def restore(cluster, server, file, *more):
    """Creates the data directory of a server that has not started yet, from a backup."""
    flag, members = server.flags[server.flags.index("--initial-cluster") :][:2]
    args = ("--name", server.name, "--data-dir", str(server.data_dir), flag, members)
    result = ask(cluster, "snapshot", "restore", str(file), *args, *more)
    assert result.returncode == 0, result.stderr


def said(*arguments):
    """Runs a command in this process. Returns everything that it prints."""
    return CliRunner().invoke(cli, arguments, prog_name="paxos-rsm").output


class Running:
    """A running command. It is forked, like the servers, because importing the modules again would be slow."""

    def __init__(self, arguments, endpoints):
        output, theirs = os.pipe()
        settings = {"PYTHONPATH": str(ROOT), "PAXOS_RSM_ENDPOINTS": ",".join(endpoints)}
        self._process = fork_process(arguments, environment() | settings, theirs)
        os.close(theirs)
        self.output = os.fdopen(output, encoding="utf-8")
        """The output of the command, including stderr."""

    def lines(self, count):
        """Reads the next lines of its output."""
        return "".join(self.output.readline() for _ in range(count))

    def end(self, number=signal.SIGINT):
        """Sends a signal. Returns the exit code, or minus the signal."""
        self._process.send_signal(number)
        return self.wait()

    def wait(self):
        return self._process.wait(TIMEOUT_S)


@contextmanager
def running(*arguments, endpoints=()):
    """Runs a command until the block ends, and kills it if it is still running."""
    command = Running(arguments, endpoints)
    try:
        yield command
    finally:
        command.end(signal.SIGKILL)
        command.output.close()
