"""Released programs that use etcd, with our servers in its place: etcd3 for Node.js, and NVIDIA Dynamo."""

import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.interop.programs import command, dynamo, node_modules

FOLDER = Path(__file__).parent


def test_etcd3_of_npm_while_each_server_dies():
    """etcd3_program.js has the assertions. It prints "ready" before each kill, and continues after a newline."""
    environment = {**os.environ, "NODE_PATH": str(node_modules())}
    with LocalCluster(3, tls=True, options={"bcrypt-cost": 4}) as cluster:
        cluster.wait_for_leader(everyone=True)
        program = [
            command("node"),
            FOLDER / "etcd3_program.js",
            cluster.certificates / "ca.crt",
            *cluster.endpoints,
        ]
        with subprocess.Popen(
            program, 1, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as running:

            def wait():
                line = running.stdout.readline()
                assert line == "ready\n", line + running.stdout.read()
                cluster.start()

            try:
                for server in cluster:
                    wait()
                    server.kill()
                    running.stdin.write("\n")
                wait()
                assert running.communicate("\n") == ("", None)
            finally:
                running.kill()
        assert running.returncode == 0


def test_a_client_of_dynamo_finds_the_workers_that_live():
    python = dynamo()
    with LocalCluster(3) as cluster, ExitStack() as processes:
        cluster.wait_for_leader(everyone=True)
        settings = {
            "ETCD_ENDPOINTS": ",".join(cluster.endpoints),
            "ETCD_LEASE_TTL": "5",
            "DYN_TCP_RPC_HOST": "127.0.0.1",
        }

        def start(role):
            program = [python, FOLDER / "dynamo_program.py", role]
            process = subprocess.Popen(
                program, env={**os.environ, **settings}, stdout=subprocess.PIPE, text=True
            )
            processes.enter_context(process)
            processes.callback(process.kill)
            return process

        dying, living, client = map(start, ("worker", "worker", "client"))
        assert set(client.stdout.readline().split()) == {str(dying.pid), str(living.pid)}
        dying.kill()
        assert client.communicate() == (f"{living.pid}\n", None)
        assert client.returncode == 0
