"""``examples/stubs.py`` calls a real server with grpcio."""

import subprocess
import sys

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.conftest import ROOT


def test_the_example_calls_a_server_with_the_generated_stubs():
    with LocalCluster(1) as cluster:
        cluster.wait_for_leader()
        (server,) = cluster
        addresses = [f"127.0.0.1:{port}" for port in (server.client_port, server.peer_port)]
        command = [sys.executable, str(ROOT / "examples" / "stubs.py"), *addresses]
        done = subprocess.run(command, env={"PYTHONPATH": str(ROOT)}, capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("members: n1\nvalue: hello\n", "")
