"""Writes the archive of the harbour: a data directory, a backup, and the dump that both contain."""

import sys
import tempfile
from pathlib import Path

import grpc
import pytest

from paxos_rsm import Client
from paxos_rsm.grpcio import ServiceChannel
from paxos_rsm.testing.local.cluster import SERVER_ARGUMENTS
from tests.compatibility.declared.record import dump_of
from tests.compatibility.record_format_3 import state_of
from tests.compatibility.servers import pack, servers
from tests.compatibility.service_format_4 import MACHINE, TIMEOUT_S, messages, stubs
from tests.integration.clients import DEADLINE_S
from tests.integration.command_line import printed
from tests.integration.waiting import eventually, status_now

FORMAT_4_ARCHIVE = "service-format-4.tar.xz"
CARGO = {"wine": 1, "salt": 2, "tea": 3, "coal": 4, "rice": 5}
SERVER_AHEAD = """
import runpy, time
time.time_ns = lambda real=time.time_ns: real() + {seconds} * 10**9
runpy.run_module("paxos_rsm", run_name="__main__")
"""
"""A server whose clock is ahead by some seconds."""


def call(cluster, method, name):
    """Returns the lines of the response."""
    with Client(cluster.endpoints, timeout_s=DEADLINE_S) as client:
        send = getattr(stubs.HarbourStub(ServiceChannel(client)), method)
        return list(send(messages.Ship(name=name, cargo=CARGO)).lines)


def visit(cluster, name):
    """Sends each command and each kind of edit for one ship."""
    call(cluster, "Moor", name)
    for method in ("Smuggle", "Drift", "Knock"):
        with pytest.raises(grpc.RpcError):
            call(cluster, method, name)
    printed(cluster, "state", "--at", f'berths["{name}"].fee', "--set", "25", "--if", "any")
    last = max(state_of(cluster)["free"]["value"])
    printed(cluster, "state", "--at", f'free["{last}"]', "--delete", "--if", "any")


def restart_timeouts(cluster, name, ahead_s):
    """Kills the server, and starts it with a later clock. To the service, that is a long outage."""
    (server,) = cluster
    server.kill()
    server._command = [sys.executable, "-c", SERVER_AHEAD.format(seconds=ahead_s), *SERVER_ARGUMENTS]
    cluster.start(timeout_s=DEADLINE_S)
    eventually(lambda: "restarts" in state_of(cluster)["lose"][name], "restart of the timeout")


def record_format_4(folder: Path) -> None:
    """The ship "snapshot" is in a snapshot, and the ship "log" is only in the log."""
    with tempfile.TemporaryDirectory() as name:
        data = Path(name)
        with servers(data / "service", machine=MACHINE) as cluster:
            visit(cluster, "snapshot")
            restart_timeouts(cluster, "snapshot", TIMEOUT_S // 3)
            eventually(lambda: not status_now(cluster["n1"]).upgrade_is_unsaved, "snapshot")
            printed(cluster, "snapshot", "take")
            slot = status_now(cluster["n1"]).applied_slot
            visit(cluster, "log")
            restart_timeouts(cluster, "log", 2 * TIMEOUT_S // 3)
            (data / "state.json").write_bytes(dump_of(cluster))
            printed(cluster, "snapshot", "save", f"{data}/backup")
            assert 0 < status_now(cluster["n1"]).snapshot_slot <= slot, "a ship must be only in the log"
        pack(data, folder / FORMAT_4_ARCHIVE)
