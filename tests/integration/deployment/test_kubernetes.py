"""The manifest for Kubernetes, and the procedures in docs/operate/containers.md#kubernetes.

There is no Kubernetes here. Processes play the pods, with the settings, names and probes of the manifest. Only hosts,
ports and paths are replaced by those of this machine. In the long form, each pod has a network namespace, so that also
hosts and ports are those of the manifest.
"""

import os
import subprocess
import sys
from contextlib import closing

import pytest
import yaml

from paxos_rsm.config import OPTIONS
from paxos_rsm.server.systemd import BLOCKED_STOP_S
from paxos_rsm.testing.local.cluster import server_command
from paxos_rsm.testing.local.errors import FaultUnavailable
from tests.integration.conftest import ROOT
from tests.integration.deployment.namespaces import Network
from tests.integration.deployment.pods import FOUNDING, MANIFEST, Pods
from tests.integration.waiting import TIMEOUT_S
from tests.support.forms import long_only

pytestmark = pytest.mark.manual


PROGRAM = """
import itertools, sys, time
from paxos_rsm import Client, Tls

with Client("https://paxos-client:2379", tls=Tls(*sys.argv[1:]), timeout_s=60) as kv:
    for number in itertools.count(1):
        kv.put("written", str(number))
        print(number, flush=True)
        time.sleep(0.02)  # the pipe must have room for all lines
"""


class SeparatePods(Pods):
    """Pods with a network namespace each. As in Kubernetes, a new pod has the old one's name and a new address."""

    def __init__(self, directory):
        super().__init__(directory)
        self._network = Network(directory)
        self._machines = {}

    def _here(self, name, value):
        return value

    def create(self, name):
        self._machines[name] = self._network.replace(f"{name}.paxos paxos-client")
        self._servers[name] = self._server(name, [*self._machines[name].enter, *server_command()])
        super().create(name)

    def _answers(self, url):
        ask = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1])"
        command = [*self._network.switch.enter, sys.executable, "-c", ask, url]
        return subprocess.run(command, stderr=subprocess.DEVNULL, check=False).returncode == 0

    def run(self, name, line):
        command = [*self._machines[name].enter, sys.executable, "-m", "paxos_rsm.cli", *line.split()]
        return subprocess.run(
            command, env=self[name].environment, stdout=subprocess.PIPE, text=True, check=True
        ).stdout

    def start_program(self):
        """Starts a program in a new pod that writes numbers to the store, and prints them afterwards."""
        app = self._authority.client()
        files = app.ca_file, app.cert_file, app.key_file
        command = [*self._network.replace("app").enter, sys.executable, "-c", PROGRAM, *files]
        environment = os.environ | {"PYTHONPATH": str(ROOT)}
        return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True)

    def close(self):
        super().close()
        self._network.close()


@pytest.fixture
def pods(tmp_path):
    """The pods of the manifest as local processes, not started yet."""
    pods = Pods(tmp_path)
    yield pods
    pods.close()


@long_only
@pytest.mark.timeout(600)
def test_pods_with_addresses_that_change_are_replaced_added_upgraded_and_removed(tmp_path):
    """Runs the scenario of the next test in network namespaces, while a program writes."""
    try:
        separate = SeparatePods(tmp_path)
    except FaultUnavailable as error:
        pytest.skip(str(error))
    with closing(separate) as pods:
        program = pods.start_program()
        try:
            test_pods_are_replaced_added_upgraded_and_removed(pods)
            assert program.poll() is None, "the program got an error"
        finally:
            program.kill()
            written = program.communicate()[0].split()
        # The program may have been killed between a put and its print.
        assert int(pods.run("paxos-0", "get written --print-value-only")) - int(written[-1]) in (0, 1)


