"""A user's state machine on real servers, with a command that outlasts the election timeout or raises."""

import asyncio

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.testing import LocalClusterError
from tests.integration.clients import client_at
from tests.integration.conftest import ROOT
from tests.integration.waiting import eventually, leader_among, same_state, status_now

ELECTION_MS = 1_500
"""Milliseconds, long enough that a busy test machine causes no election."""
BUSY_MS = 3_500
FRAGILE = """
from examples.counter import Counter

class Fragile(Counter):
    def apply(self, command, at):
        int(command)
        return super().apply(command, at)
"""


@pytest.fixture(scope="module")
def cluster(new_shared_cluster):
    """Three servers whose state machine adds a command's number to its total, and is busy for that many
    milliseconds.
    """
    options = {"election-timeout": ELECTION_MS}
    cluster = new_shared_cluster(machine="tests.integration.cluster.busy_machine:Busy", options=options)
    cluster.start()
    return cluster


def test_a_slow_command_causes_no_election(cluster):
    leader = cluster[eventually(lambda: leader_among(cluster), "leader")]
    # The leader announces a commit after it has executed the command itself, unless another server waits for it.
    with client_at(leader.endpoint) as client:
        total = int(client.submit(b"1"))
        before = status_now(leader)
        assert client.submit(b"%d" % BUSY_MS) == b"%d" % (total + BUSY_MS)
        client.submit(b"1")
    eventually(lambda: same_state(cluster), "equal states")
    after = status_now(leader)
    assert (after.leader, after.ballot) == (before.leader, before.ballot)


def test_a_failed_snapshot_at_shutdown_is_the_exit_status(new_cluster, tmp_path):
    (tmp_path / "fragile.py").write_text(FRAGILE + "    def dump(self): raise KeyError\n")
    cluster = new_cluster(1, machine="fragile:Fragile", environment={"PYTHONPATH": f"{ROOT}:{tmp_path}"})
    cluster.start()
    cluster.client(timeout_s=60).submit(b"5")
    assert cluster["n1"].terminate(60) == 1
    assert "Fragile.dump" in cluster["n1"].log().splitlines()[-1]


def test_the_message_of_a_crashed_machine_names_the_step_that_repairs_it(new_cluster, tmp_path):
    async def crash():
        async with AsyncClient(cluster.endpoints, timeout_s=60) as client:
            await client.submit(b"5")
            fatal = asyncio.create_task(client.submit(b"five"))
            await asyncio.to_thread(eventually, lambda: not server.running, "crash")
            fatal.cancel()

    (tmp_path / "fragile.py").write_text(FRAGILE)
    cluster = new_cluster(1, machine="fragile:Fragile", environment={"PYTHONPATH": f"{ROOT}:{tmp_path}"})
    cluster.start()
    server = cluster["n1"]
    asyncio.run(crash())
    assert "file `machine`" in server.log().splitlines()[-1]
    assert "int(command)" in server.log(), "the traceback is missing"

    (tmp_path / "fragile.py").write_text(FRAGILE.replace("int(command)", ""))
    with pytest.raises(LocalClusterError, match="changed"):
        cluster.start()
    (server.data_dir / "machine").unlink()
    cluster.start()
    assert cluster.client(timeout_s=60).query(b"") == b"5"
