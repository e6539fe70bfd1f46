"""The leases and calls of objects work between this version and the previous release, in both directions."""

import os
import runpy
import subprocess
import sys

import pytest

from tests.integration.clients import DEADLINE_S, client_at
from tests.integration.conftest import ROOT
from tests.integration.upgrades.releases import is_older, run_from
from tests.integration.waiting import eventually, make_leader, same_state

pytestmark = pytest.mark.upgrade

DEPOT = """
from dataclasses import dataclass
from paxos_rsm import Leased, Replicated, command, query

@dataclass
class Parcel:
    street: str
    if __name__ != "depot":  # callers are deployed first
        flat: str = ""

class Depot(Replicated):
    streets: list[str]

    @command
    def reserve(self, parcel: Parcel) -> Leased:
        return self.lease(0.2, self.deliver, parcel)

    @command
    def deliver(self, parcel: Parcel) -> None:
        self.streets = [parcel.street, *self.streets]

    @query
    def has(self, street: str) -> bool:
        return street in self.streets

if __name__ == "__main__":
    import sys
    from paxos_rsm import Client
    with Client(sys.argv[1], timeout_s=60) as client:
        print(client.object(Depot, "depot").call(Depot.reserve, Parcel(sys.argv[2])).id)
"""


def test_leases_rise_and_expire_under_a_leader_of_either_release(new_cluster, older, tmp_path):
    (path := tmp_path / "depot.py").write_text(DEPOT)
    names = runpy.run_path(str(path))
    cluster = new_cluster(objects={"depot": "depot:Depot"})
    for server, package in zip(cluster, (older, ROOT, older), strict=True):
        run_from(server, f"{package}{os.pathsep}{tmp_path}")
    cluster.start(timeout_s=DEADLINE_S)
    assert [is_older(server) for server in cluster] == [True, False, True]

    def reserve_as_older_client(leader, street):
        command = [sys.executable, str(path), leader.endpoint, street]
        environment = os.environ | {"PYTHONPATH": str(older)}
        return int(subprocess.run(command, env=environment, capture_output=True, check=True).stdout)

    ids = []
    with client_at(*cluster.endpoints) as client:
        depot = client.object(names["Depot"], "depot", timeout_s=DEADLINE_S)
        for leader in cluster:
            make_leader(client, leader)
            ids.append(depot.reserve(names["Parcel"](leader.name)).id)
            ids.append(reserve_as_older_client(leader, f"older {leader.name}"))
            for street in (leader.name, f"older {leader.name}"):
                depot.wait_for(names["Depot"].has, street)

    assert ids == sorted(set(ids))
    eventually(lambda: same_state(cluster), "equal states")
