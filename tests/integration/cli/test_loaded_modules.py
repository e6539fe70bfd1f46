"""Servers and commands do not import modules that they do not need, because that takes longer than most commands."""

import re
import subprocess
import sys

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster, server_command
from tests.integration.command_line import of, printed

UNNEEDED = {
    "h11",
    "wsproto",
    "argparse",
    "grpc",
    "paxos_rsm.checker",
    "paxos_rsm.client",
    "paxos_rsm.store.etcd_files.etcd_database",
    "paxos_rsm.server.bootstrap.forcing",
    "paxos_rsm.server.etcd.gateway.gateway_calls",
    "paxos_rsm.server.etcd.gateway.gateway_http",
    "paxos_rsm.net.builtin.http1.http_connection",
    "paxos_rsm.testing",
    "paxos_rsm.slot_log.datadir.restore",
    "paxos_rsm.slot_log.datadir.verify",
    "paxos_rsm.v1.servicer_pb2",
    "paxos_rsm.objects",
    "paxos_rsm.services",
    "rich.console",
}


def test_a_server_imports_no_unneeded_module():
    python, *arguments = server_command()
    with LocalCluster(1, command=[python, "-X", "importtime", *arguments]) as cluster:
        (server,) = cluster
        loaded = set(re.findall(r"^import time:.*\| +(\S+)$", server.log(), re.M))
    assert {"paxos_rsm.server.app", "paxos_rsm.slot_log.wal.writer"} <= loaded
    assert not loaded & UNNEEDED


@pytest.fixture(scope="module")
def server():
    """A cluster of one server."""
    with LocalCluster(1) as cluster:
        cluster.wait_for_leader()
        yield cluster


def run(cluster, *arguments):
    """Runs a command in a new interpreter. Returns its output, and the modules that it has imported."""
    code = "from paxos_rsm.cli import main; main()"
    line = [sys.executable, "-X", "importtime", "-c", code, *arguments]
    done = subprocess.run(line, env=of(cluster), capture_output=True, timeout=100, check=True)
    return done.stdout, set(re.findall(r"^import time:.*\| +(\S+)$", done.stderr.decode(), re.M))


def test_a_plain_get_imports_only_the_fast_path(server):
    printed(server, "put", "large", stdin=b"x" * 1_000_000)
    printed(server, "put", "small", "\x80")
    for line in (["get", "small"], ["get", "large", "--print-value-only"], ["get", "missing"]):
        output, loaded = run(server, *line)
        assert output == printed(server, *line), line
        assert not loaded & {"asyncio", "click", "google.protobuf", "hpack", "re", "ssl", "typing"}, line
        ours = {name for name in loaded if name.startswith("paxos_rsm.")}
        assert ours <= {
            *("paxos_rsm.errors", "paxos_rsm.util", "paxos_rsm.util.varint"),
            *(
                "paxos_rsm.cli",
                "paxos_rsm.cli.quick",
                "paxos_rsm.net",
                "paxos_rsm.net.builtin",
                "paxos_rsm.net.builtin.lone_call",
            ),
        }


def test_the_version_is_printed_without_the_command_line(server):
    output, loaded = run(server, "--version")
    assert output == printed(server, "--version")
    assert not loaded & {"asyncio", "click", "google.protobuf"}


def test_other_commands_load_only_what_they_need(server):
    unneeded = {
        *("grpc", "rich.console", "json", "pathlib", "fractions", "urllib.parse", "click.shell_completion"),
        *(
            "hashlib",
            "paxos_rsm.util.units",
            "paxos_rsm.config.definitions",
            "paxos_rsm.net.tls.tls",
            "paxos_rsm.server",
        ),
    }
    code = "import asyncio, sys; print(*sys.modules)"  # in Python 3.15, this imports pathlib
    unneeded -= set(subprocess.check_output([sys.executable, "-c", code], text=True).split())
    for line in (["put", "a", "b"], ["get", "--prefix", "a"], ["del", "a"], ["lease", "grant", "60"]):
        loaded = run(server, *line)[1]
        assert "paxos_rsm.client.transport.session" in loaded
        assert not loaded & unneeded, line
    assert not run(server, "member", "list")[1] & unneeded


OPTIONAL = re.compile(r"paxos_rsm\.(objects|recipes|services)\b")
STORE_PROGRAM = """
import sys
from paxos_rsm import Client, Compare, Op

with Client() as kv, kv.lock("lock"), kv.lease(60) as lease, kv.watch("key") as watch:
    kv.put("key", "1", lease=lease)
    assert kv.txn([Compare.value("key", "==", "1")], [Op.put("key", "2")]).succeeded
    assert next(iter(watch))
    kv.increment("counter")
print(*sys.modules)
"""


def test_the_store_loads_nothing_of_services_and_objects(tmp_path):
    python, *arguments = server_command()
    with LocalCluster(1, command=[python, "-X", "importtime", *arguments]) as cluster:
        (server,) = cluster
        cluster.wait_for_leader()
        program = [sys.executable, "-c", STORE_PROGRAM]
        of_sdk = subprocess.check_output(program, env=of(cluster), text=True).split()
        of_commands = set()
        for line in ("put a b", "get --prefix a", "del a", "lease list", "export", "status"):
            of_commands |= run(cluster, *line.split())[1]
        run(cluster, "snapshot", "save", str(tmp_path / "backup.db"))
        of_server = re.findall(r"^import time:.*\| +(\S+)$", server.log(), re.M)
    assert "paxos_rsm.store.machine.machine" in of_server
    for loaded in (of_server, of_sdk, of_commands):
        assert "paxos_rsm.v1.kv_pb2" in loaded
        assert not list(filter(OPTIONAL.match, loaded))
