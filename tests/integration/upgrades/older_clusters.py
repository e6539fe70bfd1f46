"""Helpers for clusters with the servers or the data of an earlier release."""

import itertools

from paxos_rsm.client import Client
from tests.integration.clients import DEADLINE_S
from tests.integration.command_line import printed
from tests.integration.waiting import eventually, status_now

SHORT_LOG = {"snapshot-log-bytes": 256 << 10, "log-segment-bytes": 64 << 10}


def check_fetches_snapshot(late, *others):
    """Kills a server until the others have compacted what it needs."""
    late.kill()
    with Client([server.endpoint for server in others], timeout_s=DEADLINE_S) as client:
        client.put("missed", "")
        missed_slot = max(status_now(server).applied_slot for server in others)
        for number in itertools.count():
            client.put(f"key {number}", bytes(100_000))
            if number % 10 == 9 and all(status_now(each).compacted_slot >= missed_slot for each in others):
                break
    late.start()
    eventually(lambda: "installed a snapshot" in late.log(), "snapshot from the others")


def in_utc(cluster):
    """The time zone is part of a machine's program, so recorded data needs the same one on every host."""
    for server in cluster:
        server.environment |= {"TZ": "UTC"}
    return cluster


def redirected(cluster):
    """Lets servers start as the same members, on other ports."""
    members = (cluster.directory / "initial-cluster").read_text()
    for server in cluster:
        others = [f"{other.name}={other.peer_url}" for other in cluster if other is not server]
        server.flags += ["--initial-cluster", members, "--peer-dial-urls", ",".join(others)]
    return cluster


def started(cluster):
    in_utc(redirected(cluster)).start()
    return cluster


def restored(cluster, backup):
    """Starts a cluster of one server from a backup."""
    server = cluster["n1"]
    members = server.flags[server.flags.index("--initial-cluster") + 1]
    arguments = ("--name", "n1", "--data-dir", str(server.data_dir), "--initial-cluster", members)
    printed(cluster, "snapshot", "restore", str(backup), *arguments)
    in_utc(cluster).start()
    return cluster
