"""Fixtures for the tests of the web page."""

import pytest

from tests.integration.monitoring.browser import Browser
from tests.integration.monitoring.page_stage import Stage


def _stage(new_cluster, tmp_path_factory):
    cluster = new_cluster(objects={"ids/": "paxos_rsm.recipes:Counter"})
    cluster.start()
    cluster.wait_for_leader()
    with Browser(tmp_path_factory.mktemp("profile")) as browser:
        stage = Stage(cluster, browser)
        yield stage
        stage.kv.close()


@pytest.fixture(scope="module")
def shared_stage(new_shared_cluster, tmp_path_factory):
    """Three servers with a folder of counters, and a browser."""
    yield from _stage(new_shared_cluster, tmp_path_factory)


@pytest.fixture
def stage(shared_stage):
    """The shared cluster and browser. Some tests make requests fail, but none may cause another error."""
    yield shared_stage
    shared_stage.leave()
    complaints = [each for each in shared_stage.browser.complaints if '"source": "network"' not in each]
    shared_stage.browser.complaints.clear()
    assert not complaints


@pytest.fixture
def own_stage(new_cluster, tmp_path_factory):
    """A cluster and a browser for a single test that changes the cluster permanently."""
    yield from _stage(new_cluster, tmp_path_factory)
