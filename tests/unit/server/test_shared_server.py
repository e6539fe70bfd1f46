"""What a SharedServer says before any process is started.

``integration/cluster/test_shared_server.py`` has the rest.
"""

import json
import threading

import pytest

from paxos_rsm import Client, ServerConfig, SharedServer, Tls
from paxos_rsm.client.transport.endpoints import parse_endpoints
from paxos_rsm.errors import ConfigError
from paxos_rsm.server.shared_server import _Supervisor
from paxos_rsm.slot_log.datadir.identity import Identity, write_identity
from paxos_rsm.slot_log.wal.files import RealFiles


def test_a_server_and_its_clients_can_be_created_without_any_effect(tmp_path):
    server = SharedServer(ServerConfig(data_dir=str(tmp_path / "data"), machine="theatre:Seats"))
    Client(server.endpoint).close()
    assert not (tmp_path / "data").exists()


def test_a_class_that_no_other_process_can_import_is_refused():
    for config in (
        ServerConfig(machine="__main__:Seats"),
        ServerConfig(objects=("a=theatre:Seats", "b=__main__:Seats")),
    ):
        with pytest.raises(ConfigError, match="Move the class to a module"):
            SharedServer(config)


def test_clients_start_the_server_whatever_their_settings(tmp_path):
    write_identity(RealFiles(), str(tmp_path), Identity(77, 101, "default", 11))
    endpoint = SharedServer(ServerConfig(data_dir=str(tmp_path))).endpoint
    for options in ({}, {"tls": Tls()}):
        (parsed,) = parse_endpoints([endpoint], **options)
        assert parsed.is_starting == endpoint.is_starting
        assert parsed.cluster_id == 77


def test_an_application_starts_without_its_server_only_if_it_can_use_another_one(tmp_path):
    (tmp_path / "LOCK").mkdir()  # so that the server cannot start
    (tmp_path / "identity").write_bytes(b"damaged")
    server = SharedServer(ServerConfig(data_dir=str(tmp_path)))
    for others in (b"https://127.0.0.1:1", b"http://127.0.0.1:1\xff", b"\0" * 20):
        (tmp_path / "others").write_bytes(others)
        with pytest.raises(ConfigError, match="cannot be used"):
            server.start()
    (tmp_path / "others").write_bytes(b"http://127.0.0.1:1")
    with server:
        pass


def test_a_blocked_log_of_the_application_does_not_hide_that_the_server_is_ready(tmp_path, monkeypatch):
    free = threading.Event()
    monkeypatch.setattr("paxos_rsm.server.shared_server._log", lambda _: free.wait())
    supervisor = _Supervisor(ServerConfig(data_dir=str(tmp_path)), 0, 0)
    supervisor._handle_line(json.dumps({"level": "info", "logger": "server", "msg": "serving clients"}))
    supervisor._handle_line(json.dumps({"ready": True}))
    assert supervisor.settled.is_set()
    free.set()
    supervisor._spool.close()


def test_a_key_stays_in_its_line_of_the_applications_log(caplog):
    supervisor = _Supervisor(ServerConfig(), 0, 0)
    record = {
        "level": "warning",
        "logger": "server",
        "msg": "slow\nrequest",
        "key": "a b\n\x1b[2J",
        "name": 1,
    }
    for line in (json.dumps(record), "[]", "{\x1b"):
        supervisor._handle_line(line)
    logged = threading.Event()
    supervisor._log_later(logged.set)
    logged.wait()
    supervisor._spool.close()
    assert caplog.messages == [r'slow\nrequest key="a b\n\u001b[2J" name=1', "[]", r"{\x1b"]
