"""A cluster within a test, and its error messages."""

import threading

import pytest

from examples.counter import Counter
from examples.inventory import Inventory
from paxos_rsm.errors import ConfigError, MachineFailed, PaxosRsmError, Unavailable
from paxos_rsm.testing import InProcessCluster, LocalClusterError
from paxos_rsm.testing.local.leaders import wait_for_leader
from tests.integration.waiting import eventually

TIMEOUT_S = 60.0


class Fails(Counter):
    """Raises on command."""

    def apply(self, command, at):
        if command == b"fail":
            raise ValueError("as it was told")
        return super().apply(command, at)


async def test_a_server_keeps_its_state_across_a_restart(tmp_path):
    async with InProcessCluster(1, machine="examples.counter:Counter", directory=tmp_path) as cluster:
        assert cluster.names == ["n1"]
        assert len(cluster) == 1
        server = cluster["n1"]
        assert cluster.endpoints == [server.endpoint]
        async with cluster.client(timeout_s=TIMEOUT_S) as client:
            assert await client.submit(b"5") == b"5"
            assert server.machine.total == 5
            before = server.machine
            await server.restart()
            assert await client.submit(b"3") == b"8"
        assert server.machine is not before
        assert await cluster.wait_for_leader() == "n1"

        # Waiting for two servers fails, and so does a second start.
        with pytest.raises(LocalClusterError, match="no leader within 0 s: n1: leader"):
            await wait_for_leader(cluster.endpoints, 2, 0)
        with pytest.raises(LocalClusterError, match="n1 is started already"):
            await server.start()
        await server.stop()
        assert not server.running
        await server.stop()
    assert (tmp_path / "n1").is_dir()
    await cluster.close()


async def test_objects_and_the_store_are_served_together():
    class Basket(Inventory):
        """Only this test has the class."""

    objects = {"shop": "examples.inventory:Inventory", "basket": Basket}
    async with InProcessCluster(1, objects=objects) as cluster, cluster.client(timeout_s=TIMEOUT_S) as client:
        await client.put("greeting", "hello")
        assert await client.object(Inventory, "shop").add("bolt", 3) == 3
        assert await client.object(Basket, "basket").count("bolt") == 0
        assert cluster["n1"].machine.objects["shop"].object.stock == {"bolt": 3}
        assert cluster.directory.is_dir()
    assert not cluster.directory.exists()


async def stop_by_itself(directory, and_then):
    """Stops the only server with a command on which its machine raises."""
    async with InProcessCluster(1, machine=Fails, directory=directory) as cluster:
        async with cluster.client(timeout_s=0.5) as client:
            with pytest.raises(PaxosRsmError):
                await client.submit(b"fail")
        and_then()


async def test_a_server_that_stops_by_itself_fails_the_test(tmp_path):
    with pytest.raises(LocalClusterError, match=r"n1 stopped by itself: .*as it was told") as failed:
        await stop_by_itself(tmp_path, lambda: None)
    assert isinstance(failed.value.__cause__, MachineFailed)


async def test_a_test_that_fails_by_itself_keeps_its_error(tmp_path):
    def fail():
        raise KeyError("of the test")

    with pytest.raises(KeyError, match="of the test") as failed:
        await stop_by_itself(tmp_path, fail)
    assert "n1 stopped by itself" in failed.value.__notes__[0]


def test_a_sync_with_block_serves_blocking_clients_and_leaves_nothing_running():
    threads = set(threading.enumerate())
    inside = InProcessCluster(1, machine=Counter)
    with inside as cluster:
        (server,) = cluster
        assert (len(cluster), cluster.endpoints) == (1, [server.endpoint])
        client = cluster.client(timeout_s=TIMEOUT_S)
        assert client.submit(b"5") == b"5"
        server.stop()
        assert not server.running
        server.start()
        cluster[cluster.wait_for_leader()].restart()
        assert client.submit(b"3") == b"8"
        assert server.machine.total == 8
    assert not server.running
    assert not inside.directory.exists()
    assert not [each for each in set(threading.enumerate()) - threads if each.name == "paxos_rsm client"]
    with pytest.raises(Unavailable, match="closed"):
        client.submit(b"1")


def test_a_sync_with_block_raises_the_errors_of_servers():
    def fail(cluster):
        with pytest.raises(PaxosRsmError):
            cluster.client(timeout_s=0.5).submit(b"fail")
        eventually(lambda: not cluster["n1"].running, "the end of the server")

    with (
        pytest.raises(LocalClusterError, match="as it was told"),
        InProcessCluster(1, machine=Fails) as cluster,
    ):
        fail(cluster)
    with pytest.raises(ExceptionGroup) as failed, InProcessCluster(1, machine=lambda: 1 / 0):
        pass
    assert failed.group_contains(ZeroDivisionError)


async def test_invalid_arguments_and_use_before_the_start_are_refused(tmp_path):
    with pytest.raises(LocalClusterError, match="it needs one at least"):
        InProcessCluster(0, directory=tmp_path)
    with pytest.raises(ConfigError, match="7 is not a state machine"):
        InProcessCluster(1, machine=7, directory=tmp_path)
    with pytest.raises(ConfigError, match="7 is not a state machine"):
        InProcessCluster(1, objects={"seven": 7}, directory=tmp_path)
    with pytest.raises(ConfigError, match="leave one of them out"):
        InProcessCluster(1, machine=Counter, objects={"shop": Inventory}, directory=tmp_path)
    cluster = InProcessCluster(1, directory=tmp_path)
    with pytest.raises(LocalClusterError, match="n1 has not been started"):
        _ = cluster["n1"].machine
    with pytest.raises(LocalClusterError, match="no leader within 0 s: "):
        await cluster.wait_for_leader(0)
    await cluster.close()
