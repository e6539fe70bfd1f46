"""A service and a raw machine go from 0.9.0, which compares no whole states, to this release and back."""

import os

import pytest

from paxos_rsm import AsyncClient
from tests.integration.comparisons import check_no_finding, gauges, last_slot, marks
from tests.integration.conftest import ROOT
from tests.integration.load import Load
from tests.integration.services import feed
from tests.integration.upgrades.releases import is_older, run_from
from tests.integration.waiting import TIMEOUT_S, eventually, make_leader, same_state, status_now
from tests.support.forms import short_or_long

pytestmark = pytest.mark.upgrade

COUNTER = "examples.counter:Counter"
PAUSE_S = 0.25
WRITES_FOR_A_MARK = 50
"""With their pauses, so many writes take longer than members of this release wait with a mark."""


@pytest.fixture
def release():
    return "dcc0f1c2"


def counting(machine, endpoints):
    """Returns a worker that records how many writes the machine has executed."""

    async def publish(stub):
        return (await feed.publish(stub)).number

    async def add(load):
        async with AsyncClient(endpoints, timeout_s=TIMEOUT_S) as client:
            while not load.stopping:
                await load.note("writer", int(await client.submit(b"1")))

    return add if machine == COUNTER else feed.repeating("writer", endpoints, publish)


@pytest.mark.parametrize("machine", [feed.MACHINE, COUNTER], ids=["service", "raw"])
def test_marks_are_logged_only_without_an_old_member_and_keep_the_way_back(new_cluster, older, machine):
    cluster = new_cluster(machine=machine)
    first, second, third = cluster

    def restart(server, *, old):
        server.kill()  # so that it replays its log
        run_from(server, f"{older}{os.pathsep}{ROOT}" if old else ROOT)
        cluster.start(timeout_s=TIMEOUT_S)
        assert is_older(server) == old
        load.wait_for(2)

    def check_no_mark_under(old, writes):
        slot = last_slot(cluster)
        with cluster.client(timeout_s=TIMEOUT_S) as client:
            make_leader(client, old)
        load.wait_for(writes)
        assert status_now(second).compacted_slot <= slot
        assert marks(second, slot) == []

    for server in cluster:
        run_from(server, f"{older}{os.pathsep}{ROOT}")
    cluster.start(timeout_s=TIMEOUT_S)
    with Load(counting(machine, cluster.endpoints), pause_s=PAUSE_S) as load:
        load.wait_for(2)
        restart(first, old=False)
        restart(second, old=False)
        check_no_mark_under(third, WRITES_FOR_A_MARK)
        assert gauges([first, second], "uncompared") == [2, 2]

        restart(third, old=False)
        eventually(lambda: not any(gauges(cluster, "uncompared")), "comparison of all members")
        load.wait_for(8)
        check_no_finding(cluster)
        assert marks(first, status_now(first).snapshot_slot), "0.9.0 must replay a mark"

        restart(first, old=True)
        check_no_mark_under(first, short_or_long(2, WRITES_FOR_A_MARK))
        restart(second, old=True)
        restart(third, old=True)
    totals = load.of("writer")
    assert totals == list(range(1, len(totals) + 1))
    eventually(lambda: same_state(cluster), "equal states")
