"""Release 0.5.0 opens a directory that records its kind of machine and its version, and works beside newer members."""

import pytest

from paxos_rsm.core.datadir.identity import read_identity
from paxos_rsm.core.wal.files import RealFiles
from tests.integration.conftest import ROOT
from tests.integration.upgrades.releases import is_older, run_from
from tests.integration.waiting import TIMEOUT_S, eventually, same_state

pytestmark = pytest.mark.upgrade


@pytest.mark.parametrize("release", ["cd7ce9d9"])
@pytest.mark.parametrize(
    ("machine", "expected"), [(None, ("store", 0)), ("tests.support.tallies:SecondTally", ("raw", 2))]
)
def test_the_release_drops_the_record_and_the_next_start_restores_it(new_cluster, older, machine, expected):
    def recorded_after_a_write():
        with cluster.client(timeout_s=TIMEOUT_S) as client:
            client.submit(b"1") if machine else client.put("k", "v")
        eventually(lambda: same_state(cluster), "equal states")
        identity = read_identity(RealFiles(), str(server.data_dir))
        return identity.machine_kind, identity.machine_version

    def restart_from(path):
        assert server.terminate(TIMEOUT_S) == 0
        run_from(server, path)
        cluster.start(timeout_s=TIMEOUT_S)

    cluster = new_cluster(2, machine=machine)
    server = cluster["n1"]
    cluster.start(timeout_s=TIMEOUT_S)
    eventually(lambda: recorded_after_a_write() == expected, "record")
    restart_from(f"{older}:{ROOT}")
    assert is_older(server)
    assert recorded_after_a_write() == ("", 0)
    restart_from(ROOT)
    eventually(lambda: recorded_after_a_write() == expected, "record")
