"""``paxos-rsm`` with real servers: what the unit tests of each command cannot show."""

import fcntl
import json
import os
import pty
import re
import signal
import struct
import subprocess
import sys
import termios
from itertools import islice, takewhile
from pathlib import Path

import pytest

from paxos_rsm import Client
from paxos_rsm.testing import PortHolder
from tests.integration.command_line import TIMEOUT_S, ask, command, environment, printed, running, said
from tests.integration.waiting import eventually


@pytest.mark.fast
def test_a_watch_goes_on_when_its_server_dies(cluster):
    printed(cluster, "put", "w/1", "a")
    revision = json.loads(printed(cluster, "get", "w/1", "-w", "json"))["header"]["revision"]
    line = "watch", "--prefix", "w/", "--rev", str(revision), "--prev-kv"
    with running(*line, endpoints=cluster.endpoints) as watch:
        assert watch.lines(3) == "PUT\nw/1\na\n"
        cluster.kill()
        cluster.start()
        printed(cluster, "del", "w/1")
        # After a slow restart, the command also reports the outage.
        events = (line for line in watch.output if not line.startswith(("Warning:", "Note:")))
        assert "".join(islice(events, 5)) == "DELETE\nw/1\na\nw/1\n\n"
        assert watch.end() == 5  # interrupted


@pytest.mark.fast
def test_a_terminated_holder_ends_its_command_and_the_waiter_runs(cluster, tmp_path):
    code = "import os, time; print(os.getpid(), flush=True); time.sleep(600)"
    with running("lock", "one", sys.executable, "-c", code, endpoints=cluster.endpoints) as holder:
        pid = int(holder.lines(1))
        with running("lock", "one", "sh", "-c", "exit 7", endpoints=cluster.endpoints) as second:
            count = "get", "--prefix", "one/", "--count-only"
            eventually(lambda: printed(cluster, *count) == b"2\n", "second contender")
            assert holder.end(signal.SIGTERM) == 5  # interrupted
            assert second.wait() == 7
    assert not Path(f"/proc/{pid}").exists()
    assert printed(cluster, *count) == b"0\n"


def test_connecting_to_a_peer_port_gives_a_clear_error(cluster):
    servers = cluster["n1"].peer_url, cluster["n2"].endpoint
    for line in ("get k", "watch k", "lock l true", "user list", "lease list", "member list", "bench write"):
        done = ask(cluster, "--endpoints", servers[0], *line.split())
        assert b"this is a port for peers; give the one for clients" in done.stderr, line
    assert printed(cluster, "user", "list", "--endpoints", ",".join(servers)) == b""


CONTROL = re.compile(r"\x1b\[[0-9;?]*[a-zA-Z]")
LEAVES_SCREEN = "\x1b[?1049l"


class Screen:
    """A terminal of 80 columns and 24 lines, with what was written to it."""

    def __init__(self, *arguments):
        self._own, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
        os.set_blocking(self._own, False)
        self.written = ""
        self.process = subprocess.Popen(
            command(*arguments),
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            env={**environment(), "TERM": "xterm"},
        )
        os.close(theirs)

    def shows(self, *words):
        """Waits until one screen shows all of these."""

        def is_shown():
            self._read()
            return any(all(word in each for word in words) for each in self._screens())

        try:
            eventually(is_shown, f"screen with {words}")
        except AssertionError as error:
            raise AssertionError(f"{error}, but this one:\n{self._screens()[-1]}") from None

    def press(self, key):
        os.write(self._own, key.encode())

    def close(self):
        code = self.process.wait(TIMEOUT_S)
        self._read()
        os.close(self._own)
        return code

    def _read(self):
        try:
            while data := os.read(self._own, 65_536):
                self.written += data.decode()
        except OSError:
            pass  # no output is waiting, or the command has ended

    def _screens(self):
        return CONTROL.sub("", self.written.replace("\x1b[H", "\f")).split("\f")


def test_top_shows_the_leader_locks_and_failures_in_a_terminal(new_cluster):
    cluster = new_cluster()  # in one that other tests have used, the leader may have changed too often
    cluster.start()
    leader = cluster.wait_for_leader(TIMEOUT_S)
    with Client(cluster.endpoints) as kv:
        for host in ("host-1", "host-2"):
            lease = kv.grant(600)
            kv.put(f"locks/printer/{lease.id:x}", host, lease=lease)
    screen = Screen("top", "--endpoints", cluster[leader].endpoint, "--command-timeout", "2s")
    try:
        screen.shows(f"3 members, {leader} leads", "no problems", "printer  held by host-1; 1 waits: host-2")
        cluster[leader].kill()
        screen.shows(
            "the next failure of a member stops the cluster", "Start or repair the missing member", "silent"
        )
        screen.press("m")
        screen.shows("writes/s n1")
        for server in cluster:
            server.kill()
        screen.shows("this overview is old: no server answered")
        screen.press("q")
        assert screen.close() == 0
    finally:
        screen.process.kill()
    assert LEAVES_SCREEN in screen.written


def test_client_commands_run_on_windows_and_the_server_refuses(cluster, monkeypatch):
    """All commands except servers, as far as Linux can show it (tests/support/as_on_windows.py)."""
    monkeypatch.delenv("PAXOS_RSM_LONG_TESTS", raising=False)  # `server` warns of unknown variables

    def on_windows(*line):
        words = [sys.executable, "-m", "tests.support.as_on_windows", *line]
        done = subprocess.run(words, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        return done.stdout + done.stderr

    assert on_windows("--endpoints", cluster.endpoints[0], "lock", "l", "echo", "held") == "held\n"
    assert "Servers:" in on_windows("help", "--all")
    assert on_windows("server", "--help").startswith("Usage: paxos-rsm server")
    assert on_windows("server") == (
        "Error: `server` runs servers, which need Linux or macOS. This system can only run client commands\n"
    )


@pytest.fixture
def port():
    """The first of two consecutive ports, which stay reserved while their server is down."""
    with PortHolder() as holder:
        yield holder.take_row(2)[0]


def test_the_servers_of_the_cluster_command_end_with_it(tmp_path, port):
    """The servers end even if the command is killed. After the next start, the data is still there."""

    def client(*line, scheme=""):
        return said(*line, "--endpoints", f"{scheme}127.0.0.1:{port}")

    options = "--tls", "--size", "1", "--data-dir", str(tmp_path), "--base-port", str(port)
    for number, code in ((signal.SIGKILL, -signal.SIGKILL), (signal.SIGINT, 0)):
        with running("cluster", *options) as command:
            shown = list(takewhile(lambda line: not line.startswith("leader: n1"), command.output))
            authority = shown[-1].partition("--cacert ")[2].strip()
            assert Path(authority) == tmp_path / "certs" / "ca.crt", shown
            assert client("put", number.name, "here", "--cacert", authority) == "OK\n"
            assert client("get", "SIGKILL", "--print-value-only", "--cacert", authority) == "here\n"
            log = (tmp_path / "n1.log").read_text().rpartition("msg=serving")[2]
            assert "refused a client's" not in log, "a command closed its connection during a handshake"
            assert "no trusted CA has signed its certificate" in client("get", "k", scheme="https://")
            assert "it speaks TLS; connect with https://" in client("get", "k")
            assert command.end(number) == code
        eventually(
            lambda: "connection refused" in client("get", "k", "--dial-timeout", "1s"),
            "end of the server",
        )
