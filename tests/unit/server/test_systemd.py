"""What systemd is told, and when."""

import asyncio
import errno
import os
import socket
from contextlib import suppress
from pathlib import Path

import pytest

from paxos_rsm.errors import DirectoryUnusable
from paxos_rsm.server.systemd import ServiceManager, data_directory_advice

PING = b"\nWATCHDOG=1"


@pytest.fixture(params=["path", "abstract"])
def systemd(request, tmp_path):
    """A socket as systemd has it, and its name in NOTIFY_SOCKET."""
    name = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as bound:
        bound.setblocking(False)
        bound.bind(name if request.param == "path" else f"\0{name}")
        yield bound, name if request.param == "path" else f"@{name}"


async def test_the_status_follows_the_leader_between_start_and_stop(systemd):
    bound, name = systemd
    manager, loop = ServiceManager({"NOTIFY_SOCKET": name}), asyncio.get_running_loop()
    manager.set_leader(False)
    manager.set_leader(True)
    manager.ready()
    notifying = asyncio.create_task(manager.run())
    assert await loop.sock_recv(bound, 999) == b"READY=1\nSTATUS=Serving clients" + PING
    manager.set_leader(False)
    assert (await loop.sock_recv(bound, 999)).startswith(b"STATUS=Waiting for a leader")
    manager.stopping()
    manager.set_leader(True)
    last = b"STOPPING=1\nSTATUS=Completing the requests in progress"
    assert await loop.sock_recv(bound, 999) == last
    manager.extend_stop()
    assert await loop.sock_recv(bound, 999) == b"EXTEND_TIMEOUT_USEC=600000000"
    notifying.cancel()


async def test_a_busy_systemd_does_not_stop_the_server_and_gets_everything(systemd):
    bound, name = systemd
    environ = {"NOTIFY_SOCKET": name, "WATCHDOG_USEC": "400", "WATCHDOG_PID": str(os.getpid())}
    manager = ServiceManager(environ)
    notifying = asyncio.create_task(manager.run())
    full = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    full.setblocking(False)
    with full, suppress(BlockingIOError):  # fills systemd's socket
        while True:
            full.sendto(b"", bound.getsockname())
    await asyncio.sleep(0)
    manager.ready()
    while b"READY=1" not in await asyncio.get_running_loop().sock_recv(bound, 999):
        pass
    assert await asyncio.get_running_loop().sock_recv(bound, 999) == b"WATCHDOG=1"
    notifying.cancel()


async def test_without_systemd_nothing_is_sent_and_the_watchdog_of_a_parent_process_is_not_fed():
    await ServiceManager({"NOTIFY_SOCKET": "", "WATCHDOG_USEC": "20000"}).run()
    environ = {"NOTIFY_SOCKET": "socket", "WATCHDOG_USEC": "400", "WATCHDOG_PID": "1"}
    assert ServiceManager(environ)._ping_s is None


async def test_a_server_continues_if_the_systemd_socket_is_missing(tmp_path, caplog):
    manager = ServiceManager({"NOTIFY_SOCKET": f"{tmp_path}/missing"})
    notifying = asyncio.create_task(manager.run())
    await asyncio.sleep(0)
    assert "cannot report to systemd: No such file" in caplog.text
    assert not notifying.done()
    notifying.cancel()


@pytest.mark.parametrize(
    ("number", "directory", "allowed", "is_advised"),
    [
        (errno.EROFS, "/data/paxos", "/var/lib/paxos-rsm", True),
        (errno.EACCES, "/srv/paxos", "/var/lib/paxos-rsm", True),
        (errno.EROFS, "/var/lib/paxos-rsm-2", "/var/lib/paxos-rsm", True),
        (errno.EROFS, "/var/lib/paxos-rsm/", "/var/lib/paxos-rsm", False),
        (errno.EROFS, "/var/lib/paxos-rsm/data", "/var/lib/other:/var/lib/paxos-rsm", False),
        (errno.ENOTDIR, "/data/paxos", "/var/lib/paxos-rsm", False),
        (errno.EROFS, "/data/paxos", "", False),
    ],
)
def test_the_unit_is_named_only_if_it_may_forbid_the_data_directory(number, directory, allowed, is_advised):
    error = DirectoryUnusable("cannot be written")
    error.__cause__ = OSError(number, os.strerror(number))
    advice = data_directory_advice(error, Path(directory), {"STATE_DIRECTORY": allowed})
    assert ("ReadWritePaths" in advice) == is_advised
