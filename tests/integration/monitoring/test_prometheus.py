"""Prometheus scrapes three real servers: quiet, loaded, and without their leader. Minutes of our alerts are seconds."""

import json
import re
import shutil
import subprocess
import urllib.parse
import urllib.request

import pytest
import yaml

from paxos_rsm.testing.local.ports import PortHolder
from tests.integration.conftest import ROOT
from tests.integration.monitoring.etcd_series import ETCD_SERIES
from tests.integration.raw import Calls
from tests.integration.waiting import eventually

pytestmark = pytest.mark.manual

ETCD_JOB = '{job=~".*etcd.*"}'
"""The clusters that etcd's dashboard and alerts look at."""


class Prometheus:
    """A running Prometheus with our alerts. Its process ends with ``close``."""

    def __init__(self, path, folder, targets):
        rules = (ROOT / "deploy/prometheus/alerts.yml").read_text()
        (folder / "paxos").mkdir()
        (folder / "paxos/alerts.yml").write_text(re.sub(r"\b(\d+)m\b", r"\1s", rules))
        shipped = yaml.safe_load((ROOT / "deploy/prometheus/prometheus.yml").read_text())
        # tests/interop/test_three_machines_page.py scrapes with TLS.
        job = {"job_name": shipped["scrape_configs"][0]["job_name"], "static_configs": [{"targets": targets}]}
        settings = {"rule_files": shipped["rule_files"], "scrape_configs": [job]}
        settings["global"] = {
            "scrape_interval": "1s",
            "scrape_timeout": "1s",
            "evaluation_interval": "1s",
        }
        (folder / "prometheus.yml").write_text(json.dumps(settings))
        self._ports = PortHolder()
        (port,) = self._ports.take(1)
        self._url = f"http://127.0.0.1:{port}"
        self._log = folder / "log"
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                [
                    path,
                    f"--config.file={folder}/prometheus.yml",
                    f"--storage.tsdb.path={folder}/data",
                    f"--web.listen-address=127.0.0.1:{port}",
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def is_ready(self):
        """Whether it answers queries."""
        assert self._process.poll() is None, self._log.read_text()
        try:
            urllib.request.urlopen(f"{self._url}/-/ready", timeout=30).close()
        except OSError:
            return False
        return True

    def _get(self, path):
        with urllib.request.urlopen(f"{self._url}/api/v1/{path}", timeout=30) as response:
            return json.load(response)["data"]

    def values(self, query):
        """Returns the present values of a query, one for each series."""
        found = self._get(f"query?{urllib.parse.urlencode({'query': query})}")["result"]
        return [float(each["value"][1]) for each in found]

    def firing(self):
        found = self._get("alerts")["alerts"]
        return {each["labels"]["alertname"] for each in found if each["state"] == "firing"}

    def close(self):
        self._process.terminate()
        self._process.wait()
        self._ports.close()


@pytest.fixture
def prometheus(cluster, tmp_path):
    """A Prometheus that scrapes the cluster."""
    path = shutil.which("prometheus")
    if path is None:
        pytest.skip("NOT TESTED: there is no Prometheus here (Debian package prometheus)")
    prometheus = Prometheus(path, tmp_path, [server.endpoint for server in cluster])
    yield prometheus
    prometheus.close()


def test_etcds_metrics_can_be_queried_and_alerts_fire_when_the_leader_dies(cluster, prometheus):
    eventually(prometheus.is_ready, "Prometheus")
    eventually(
        lambda: prometheus.values(f"sum(etcd_server_has_leader{ETCD_JOB})") == [3],
        "three servers with a leader",
    )
    eventually(lambda: prometheus.values(f"count(etcd_server_quota_backend_bytes{ETCD_JOB})") == [3], "quota")

    with Calls(cluster["n1"].endpoint) as calls:

        def is_loaded():
            for _ in range(10):
                calls.ask("KV/Put key: 'key' value: 'value'")
            (rate,) = prometheus.values('sum(rate(grpc_server_handled_total{grpc_method="Put"}[5s]))') or [0]
            return rate > 10

        eventually(is_loaded, "rate of puts")

    # Each series of etcd's dashboard has a value, and no alert fires.
    for name in ETCD_SERIES:
        series = name + ETCD_JOB
        query = f"sum({series})"
        if name.endswith("_total"):
            query = f"sum(rate({series}[5s]))"
            assert prometheus.values(f"sum(resets({series}[1m]))") == [0], name
        elif name.endswith("_bucket"):
            query = f"histogram_quantile(0.99, sum by (le) ({series}))"
        (value,) = prometheus.values(query)
        assert value >= 0, query
    assert prometheus.firing() == set()

    # The death of the leader fires exactly two alerts.
    cluster[cluster.wait_for_leader()].kill()
    eventually(lambda: len(prometheus.firing()) >= 2, "alerts")
    assert prometheus.firing() == {"PaxosMemberDown", "PaxosNoSpareVoter"}
    assert prometheus.values("sum(etcd_server_has_leader)") == [2]
