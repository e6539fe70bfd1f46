"""Changed code of a service reaches the pods of our manifest, under the real API server and StatefulSet controller."""

import json
import os
import subprocess
from contextlib import ExitStack, closing

import pytest
import yaml

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.deployment.pods import MANIFEST, Pods
from tests.integration.services.bank import CLASS, release
from tests.integration.waiting import eventually
from tests.kubernetes.api_server import TIMEOUT_S, ApiServer
from tests.kubernetes.kubelet import Kubelet
from tests.kubernetes.programs import program
from tests.manual import ROOT

pytestmark = [pytest.mark.integration, pytest.mark.timeout(900)]

PAGE = ROOT / "docs/operate/containers.md"
NAMES = {"paxos-0", "paxos-1", "paxos-2"}
DEPOSIT = "    def Deposit(self, request: DepositRequest, context: ServiceContext) -> Account:\n"
DOUBLING = {DEPOSIT: f"{DEPOSIT}        request.cents *= 2\n"}
SLOW_MIGRATION = """
import time

def migrate(state):
    if state["cents"]:
        time.sleep(5)  # five minutes for the probes
    return state

"""
IMAGES = {
    "first": {},
    "doubling": DOUBLING,
    "migrating": {
        **DOUBLING,
        CLASS: f"{SLOW_MIGRATION}{CLASS}    code_version = 2\n    migrations = {{2: migrate}}\n",
    },
    "unimportable": {CLASS: f"import forgotten\n{CLASS}"},
    "fatal": {
        CLASS: f"{CLASS}    fatal_errors = (ZeroDivisionError,)\n",
        DEPOSIT: f"{DEPOSIT}        1 / (request.cents - 13)\n",
    },
    "fixed": {CLASS: f"{CLASS}    code_version = 2\n    oldest_compatible_version = 1\n"},
}
"""The edits of the bank in each image."""


class KubernetesOperator:
    """Types the commands of docs/operate/containers.md#kubernetes."""

    def __init__(self, folder, stack):
        self._folder, self._stack = folder, stack
        store = stack.enter_context(LocalCluster(1))
        self._api = stack.enter_context(
            closing(ApiServer(folder, "--disable-admission-plugins=ServiceAccount"))
        )
        self._api.start(store.endpoints)
        path = f"{program('kubectl').parent}:{os.defpath}"
        self._variables = {"KUBECONFIG": str(self._api.kubeconfig), "HOME": str(folder), "PATH": path}
        flags = "--controllers=statefulset", "--leader-elect=false", "--secure-port=0"
        self._start(
            "controller", program("kube-controller-manager"), f"--kubeconfig={self._api.kubeconfig}", *flags
        )
        self._images = {}
        self._pods = stack.enter_context(closing(Pods(folder)))
        self.kubelet = stack.enter_context(closing(Kubelet(self._api, self._pods, self._images)))

    def _start(self, name, *command):
        with (self._folder / f"{name}.log").open("w") as log:
            process = subprocess.Popen(command, env=self._variables, stdout=log, stderr=log)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process

    def apply(self, image, *, has_default_strategy=False):
        if image not in self._images:
            variables = release(self._folder / image, IMAGES[image])
            self._images[image] = variables | {"PAXOS_RSM_MACHINE": "bank:Bank"}
        documents = list(
            yaml.safe_load_all(MANIFEST.read_text().replace("image: paxos-rsm", f"image: {image}"))
        )
        if has_default_strategy:
            documents[-1]["spec"].pop("updateStrategy", None)
        text = yaml.safe_dump_all(documents)
        subprocess.run(
            ["kubectl", "apply", "-f", "-"], input=text, text=True, env=self._variables, check=True
        )

    def follow(self, beginning):
        """Types the one line of the page that begins like this."""
        (line,) = (each for each in PAGE.read_text().splitlines() if each.startswith(beginning))
        subprocess.run(line, shell=True, env=self._variables, check=True)

    def lose_all_volumes(self):
        self.kubelet.broken |= NAMES
        self.wait_until(lambda: not any(self._pods[name].running for name in NAMES), "end of all servers")
        for name in NAMES:
            self._pods[name].wipe()
        self.kubelet.broken.clear()

    def has_data(self):
        return any((self._pods[name].data_dir / "identity").exists() for name in NAMES)

    def start_cluster(self, image, **options):
        self.follow("kubectl create configmap")
        self.apply(image, **options)
        self.follow("kubectl wait")
        self.follow("kubectl delete configmap")
        self.wait_until(lambda: self.kubelet.ready_pods() == NAMES, "three ready pods")
        assert self.deposit(1) == 1

    def begin_rollout(self, image):
        self.apply(image)
        self._rollout = self._start("rollout", "sh", MANIFEST.with_name("rollout.sh"))

    def rollout_log(self):
        return (self._folder / "rollout.log").read_text()

    def finish_rollout(self, image):
        self.wait_until(lambda: self._rollout.poll() is not None, "end of the rollout")
        assert self._rollout.returncode == 0, self.rollout_log()
        assert self.images() == dict.fromkeys(NAMES, image)

    def images(self):
        """Returns the image of each pod that is not being deleted."""
        pods = self._api.http.get("pods").raise_for_status().json()["items"]
        kept = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
        return {pod["metadata"]["name"]: pod["spec"]["containers"][0]["image"] for pod in kept}

    def deposit(self, cents, timeout="1m"):
        """Returns the balance."""
        answer = self._pods.run(
            "paxos-1", f'call Bank Deposit {{"cents":{cents}}} --command-timeout {timeout}'
        )
        return int(json.loads(answer)["cents"])

    def wait_until(self, condition, what):
        def holds():
            self.kubelet.ready_pods()
            assert self.kubelet.probe_kills == []
            return condition()

        eventually(holds, what, TIMEOUT_S)


