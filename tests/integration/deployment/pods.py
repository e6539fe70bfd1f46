"""Processes that play the pods of the manifest for Kubernetes. Only hosts, ports and paths are replaced."""

import os
import re
import urllib.error
import urllib.request

import yaml
from click.testing import CliRunner

from paxos_rsm.cli.app import cli
from paxos_rsm.testing.local.cluster import LocalServer
from paxos_rsm.testing.local.ports import PortHolder
from tests.integration.conftest import ROOT
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.support.certificates import HOSTS, Authority

MANIFEST = ROOT / "deploy" / "kubernetes" / "paxos.yaml"
FOUNDING = "paxos-founding"
PORTS = (2379, 2380, 2381)


class Pods:
    """The pods paxos-0 to paxos-3, not running yet."""

    def __init__(self, directory):
        found = list(yaml.safe_load_all(MANIFEST.read_text()))
        (self.settings,) = (each["data"] for each in found if each["kind"] == "ConfigMap")
        (stateful_set,) = (each["spec"] for each in found if each["kind"] == "StatefulSet")
        pod = stateful_set["template"]["spec"]
        (self.container,) = pod["containers"]
        self.config_maps = {"paxos": self.settings, FOUNDING: {"PAXOS_RSM_INITIAL_CLUSTER_STATE": "new"}}
        """The data of each ConfigMap that exists. At first, these are the two of a new installation."""
        self.user = pod["securityContext"]["runAsUser"]
        self.names = [f"paxos-{number}" for number in range(stateful_set["replicas"] + 1)]
        self._directory = directory
        hosts = "paxos-client", *(f"{name}.paxos" for name in self.names)
        self._authority = Authority(directory / "tls")
        self._tls = self._authority.server(hosts=(*HOSTS, *hosts))
        self._holder = PortHolder()
        self._ports = {name: dict(zip(PORTS, self._holder.take(3), strict=True)) for name in self.names}
        self._servers = {name: self._server(name) for name in self.names}

    def __getitem__(self, name):
        return self._servers[name]

    def _server(self, name, command=None):
        at = self._ports[name]
        server = LocalServer(
            name, at[2379], at[2380], self._directory, command=command, flags=(), environment={}
        )
        server.flags = []  # the manifest has all settings
        return server

    def environment(self, name):
        """Returns what the container gets at its next start."""
        given = {}
        for source in (each["configMapRef"] for each in self.container["envFrom"]):
            if source["name"] in self.config_maps or not source.get("optional"):
                given |= self.config_maps[source["name"]]
        given |= {each["name"]: each.get("value", name) for each in self.container["env"]}
        files = {"/tls/tls.crt": self._tls.cert_file, "/tls/tls.key": self._tls.key_file}
        files |= {"/tls/ca.crt": self._authority.file}
        files |= {"/var/lib/paxos-rsm": self[name].data_dir}
        values = {key: value.replace("$(PAXOS_RSM_NAME)", name) for key, value in given.items()}
        return {key: str(files.get(value, self._here(name, value))) for key, value in values.items()}

    def _here(self, name, value):
        """Replaces the addresses of pods by those of this machine."""
        return re.sub(
            r"(paxos-\d)\.paxos:(\d+)",
            lambda at: f"127.0.0.1:{self._ports[at[1]][int(at[2])]}",
            value.replace("0.0.0.0", f"{name}.paxos"),
        )

    def peer_url(self, name):
        return self._here(name, f"https://{name}.paxos:2380")

    def start(self, *names):
        """Starts pods at the same time, and waits until all are ready."""
        for name in names:
            self.create(name)
        for name in names:
            eventually(lambda name=name: self._is_ready(name), f"readiness of {name}")

    def create(self, name, image_variables=None):
        others = {key: value for key, value in os.environ.items() if not key.startswith("PAXOS_RSM_")}
        self[name].environment = (
            others | (image_variables or {"PYTHONPATH": str(ROOT)}) | self.environment(name)
        )
        self[name].start()

    def _is_ready(self, name):
        self[name].raise_if_ended()
        return self._answers(self.probe_url(name, self.container["readinessProbe"]))

    def probe_url(self, name, probe):
        request = probe["httpGet"]
        return self._here(name, f"http://{name}.paxos:{request['port']}{request['path']}")

    def _answers(self, url):
        try:
            with urllib.request.urlopen(url, timeout=TIMEOUT_S):
                return True
        except (urllib.error.URLError, ConnectionError):
            return False

    def run(self, name, line):
        """Runs ``kubectl exec NAME -- paxos-rsm LINE``. Returns the output."""
        done = CliRunner().invoke(cli, line.split(), env=self.environment(name), prog_name="paxos-rsm")
        assert done.exit_code == 0, done.stderr
        return done.stdout

    def close(self):
        for server in self._servers.values():
            server.close()
        self._holder.close()
