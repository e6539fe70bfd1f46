"""What ``paxos-rsm dev`` refuses before it starts a worker, and which files it watches."""

import errno
import signal
import socket
from contextlib import closing
from pathlib import Path

import pytest

from paxos_rsm.cli.dev import sources
from paxos_rsm.slot_log.datadir.directory import lock_directory
from paxos_rsm.slot_log.wal.files import RealFiles
from tests.unit.cli.helpers import refused


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(signal, "signal", lambda *_: None)


@pytest.mark.parametrize("name", ["stock", "stock.py", "stock.py:Stock", "../stock:Stock"])
def test_a_name_must_be_a_module_and_a_class(name):
    assert "stock:Stock for stock.py" in refused("dev", name)
    assert not list(Path().iterdir())


def test_fresh_deletes_nothing_if_the_port_or_the_data_is_in_use():
    (directory := Path(".paxos-rsm-dev/a.B")).mkdir(parents=True)
    (directory / "calls.jsonl").touch()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        line = "dev", "a:B", "--fresh", f"--port={taken.getsockname()[1]}"
        assert "--port" in refused(*line, code=1)
        with closing(lock_directory(RealFiles(), str(directory))):
            assert "another" in refused(*line, code=1)
    assert (directory / "calls.jsonl").exists()


def test_environments_and_hidden_files_are_not_watched():
    watched = ["a.py", "deep/er/b.proto"]
    for name in (*watched, "a.txt", ".#a.py", ".git/c.py", "env/pyvenv.cfg", "env/bin/d.py", "env/e.py"):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).touch()
    assert sorted(map(str, sources.find_sources())) == watched


def test_a_linked_folder_is_watched_once_unless_it_overlaps_a_watched_one(tmp_path, monkeypatch):
    for name in ("project/own/a.py", "shared/b.proto", "beside.py"):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).touch()
    Path("shared/back").symlink_to("../project")
    monkeypatch.chdir("project")
    links = {"first": "../shared", "second": "../shared", "above": "..", "inside": "own", "broken": "nowhere"}
    for name, target in links.items():
        Path(name).symlink_to(target)
    assert sorted(map(str, sources.find_sources())) == ["first/b.proto", "own/a.py"]


@pytest.mark.parametrize("host", ["localhost", "::1", "127.0.0.1:2379", "127.0.0"])
def test_a_host_must_be_an_ipv4_address(host):
    assert "IPv4" in refused("dev", "a:B", f"--host={host}")
    assert not list(Path().iterdir())


def test_an_address_of_another_computer_is_named(monkeypatch):
    def bind(address):
        raise OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address")

    monkeypatch.setattr("paxos_rsm.cli.dev.port.bind", bind)
    assert "--host" in refused("dev", "a:B", "--host=127.0.0.2", code=1)
