"""Servers and channels on Unix sockets, and what happens to their files."""

import os
import socket
import stat
from contextlib import closing
from pathlib import Path

import pytest

from paxos_rsm.client.transport.connections import open_channel
from paxos_rsm.client.transport.endpoints import parse_endpoints
from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.builtin import unix_sockets
from paxos_rsm.net.builtin.bind import bind
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.tls_listener import PortTls
from paxos_rsm.net.tls.tls import Tls
from paxos_rsm.server.ports.listening import client_server, require_free
from tests.support.raised import raised


@pytest.fixture(autouse=True)
def in_a_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def sockets():
    """Returns the socket files below the working directory."""
    return [each for each in Path().rglob("*") if each.is_socket()]


def refusal(url):
    """Returns the error message for a URL on which the server cannot listen."""
    return raised(ConfigError, require_free, [url], "--listen-client-urls", "clients")


@pytest.mark.parametrize("url", ["unix://localhost:2379", "unixs://localhost:2379", f"unix:{'d' * 120}/s"])
async def test_a_call_reaches_the_server_which_removes_its_file_at_the_end(authority, url):
    os.mkdir("d" * 120)
    server = client_server(
        ServerConfig(listen_client_urls=(url,)), {}, tls=PortTls(authority.server().for_server())
    )
    await server.start()
    assert len(sockets()) == 1
    channel = open_channel(parse_endpoints(url, Tls(ca_file=authority.file) if "unixs" in url else None)[0])
    with pytest.raises(RpcError) as answer:
        await channel.unary("/no/Method", b"")
    assert answer.value.code is StatusCode.UNIMPLEMENTED
    await channel.close()
    await server.stop(None)
    assert not sockets()


def test_the_file_of_a_killed_server_is_replaced_but_not_that_of_a_running_one():
    with socket.socket(socket.AF_UNIX) as killed:
        killed.bind("s")
    with closing(bind("unix://s")[0]):
        assert "another process listens on this socket" in refusal("unix://s")
        assert Path("s").is_socket()


def test_a_regular_file_and_a_newer_servers_socket_are_not_removed():
    Path("notes").write_text("keep")
    assert "a file that is not a socket has this name" in refusal("unix://notes")
    assert Path("notes").read_text() == "keep"
    (old,) = bind("unix://s")
    Path("s").unlink()
    with closing(bind("unix://s")[0]):
        old.close()
        assert Path("s").is_socket()


def test_a_missing_directory_and_a_long_path_are_explained():
    assert "its directory does not exist" in refusal("unix://no/s")
    assert "path too long" in refusal(f"unix://{'s' * 120}")


def test_the_umask_decides_who_may_connect():
    before = os.umask(0o007)
    try:
        with closing(bind("unix://s")[0]):
            assert stat.S_IMODE(Path("s").stat().st_mode) == 0o770
    finally:
        os.umask(before)


def test_a_long_path_works_without_proc(monkeypatch, tmp_path):
    monkeypatch.setattr(unix_sockets, "OPEN_FILES", str(tmp_path / "missing"))
    path = tmp_path / ("d" * 120) / "workers"
    path.parent.mkdir()
    with unix_sockets.SocketFile(str(path)) as listener, socket.socket(socket.AF_UNIX) as client:
        listener.listen()
        with unix_sockets.short_path(str(path)) as address:
            client.connect(address)
        assert path.is_socket()
        assert not os.path.lexists(os.path.dirname(address))
