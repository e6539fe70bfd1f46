"""A server starts with settings that were written for a real etcd."""

import re
import subprocess

import pytest

from paxos_rsm.config.etcd_flags import ETCD_FLAGS
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.etcdctl import etcdctl_at
from tests.etcd.real_etcd import HOW_TO_INSTALL, etcd_path


def test_the_table_has_every_flag_in_the_help_of_etcd() -> None:
    etcd = etcd_path() or pytest.skip(f"etcd is not installed; {HOW_TO_INSTALL}")
    result = subprocess.run([etcd, "--help"], capture_output=True, text=True, check=False)
    flags = set(re.findall(r"^  --([a-z0-9-]+)", result.stdout + result.stderr, re.MULTILINE))
    assert len(flags) > 50
    assert flags - ETCD_FLAGS.keys() <= {"config-file", "version"}


def test_a_member_joins_with_the_variables_that_etcdctl_prints() -> None:
    with LocalCluster(1) as cluster:
        ctl = etcdctl_at(*cluster.endpoints)
        ctl("put", "a", "1")
        two = cluster.add("n2")
        lines = ctl("member", "add", "n2", f"--peer-urls={two.peer_url}")
        two.environment |= dict(line.split("=", 1) for line in lines if line.startswith("ETCD_"))
        two.environment |= {
            "ETCD_DATA_DIR": str(two.data_dir),
            "ETCD_LISTEN_CLIENT_URLS": f"http://{two.endpoint}",
            "ETCD_LISTEN_PEER_URLS": two.peer_url,
        }
        two.flags = []
        for _ in ("joins", "restarts"):
            two.start()
            cluster.wait_until(
                lambda: ctl.at(two.endpoint).run("get", "a").lines == ["a", "1"], "the key at n2"
            )
            assert two.terminate() == 0
        assert "Warning" not in two.log()
