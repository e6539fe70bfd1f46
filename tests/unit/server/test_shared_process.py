"""The server's side of a SharedServer: which workers it waits for, and where its log goes."""

import io
import json
import signal
import socket
import sys
from contextlib import suppress

import pytest

from paxos_rsm.config import ServerConfig, Tuning
from paxos_rsm.server import shared_process
from paxos_rsm.server.shared.messages import config_of, settings_of
from paxos_rsm.server.shared.workers import Workers

CONFIG = settings_of(ServerConfig(name="web1"))
OTHER = {**CONFIG, "machine": "theatre:Seats"}


class Process:
    """A worker that is connected to the server."""

    def __init__(self, path, pid, since, config):
        self.connection = socket.socket(socket.AF_UNIX)
        self.connection.settimeout(60)
        self.connection.connect(str(path))
        self.lines = self.connection.makefile("r")
        introduction = {"pid": pid, "since": since, "config": config, "files": {}}
        self.connection.sendall(json.dumps(introduction).encode() + b"\n")

    def next(self):
        """Returns the next message from the server."""
        return json.loads(self.lines.readline())

    def leave(self):
        self.lines.close()
        self.connection.close()


@pytest.fixture
def ended(monkeypatch):
    """The signals that the server has sent to itself."""
    signals = []
    monkeypatch.setattr(shared_process.os, "kill", lambda pid, number: signals.append(number))
    return signals


@pytest.fixture
def serve(tmp_path, ended):
    """Yields the server's ``Workers`` and ``connect(pid, since, config)``. The server has CONFIG, since time 5.0."""
    path = tmp_path / "workers"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        workers = Workers(listener, {"since": 5.0, "config": CONFIG, "files": {}}, linger_s=0.05)

        def connect(*introduction):
            process = Process(path, *introduction)
            if workers.ident is None:  # not earlier, because a server without workers ends
                workers.start()
            return process

        yield workers, connect
        workers.join(60)
        assert ended == [signal.SIGTERM]


def test_the_server_stops_for_newer_settings_once_no_worker_uses_its_own(serve, ended):
    workers, connect = serve
    own, later = connect(11, 5.0, CONFIG), connect(12, 6.0, OTHER)
    assert later.next() == {"ready": False}
    warning = later.next()
    assert "earlier form of --machine" in warning["msg"]
    assert warning["msg"].endswith(": 11")  # the pid of the worker with the old settings
    assert ended == []
    own.leave()
    workers.join(60)  # the fixture checks for SIGTERM
    later.leave()


def test_the_server_never_stops_for_older_settings(serve, ended):
    _, connect = serve
    own, earlier = connect(11, 5.0, CONFIG), connect(12, 4.0, OTHER)
    earlier.next()
    earlier.next()  # the warning
    own.leave()
    more = [connect(13, 4.0, OTHER)]
    more[0].next()
    more[0].next()
    more.append(connect(14, 4.0, OTHER))
    more[1].next()  # so it has decided what to do about the others
    assert ended == []
    for each in (earlier, *more):
        each.leave()


def test_a_worker_of_another_release_may_have_other_settings(serve):
    _, connect = serve
    fewer = {name: value for name, value in CONFIG.items() if name != "audit_log"}
    worker = connect(11, 5.0, {**fewer, "new": 1})
    worker.next()
    assert "--audit-log" in worker.next()["msg"]
    worker.leave()


def test_the_log_goes_to_one_worker_and_a_failure_to_all(serve, monkeypatch):
    workers, connect = serve
    monkeypatch.setattr(sys, "__stderr__", io.StringIO())
    first, second = connect(11, 5.0, CONFIG), connect(12, 5.0, CONFIG)
    assert first.next() == second.next() == {"ready": False}
    record = {"level": "info", "logger": "server", "msg": "hello"}
    workers.write(f"{json.dumps(record)}\nError: no space left\n")
    assert first.next() == record
    assert first.next() == second.next() == {"failure": "no space left"}
    assert sys.__stderr__.getvalue() == "Error: no space left\n"
    first.leave()
    second.leave()


def test_a_bug_in_the_workers_thread_is_written_to_stderr_before_the_process_ends(serve, ended, monkeypatch):
    workers, connect = serve
    file = io.StringIO()
    monkeypatch.setattr(sys, "__stderr__", file)
    at_the_end = []

    def kill(_pid, number):
        ended.append(number)
        at_the_end.append(file.getvalue())

    monkeypatch.setattr(shared_process.os, "kill", kill)
    monkeypatch.setattr(workers, "_introduce", None)
    worker = connect(11, 5.0, CONFIG)
    worker.next()
    assert worker.next()["msg"] == "Traceback (most recent call last):"
    workers.join(60)
    assert at_the_end[0].startswith("Traceback (most recent call last):\n")
    assert at_the_end[0].endswith("TypeError: 'NoneType' object is not callable\n")
    worker.leave()


def test_workers_know_whether_somebody_else_has_stopped_the_server(serve, ended):
    workers, connect = serve
    worker = connect(11, 5.0, CONFIG)
    worker.next()
    workers.report_ready(True)
    assert worker.next() == {"ready": True}
    workers.report_ready(False)
    assert worker.next() == {"ready": False, "stopped": True}
    worker.leave()


def test_settings_survive_a_round_trip():
    config = ServerConfig(name="web1", objects=("a=b:C",), cors=("*",), tuning=Tuning(tick_ms=5))
    assert config_of(settings_of(config)) == config


def test_a_bad_line_ends_only_its_connection(serve, ended, tmp_path):
    _, connect = serve
    worker = connect(11, 5.0, CONFIG)
    good = {"pid": 12, "since": 6.0, "config": OTHER, "files": {}}
    wrong_types = [json.dumps({**good, name: "text"}).encode() for name in good]
    for line in (b"{}", b"[]", b"null", b"\xff", b"", b"[" * 100_000, *wrong_types, b" " * (2 << 20)):
        with socket.socket(socket.AF_UNIX) as stranger, suppress(ConnectionError):
            stranger.connect(str(tmp_path / "workers"))
            stranger.sendall(line + b"\n")
            while stranger.recv(1024):
                pass
    later = connect(12, 5.0, CONFIG)
    assert later.next() == {"ready": False}
    assert ended == []
    worker.leave()
    later.leave()


def test_output_of_a_state_machine_cannot_forge_messages_or_terminal_codes(serve, monkeypatch):
    workers, connect = serve
    monkeypatch.setattr(sys, "__stderr__", io.StringIO())
    worker = connect(11, 5.0, CONFIG)
    worker.next()
    for line in ('{"failure": "forged"}', "{'a': 1}\x1b[2J"):
        workers.write(f"{line}\n")
        assert worker.next() == {"level": "error", "logger": "server", "msg": line}
    assert "\x1b" not in sys.__stderr__.getvalue()
    worker.leave()
