"""Machines without free file descriptors or memory."""

import itertools
import socket
from contextlib import ExitStack, suppress

import pytest

from paxos_rsm import Client
from paxos_rsm.errors import ClientError
from paxos_rsm.testing.local.cluster import server_command
from tests.integration.waiting import eventually

DESCRIPTORS = 256
MIB = 1 << 20


def limited(limit):
    """Returns the command of a server with a limit set by ``ulimit``."""
    return ["sh", "-c", f'ulimit {limit} && exec "$@"', "sh", *server_command()]


def test_too_many_connections_do_not_take_the_descriptors_that_the_log_needs(new_cluster):
    options = {"log-segment-bytes": "64KiB", "snapshot-log-bytes": "64KiB"}
    cluster = new_cluster(1, command=limited(f"-n {DESCRIPTORS}"), options=options)
    cluster.start()
    host, _, port = cluster["n1"].endpoint.rpartition(":")
    with Client(cluster.endpoints) as kv, ExitStack() as idle:
        kv.put("a", "1")
        for _ in range(DESCRIPTORS + 50):
            idle.enter_context(socket.create_connection((host, int(port))))
        for number in range(100):
            kv.put(f"k{number % 10}", bytes(10_000))
        eventually(lambda: "file descriptors run out" in cluster["n1"].log(), "warning")
    with Client(cluster.endpoints) as kv:
        kv.put("after", "1")


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_server_that_runs_out_of_memory_says_so(new_cluster):
    cluster = new_cluster(1, command=limited(f"-v {600 * 1024}"))
    cluster.start()
    with Client(cluster.endpoints, timeout_s=5) as kv:
        for number in itertools.count():
            with suppress(ClientError):  # the machine may be too busy for an answer
                kv.put(f"k{number}", bytes(MIB))
            if not cluster["n1"].running:
                break
    assert cluster["n1"].wait() == 1
    output = cluster["n1"].log().splitlines()[-1]
    assert output.startswith("Error: out of memory, with ")
    assert "the key-value state counts" in output
