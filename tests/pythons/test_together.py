"""All versions of Python on this machine compute the same forms, answers and digests, and run one cluster."""

import json
import os
import subprocess

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster, server_command
from tests.integration.waiting import eventually, same_state
from tests.project.sources import ROOT
from tests.pythons import PYTHONS
from tests.pythons.shop import Shop

pytestmark = pytest.mark.skipif(len(PYTHONS) < 2, reason="needs another Python: make test-pythons")


def said_by(python, earlier):
    """Runs played.py with this Python, continuing from an earlier output. Returns its JSON output."""
    command = [python, "-m", "tests.pythons.played"]
    environment = os.environ | {"PYTHONHASHSEED": str(PYTHONS.index(python) + 1)}
    return subprocess.run(
        command, input=earlier, cwd=ROOT, env=environment, stdout=subprocess.PIPE, check=True
    ).stdout


def test_forms_answers_digests_and_snapshots_are_equal():
    """So each version also continues the snapshot of each other one."""
    earlier = b""
    for _ in ("from the beginning", "after a snapshot"):
        earlier, *others = [said_by(python, earlier) for python in PYTHONS]
        for python, other in zip(PYTHONS[1:], others, strict=True):
            assert json.loads(other) == json.loads(earlier), python


@pytest.mark.integration
def test_each_server_replays_its_log_with_each_version():
    """The object begins to exist only if all servers have the same form."""
    cluster = LocalCluster(3, objects={"shop": Shop}, environment={"PYTHONPATH": str(ROOT)})

    def install(server, number):
        server._command = [PYTHONS[number % len(PYTHONS)], *server_command()[1:]]

    for number, server in enumerate(cluster):
        install(server, number)
    with cluster:
        shop = cluster.client(timeout_s=60).object(Shop, "shop")
        bill = []
        for step in range(1, len(PYTHONS)):
            for number, server in enumerate(cluster):
                shop.add(f"bolt {len(bill)}", frozenset(["steel", "small"]))
                shop.draw()
                bill.append(shop.sell(f"bolt {len(bill)}"))
                install(server, number + step)
                server.restart(kill=True)
                cluster.wait_for_leader(60, everyone=True)
            eventually(lambda: same_state(cluster), "equal states")
        assert shop.bill() == bill
        assert not [name for name, log in cluster.logs().items() if "has changed" in log]
