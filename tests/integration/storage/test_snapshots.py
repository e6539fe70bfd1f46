"""Real servers with short logs: snapshots are created, used at a start, fetched, damaged, and fetched again.

The tests use one cluster. Each continues where the previous one ended.
"""

import asyncio
from contextlib import suppress

import pytest

from paxos_rsm.client import AsyncClient
from tests.integration.transports import on_both_transports
from tests.integration.waiting import eventually, same_state, status_now

pytestmark = on_both_transports

LOG_BYTES = 256 << 10
VALUE = bytes(1_000)
KEYS = 200
WRITES = 6_000


@pytest.fixture(scope="module")
def cluster(new_shared_cluster):
    """Three servers that take a snapshot after every LOG_BYTES of log."""
    cluster = new_shared_cluster(
        3,
        options={"snapshot-log-bytes": LOG_BYTES, "log-segment-bytes": 64 << 10, "max-request-bytes": 16_384},
    )
    cluster.start()
    cluster.wait_for_leader(everyone=True)
    return cluster


def write(cluster, count):
    """Overwrites a few keys and compacts the old values, so that the state stays small."""

    async def run():
        async with AsyncClient(cluster.endpoints) as client:
            for _ in range(0, count, KEYS):
                results = await asyncio.gather(*(client.put(b"k%d" % n, VALUE) for n in range(KEYS)))
                await client.compact(max(result.revision for result in results))

    asyncio.run(run())


def disk_bytes(directory):
    """Returns the size of all files below the directory."""
    total = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):  # the server may delete the file meanwhile
            total += path.stat().st_size if path.is_file() else 0
    return total


def a_follower(cluster):
    """Returns the name of a server that does not lead."""
    leader = cluster.wait_for_leader(everyone=True)
    return next(name for name in cluster.names if name != leader)


def test_log_and_disk_stay_short_however_much_is_written(cluster):
    write(cluster, WRITES)
    written = WRITES * len(VALUE)
    for server in cluster:
        eventually(lambda server=server: status_now(server).compacted_slot > 0, "a shorter log")
        assert status_now(server).snapshot_slot > 0

        def is_short(server=server):
            write(cluster, 1)  # the files go one after the other, between other writes
            return disk_bytes(server.data_dir) < written / 2

        eventually(is_short, "a shorter log on disk")
    eventually(lambda: same_state(cluster), "one state everywhere")


def test_a_damaged_snapshot_is_named_put_aside_and_fetched_from_another(cluster):
    late = a_follower(cluster)
    assert cluster[late].terminate() == 0
    snapshots = sorted((cluster[late].data_dir / "snapshots").glob("*.snapshot"))
    assert snapshots
    for path in snapshots:
        data = bytearray(path.read_bytes())
        data[len(data) // 2] ^= 1
        path.write_bytes(data)
    cluster[late].start()
    eventually(lambda: same_state(cluster), "one state everywhere")
    output = cluster[late].log()
    assert str(snapshots[-1]) in output
    assert "waits for one of another member" in output
    assert "installed a snapshot" in output
