"""Patroni with its default settings. It gets the addresses from the member list and uses JSON."""

import subprocess
from pathlib import Path

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.interop.programs import patroni

PROGRAM = Path(__file__).with_name("patroni_members.py")


def test_two_members_keep_one_leader_while_a_server_dies() -> None:
    """patroni_members.py has the assertions. It prints the server that it uses, which the test then kills."""
    python = patroni()
    with LocalCluster(3) as cluster:
        cluster.wait_for_leader()
        addresses = cluster.endpoints[:2]
        with subprocess.Popen(
            [python, PROGRAM, *addresses], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as members:
            try:
                assert members.stdout is not None
                used = members.stdout.readline().strip().removeprefix("http://")
                next(server for server in cluster if server.endpoint == used).kill()
                members.communicate("\n")
            finally:
                members.kill()
        assert members.returncode == 0
