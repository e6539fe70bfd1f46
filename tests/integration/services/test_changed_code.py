"""Real members get a changed helper module under load. Nobody raises a version, or touches their data."""

import os

import pytest

from tests.integration.conftest import ROOT
from tests.integration.services.feed_editions import LONG_PAUSE, MACHINE, Publishers, edition
from tests.integration.waiting import TIMEOUT_S

pytestmark = pytest.mark.upgrade


@pytest.fixture
def running(new_cluster, tmp_path):
    """Returns a cluster, and a function that replaces the helper module with which a member next starts."""

    def install(server, stamp):
        folder = tmp_path / stamp
        if not folder.exists():
            edition(folder, repr(stamp))
        server.environment["PYTHONPATH"] = f"{folder}{os.pathsep}{ROOT}"

    cluster = new_cluster(machine=MACHINE, options=LONG_PAUSE)
    for server in cluster:
        install(server, "first")
    cluster.start(timeout_s=TIMEOUT_S)
    return cluster, install


def test_a_rolling_restart_deploys_a_changed_helper_and_takes_it_back(running):
    def roll_out(stamp):
        for server in cluster:
            assert server.terminate(TIMEOUT_S) == 0
            install(server, stamp)
            cluster.start(timeout_s=TIMEOUT_S)

    cluster, install = running
    publishers = Publishers(cluster)
    publishers.during(lambda: roll_out("second"))
    assert "in stamps" in cluster["n1"].log()
    publishers.during(lambda: roll_out("first"))
    assert publishers.stamps() == ["first", "second", "first"]


@pytest.mark.parametrize("at_once", [True, False], ids=["at once", "one by one"])
def test_a_full_stop_under_load_deploys_a_changed_helper(running, at_once):
    def stop_and_start(stamp):
        if at_once:
            assert set(cluster.terminate(TIMEOUT_S).values()) == {0}
        else:
            assert {server.terminate(TIMEOUT_S) for server in cluster} == {0}
        for server in cluster:
            install(server, stamp)
        cluster.start(timeout_s=TIMEOUT_S)

    cluster, install = running
    publishers = Publishers(cluster)
    publishers.during(lambda: stop_and_start("second"), pause_s=0)
    publishers.during(lambda: stop_and_start("third"), pause_s=0)
    assert publishers.stamps() == ["first", "second", "third"]