@pytest.fixture
def operator(tmp_path):
    with ExitStack() as stack:
        yield KubernetesOperator(tmp_path, stack)


def test_a_rollout_keeps_the_majority_while_a_pod_is_down(operator):
    operator.start_cluster("first", has_default_strategy=True)
    operator.kubelet.broken.add("paxos-0")
    operator.wait_until(lambda: "paxos-0" not in operator.kubelet.ready_pods(), "failure of paxos-0")

    operator.begin_rollout("doubling")
    operator.wait_until(lambda: "doubling" in operator.images().values(), "first new pod")
    assert operator.images() == {"paxos-0": "doubling", "paxos-1": "first", "paxos-2": "first"}
    operator.wait_until(lambda: "paxos-0 (new, down)" in operator.rollout_log(), "wait for paxos-0")
    assert operator.deposit(1) == 2
    assert operator.kubelet.stopped_beside == []

    operator.kubelet.broken.clear()
    operator.finish_rollout("doubling")
    assert operator.kubelet.stopped_beside == [2, 2]
    assert operator.deposit(1) == 4


def test_pods_that_have_all_lost_their_volumes_found_no_cluster(operator):
    operator.start_cluster("first")
    operator.lose_all_volumes()
    operator.wait_until(lambda: operator.has_data() or set(operator.kubelet.exits) == NAMES, "refusals")
    assert not operator.has_data()


def test_a_rollout_survives_a_slow_migration(operator):
    operator.start_cluster("first")
    # The first new member misses a command, so it also converts after its start, when the liveness probe runs.
    operator.kubelet.broken.add("paxos-2")
    operator.wait_until(lambda: "paxos-2" not in operator.kubelet.ready_pods(), "failure of paxos-2")
    assert operator.deposit(1) == 2
    operator.begin_rollout("migrating")
    operator.wait_until(lambda: operator.images().get("paxos-2") == "migrating", "first new pod")
    operator.kubelet.broken.clear()

    operator.finish_rollout("migrating")
    assert operator.kubelet.stopped_beside == [2, 2]
    assert operator.deposit(1) == 4


def test_a_rollout_brings_a_fix_to_pods_that_all_crash_at_their_start(operator):
    """They never vote, so the first fixed pod cannot become ready."""
    operator.follow("kubectl create configmap")
    operator.apply("unimportable")
    operator.wait_until(lambda: set(operator.kubelet.exits) == NAMES, "crashes")

    operator.begin_rollout("first")
    operator.finish_rollout("first")
    assert operator.deposit(1) == 1


def test_a_rollout_brings_the_fix_of_a_fatal_command(operator):
    operator.start_cluster("fatal")
    with pytest.raises(AssertionError):
        operator.deposit(13, timeout="15s")
    operator.wait_until(lambda: all(operator.kubelet.exits.count(name) > 1 for name in NAMES), "crash loops")

    operator.begin_rollout("fixed")
    operator.finish_rollout("fixed")
    assert operator.deposit(1) == 15


def test_code_that_cannot_start_costs_one_pod_until_the_earlier_image_returns(operator):
    operator.start_cluster("first")
    operator.begin_rollout("unimportable")
    operator.wait_until(lambda: len(operator.kubelet.exits) > 1, "crash loop")
    assert operator.deposit(1) == 2

    operator.apply("first")
    operator.finish_rollout("first")
    assert operator.kubelet.stopped_beside == [2]