def test_pods_are_replaced_added_upgraded_and_removed(pods):
    *first, added = pods.names
    lost = first[-1]
    pods.start(*first)
    pods.run("paxos-0", "put a 1")
    # From now on, pods with an empty volume join.
    del pods.config_maps[FOUNDING]
    # A lost volume: the pod is refused until its member is replaced.
    pods[lost].kill()
    pods[lost].wipe()
    pods.create(lost)
    assert pods[lost].wait(TIMEOUT_S) == 1
    pods.run("paxos-0", f"member replace {lost}")
    pods.start(lost)
    # Scale up.
    pods.settings["PAXOS_RSM_INITIAL_CLUSTER"] += f",{added}=https://{added}.paxos:2380"
    pods.run("paxos-0", f"member add {added} --peer-urls {pods.peer_url(added)}")
    pods.start(added)
    # A rolling upgrade: the StatefulSet continues when a pod is ready.
    for name in reversed(pods.names):
        assert pods[name].terminate(TIMEOUT_S) == 0
        pods.start(name)
    assert pods.run(added, "get a --print-value-only") == "1\n"
    # Scale down.
    pods.run("paxos-0", f"member remove {added}")
    assert pods[added].wait(TIMEOUT_S) == 1
    assert "was removed from the cluster" in pods[added].log()


def test_the_manifest_alone_founds_no_cluster(pods):
    del pods.config_maps[FOUNDING]
    assert pods.environment("paxos-0")["PAXOS_RSM_INITIAL_CLUSTER_STATE"] == "existing"


def test_the_manifest_has_known_settings_and_the_user_of_the_image(pods):
    of_commands = {f"PAXOS_RSM_{name}" for name in ("ENDPOINTS", "CACERT", "CERT", "KEY")}
    assert pods.environment("paxos-0").keys() <= {option.env for option in OPTIONS} | of_commands
    assert pods.user == 10001
    assert "USER 10001:10001" in (ROOT / "deploy/container/Containerfile").read_text()


def test_the_pods_meet_the_restricted_security_level():
    (stateful_set,) = (
        each for each in yaml.safe_load_all(MANIFEST.read_text()) if each["kind"] == "StatefulSet"
    )
    pod = stateful_set["spec"]["template"]["spec"]
    assert not pod.keys() & {"hostNetwork", "hostPID", "hostIPC", "initContainers"}
    assert all(volume.keys() == {"name", "secret"} for volume in pod["volumes"])
    for container in pod["containers"]:
        context = pod["securityContext"] | container["securityContext"]
        assert (context["runAsNonRoot"], context["allowPrivilegeEscalation"]) == (True, False)
        assert context["seccompProfile"] == {"type": "RuntimeDefault"}
        assert context["capabilities"] == {"drop": ["ALL"]}


def test_the_probes_that_a_rollout_waits_for_do_not_prolong_a_pause():
    """A blocked member is not ready, and must stay alive to vote."""
    documents = yaml.safe_load_all((ROOT / "deploy/kubernetes/paxos.yaml").read_text())
    [members] = [each for each in documents if each["kind"] == "StatefulSet"]
    [container] = members["spec"]["template"]["spec"]["containers"]
    startup, readiness, liveness = (
        container[f"{kind}Probe"] for kind in ("startup", "readiness", "liveness")
    )
    assert (startup["periodSeconds"], readiness["periodSeconds"]) == (1, 1)
    assert startup["httpGet"]["path"] == liveness["httpGet"]["path"] == "/livez"


def test_kubernetes_itself_neither_replaces_a_pod_nor_cuts_a_migration_or_a_stop_short():
    """tests/kubernetes/test_rollout.py shows what would happen otherwise."""
    [members] = [
        each["spec"] for each in yaml.safe_load_all(MANIFEST.read_text()) if each["kind"] == "StatefulSet"
    ]
    pod = members["template"]["spec"]
    [container] = pod["containers"]
    assert members["updateStrategy"]["type"] == "OnDelete"
    assert pod["terminationGracePeriodSeconds"] >= BLOCKED_STOP_S
    for probe in (container["startupProbe"], container["livenessProbe"]):
        assert probe["periodSeconds"] * probe["failureThreshold"] >= 3600
