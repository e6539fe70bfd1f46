"""What docs/keys/testing.md says about the fixtures without showing an example."""

import subprocess
import sys
from datetime import date

import pytest
from freezegun import freeze_time

from examples.inventory import Inventory
from paxos_rsm import Busy, Client, ClientError
from paxos_rsm.testing import LocalCluster

pytestmark = pytest.mark.manual


@pytest.mark.paxos_cluster(servers=1, objects={"shop": Inventory})
def test_stock(paxos_cluster):
    shop = paxos_cluster.client(timeout_s=30).object(Inventory, "shop")
    assert shop.call(Inventory.add, "bolt", 3) == 3


def test_inside_without_asyncio(paxos_cluster_inprocess):
    with paxos_cluster_inprocess as cluster:
        kv = cluster.client(timeout_s=30)
        kv.put("door", "open")
        cluster[cluster.wait_for_leader()].restart()
        assert kv.get("door").value == b"open"


def test_a_wiped_server_rejoins():
    with LocalCluster(3) as cluster:
        kv = cluster.client(timeout_s=30)
        cluster["n3"].kill()
        cluster["n3"].wipe()
        kv.put("door", "open")
        replace = [sys.executable, "-m", "paxos_rsm.cli", "member", "replace", "n3", "--command-timeout=30s"]
        subprocess.run([*replace, "--endpoints", cluster["n1"].endpoint], check=True)
        cluster["n3"].start()
        cluster.wait_until(lambda: not any(member.learner for member in kv.members()), "promotion")
        cluster["n1"].kill()  # the majority now needs n3
        assert kv.get("door").text == "open"


@pytest.mark.paxos_cluster(proxied=True)
def test_only_the_majority_answers(paxos_cluster):
    old = paxos_cluster.wait_for_leader()
    paxos_cluster.links.isolate(old)
    new = paxos_cluster.wait_for_leader()
    assert new != old
    with Client(paxos_cluster[new].endpoint, timeout_s=30) as majority:
        majority.put("door", "open")
    with Client(paxos_cluster[old].endpoint, timeout_s=30) as minority:
        with pytest.raises(ClientError):
            minority.get("door", timeout_s=0.5)
        paxos_cluster.links.heal_all()
        assert minority.get("door").value == b"open"


@freeze_time("2030-01-01", real_asyncio=True)
def test_on_new_years_day(paxos_cluster):
    with paxos_cluster.client(timeout_s=30).lock("report"):
        assert date.today() == date(2030, 1, 1)
        with pytest.raises(Busy), paxos_cluster.client().lock("report", timeout_s=1):
            pass
