"""``paxos-rsm shell`` runs one command for each line.

``refused`` runs a command that must exit with ``code`` (default: 128, bad usage), and returns its error. ``nobody``
is an endpoint without a server.
"""

import os
import pty
import select
import signal
import subprocess
import time
from contextlib import suppress

import pytest

from paxos_rsm.cli.app import cli
from paxos_rsm.cli.shell import Completer, default_history
from tests.support.certificates import Authority
from tests.unit.cli.helpers import ROOT, command, own_environment, refused, run


def test_lines_are_commands(server):
    lines = b"put greeting 'hello, world'\n\n# a comment\nget greeting # and another\nexit\nput greeting no\n"
    result = run("shell", stdin=lines)
    assert (result.exit_code, result.stdout, result.stderr) == (0, "OK\ngreeting\nhello, world\n", "")
    result = run("shell", stdin=b"txn\n\nput k v\n\n\nget k\n")
    assert result.stdout == "SUCCESS\n\nOK\nk\nv\n", "what follows txn is its transaction"


def test_the_shell_continues_after_errors_and_exits_with_the_last_errors_code(server):
    result = run("shell", stdin=b"gte x\nput 'a\nput k v\nget\n")
    assert (result.exit_code, result.stdout) == (128, "OK\n")
    errors = result.stderr.splitlines()
    assert [error.partition(":")[0] for error in errors] == ["Error"] * 3
    assert "No such command 'gte'" in errors[0]
    assert "no closing quotation: put 'a" in errors[1]
    assert run("shell", stdin=b"get\nput k v").exit_code == 128
    assert "no closing quotation" in refused("shell", stdin=b"put 'a\n")


def test_the_shells_options_apply_to_each_line_unless_the_line_overrides_them(server, nobody):
    line = ["shell", "--endpoints", server.endpoint, "-w", "fields", "--hex"]
    lines = f"get k\nget k --count-only -w simple\nget k --endpoints {nobody}\n"
    result = run(*line, stdin=lines, env={"PAXOS_RSM_ENDPOINTS": "e:9"})
    assert result.stdout.startswith(f'"ClusterID" : {server.config.cluster_id:x}\n')
    assert result.stdout.endswith('"Count" : 0\n0\n')
    assert result.stderr.startswith(f"Error: no server could be reached ({nobody}: connection refused)")

    # The timeout applies, too.
    server.hold()
    began = server.process.loop.now
    refused("shell", "--command-timeout", "250ms", stdin=b"get k\n", code=1)
    assert 0.25 <= server.process.loop.now - began < 1, "simulated seconds"


def test_options_before_the_command_of_a_line_override_the_shells(server, nobody):
    line = ["shell", "--endpoints", server.endpoint, "-w", "fields"]
    result = run(*line, stdin=f"-w simple get k --count-only\n--endpoints {nobody} get k\n")
    assert result.stdout == "0\n"
    assert result.stderr.startswith("Error: no server could be reached")


def test_the_shells_tls_options_apply_to_each_line(start, tmp_path):
    """Neither host exists. The error shows that the endpoint without a scheme has become https://."""
    files = Authority(tmp_path).client()
    line = ["shell", "--endpoints", "a:1,http://b:2", "--cacert", str(files.ca_file)]
    message = refused(*line, "--insecure-transport", "false", stdin=b"get k\n", code=2)
    assert "(b:2: this world has no machine b; https://a:1: this world has no machine a)" in message


def test_help_and_a_shell_in_a_shell(server):
    assert "Usage: paxos-rsm lease grant" in run("shell", stdin=b"help lease grant\n").stdout
    assert (
        refused("shell", stdin=b"shell\n", code=1)
        == "Error: `shell` cannot be used within the shell (line 1)\n"
    )


