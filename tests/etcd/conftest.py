"""Starts a real etcd and a cluster of ours for the tests of a module. Both get the same requests in the same order.

``make test`` must not depend on etcd and etcdctl, so these tests are skipped if the programs are missing.
``make test-etcd`` runs them and says how to install the programs.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.conftest import MEASURED
from tests.etcd.etcdctl import Etcdctl, etcdctl_at
from tests.etcd.real_etcd import HOW_TO_INSTALL, RealEtcd, etcd_path
from tests.etcd.stores import Store

FOLDER = Path(__file__).resolve().parent
TIMEOUT_S = 600


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Gives these tests more time, because they start real processes."""
    for item in items:
        if FOLDER in item.path.parents and item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(TIMEOUT_S))


@pytest.fixture
def tell(record_property: Callable[[str, object], None]) -> Callable[[str], None]:
    """Prints a line at the end of the run."""
    return lambda line: record_property(MEASURED, line)


@pytest.fixture(scope="module")
def real_etcd() -> Iterator[RealEtcd]:
    """A real etcd with one member."""
    if etcd_path() is None:
        pytest.skip(f"etcd is not installed; {HOW_TO_INSTALL}")
    with RealEtcd() as etcd:
        yield etcd


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    """Three servers of ours."""
    with LocalCluster(3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def both(real_etcd: RealEtcd, cluster: LocalCluster) -> Iterator[tuple[Store, Store]]:
    """The real etcd, and a follower of our cluster. Both are empty."""
    leader = cluster.wait_for_leader()
    follower = next(server for server in cluster if server.name != leader)
    theirs, ours = Store(real_etcd.endpoints[0]), Store(follower.endpoint)
    yield theirs, ours
    theirs.close()
    ours.close()


@pytest.fixture(scope="module")
def etcdctl(cluster: LocalCluster) -> Etcdctl:
    """etcd's own command, with the endpoints of all our servers."""
    return etcdctl_at(*cluster.endpoints)
