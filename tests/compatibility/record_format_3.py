"""Writes the archive of the post office: a data directory, a backup, and the dump that both contain."""

import json
import tempfile
from pathlib import Path

import grpc
import pytest

from paxos_rsm import Client
from paxos_rsm.grpcio import ServiceChannel
from tests.compatibility.declared.record import dump_of
from tests.compatibility.servers import pack, servers
from tests.compatibility.service_format_3 import MACHINE, messages, stubs
from tests.integration.clients import DEADLINE_S
from tests.integration.command_line import printed
from tests.integration.waiting import eventually, status_now

FORMAT_3_ARCHIVE = "service-format-3.tar.xz"


def call(cluster, method, name):
    """Returns the lines of the response."""
    with Client(cluster.endpoints, timeout_s=DEADLINE_S) as client:
        send = getattr(stubs.PostOfficeStub(ServiceChannel(client)), method)
        return list(send(messages.Letter(name=name)).lines)


def state_of(cluster):
    return json.loads(dump_of(cluster))["state"]


def calls_in(table):
    """Returns the pending calls of one method. A dump lists them in pairs unless every key is a string."""
    if "$" in table:
        return [each for _, each in table["value"]]
    return list(table.values())


def post(cluster, name):
    """Returns when each call for the letter has ended, failed, got stuck or been cancelled, and a round has run."""
    rounds = state_of(cluster)["rounds"]
    call(cluster, "Post", name)
    with pytest.raises(grpc.RpcError):
        call(cluster, "Tear", name)

    def has_settled():
        state = state_of(cluster)
        return (
            state["stamps"][-1].startswith(f"{name} is sorted")
            and state["rounds"] != rounds
            and all("error" in state[method][name] for method in ("jam", "bounce"))
            and all("running" in state[method][name] for method in ("lose", "deliver"))
            and all("running" in each for each in calls_in(state["mislay"]))
        )

    eventually(has_settled, "attempts")
    call(cluster, "Recall", name)


def record_format_3(folder: Path) -> None:
    """The letter "snapshot" is in a snapshot, and the letter "log" is only in the log."""
    with tempfile.TemporaryDirectory() as name:
        data = Path(name)
        with servers(data / "service", machine=MACHINE) as cluster:
            post(cluster, "snapshot")
            eventually(lambda: not status_now(cluster["n1"]).upgrade_is_unsaved, "snapshot")
            printed(cluster, "snapshot", "take")
            slot = status_now(cluster["n1"]).applied_slot
            post(cluster, "log")
            (data / "state.json").write_bytes(dump_of(cluster))
            printed(cluster, "snapshot", "save", f"{data}/backup")
            assert 0 < status_now(cluster["n1"]).snapshot_slot <= slot, "a letter must be only in the log"
        pack(data, folder / FORMAT_3_ARCHIVE)