def test_the_history_is_in_an_absolute_xdg_state_home_or_else_in_the_home(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    assert default_history() == tmp_path / "paxos-rsm" / "history"
    monkeypatch.setenv("XDG_STATE_HOME", "relative")
    monkeypatch.setenv("HOME", str(tmp_path))
    assert default_history() == tmp_path / ".local" / "state" / "paxos-rsm" / "history"


@pytest.mark.parametrize(
    ("line", "completions"),
    [
        ("le", ["lease "]),
        ("ex", ["exit ", "export "]),
        ("lease time", ["timetolive "]),
        ("help lease time", ["timetolive "]),
        ("get --pre", ["--prefix "]),
        ("get  --print", ["--print-value-only "]),
        ("get --consistency ", ["l ", "s "]),
        ("nonsense x", []),
    ],
)
def test_completes_commands_and_flags(line, completions):
    assert Completer(cli, []).completions(line) == completions


def test_completes_keys_up_to_the_next_slash(server):
    for key in (b"app/x", b"app/y", b"apple", b"a word"):
        server.put(key)
    completer = Completer(cli, ["--endpoints", server.endpoint])
    assert completer.completions("get --prefix a") == ["app/", "apple "]
    assert completer.completions("put app/") == ["app/x ", "app/y "]
    assert completer.completions("put key a") == []  # the second argument is a value


class Terminal:
    """A shell in a pseudo-terminal."""

    def __init__(self, *line, state):
        self._ours, theirs = pty.openpty()
        environment = own_environment(TERM="dumb", XDG_STATE_HOME=str(state), INPUTRC="/dev/null")
        self.process = subprocess.Popen(
            command("shell", *line),
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            cwd=ROOT,
            env=environment,
            start_new_session=True,
        )
        os.close(theirs)
        self._seen = b""

    def type(self, keys):
        os.write(self._ours, keys)

    def interrupt_until(self, text):
        """Sends SIGINT until ``text`` appears. Readline ignores a signal right after a key."""
        for _ in range(10):
            os.kill(self.process.pid, signal.SIGINT)
            with suppress(AssertionError):
                self.until(text, 5)
                return
        raise AssertionError(self._seen)

    def until(self, text, timeout_s=60):
        """Returns the output since the last call, up to ``text``."""
        deadline = time.monotonic() + timeout_s
        while text not in self._seen:
            ready = select.select([self._ours], [], [], max(0, deadline - time.monotonic()))[0]
            assert ready, self._seen
            try:
                self._seen += os.read(self._ours, 4096)
            except OSError:  # the process has closed the terminal
                raise AssertionError(self._seen) from None
        shown, _, self._seen = self._seen.partition(text)
        return shown

    def close(self):
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        os.close(self._ours)


@pytest.fixture
def terminal(tmp_path, nobody):
    """A shell in a pseudo-terminal, whose endpoint has no server."""
    found = Terminal("--endpoints", nobody, "--dial-timeout", "10ms", state=tmp_path)
    yield found
    found.close()


@pytest.mark.slow
def test_a_terminal_has_ctrl_c_completion_and_a_private_history(terminal, tmp_path):
    terminal.until(b"paxos-rsm> ")
    terminal.type(b"get nothing\n")
    assert b"Error: no server could be reached" in terminal.until(b"paxos-rsm> ")

    # A line with a leading space stays out of the history.
    terminal.type(b" put secret x\n")
    terminal.until(b"paxos-rsm> ")

    # Ctrl-C discards the line.
    terminal.type(b"half a line")
    terminal.until(b"half a line")
    terminal.interrupt_until(b"paxos-rsm> ")

    # Tab completes "bash".
    terminal.type(b"completion b\t\n")
    terminal.until(b"_PAXOS_RSM_COMPLETE")  # not the prompt, which libedit repeats when it completes
    terminal.until(b"paxos-rsm> ")

    # Ctrl-D ends the shell.
    terminal.type(b"\x04")
    assert terminal.process.wait(60) == 0
    history = tmp_path / "paxos-rsm" / "history"
    lines = history.read_text().removeprefix("_HiStOrY_V2_\n").replace("\\040", " ")  # libedit's format
    assert [line.rstrip() for line in lines.splitlines()] == ["get nothing", "completion bash"]
    assert history.stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
def test_without_a_history(tmp_path):
    terminal = Terminal("--no-history", state=tmp_path)
    try:
        terminal.until(b"paxos-rsm> ")
        terminal.type(b"exit\n")
        assert terminal.process.wait(60) == 0
    finally:
        terminal.close()
    assert not list(tmp_path.iterdir())
