"""Kubernetes runs through restores with the default flags, and its controllers see every later change."""

import json
import subprocess
import threading
from contextlib import ExitStack, closing, contextmanager, suppress

import httpx
import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.command_line import printed, restore
from tests.integration.waiting import eventually
from tests.kubernetes.api_server import TIMEOUT_S, ApiServer
from tests.kubernetes.programs import program

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1800)]

KINDS = "configmaps", "secrets"
WITHOUT_CACHE = "--watch-cache-sizes=secrets#0"
LOST_WRITES = 30
"""More than a restored cluster writes before the checks, so that reused revisions would stay hidden."""


class Informer:
    """Keeps the versions of the objects of one kind, as a controller does. It lists again only if it is told to."""

    def __init__(self, api, kind):
        self.versions = {}
        self._api, self._kind, self._version = api, kind, None
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._follow, daemon=True)
        self._thread.start()

    def _follow(self):
        while not self._closed.wait(0.05):
            with suppress(httpx.HTTPError):
                if self._version is None:
                    self._list()
                self._watch()

    def _list(self):
        found = self._api.http.get(self._kind).raise_for_status().json()
        self.versions = {
            each["metadata"]["name"]: each["metadata"]["resourceVersion"] for each in found["items"]
        }
        self._version = found["metadata"]["resourceVersion"]

    def _watch(self):
        asked = {"watch": 1, "resourceVersion": self._version, "timeoutSeconds": 3}
        with self._api.http.stream("GET", self._kind, params=asked) as answer:
            for event in map(json.loads, answer.raise_for_status().iter_lines()):
                if event["type"] == "ERROR":
                    if event["object"]["code"] == httpx.codes.GONE:
                        self._version = None
                    return
                metadata = event["object"]["metadata"]
                self._version = self.versions[metadata["name"]] = metadata["resourceVersion"]

    def is_current(self):
        listed = self._api.list(self._kind)
        return self.versions == {name: metadata["resourceVersion"] for name, metadata in listed.items()}

    def close(self):
        self._closed.set()
        self._thread.join()


@contextmanager
def deployment_controller(api, folder):
    """Runs Kubernetes' own controller, which gives each deployment a replica set of the same size."""
    token = api.http.headers["Authorization"].removeprefix("Bearer ")
    server = {"server": str(api.http.base_url.join("/")), "certificate-authority": str(folder / "ca.crt")}
    config = {
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    (folder / "kubeconfig").write_text(json.dumps(config))
    flags = (
        f"--kubeconfig={folder}/kubeconfig",
        "--controllers=deployment",
        "--leader-elect=false",
        "--secure-port=0",
    )
    with (
        (folder / "kube-controller-manager.log").open("wb") as log,
        subprocess.Popen(
            [program("kube-controller-manager"), *flags], env={}, stdout=log, stderr=log
        ) as process,
    ):
        try:
            yield
        finally:
            process.kill()


def apply(api, path, body):
    """Creates or changes an object. Repeats the request until the API server has found the store again."""

    def is_done():
        headers = {"Content-Type": "application/apply-patch+yaml"}
        return api.http.patch(path, params={"fieldManager": "test"}, headers=headers, json=body).is_success

    eventually(is_done, f"a write of {path}", TIMEOUT_S)


def create_each_kind(api, name):
    for path, kind in zip(KINDS, ("ConfigMap", "Secret"), strict=True):
        apply(api, f"{path}/{name}", {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}})


def scale(api, replicas):
    """Sets the size of a deployment, and waits until the controller has followed."""
    apps, labels = api.http.base_url.join("/apis/apps/v1/namespaces/default"), {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    apply(api, f"{apps}/deployments/web", deployment)

    def sizes():
        return [
            each["spec"]["replicas"] for each in api.http.get(f"{apps}/replicasets").json().get("items", ())
        ]

    eventually(lambda: sizes() == [replicas], f"a replica set of {replicas}", TIMEOUT_S)


def test_controllers_see_every_change_after_two_restores_of_one_backup(tmp_path):
    """The API server restarts at the first restore, as in the manual. At the second one, it keeps running."""
    with ExitStack() as stack:
        api = stack.enter_context(closing(ApiServer(tmp_path, WITHOUT_CACHE)))
        cluster = stack.enter_context(LocalCluster(3, options={"watch-progress-notify-interval": "5s"}))
        api.start(cluster.endpoints)
        stack.enter_context(deployment_controller(api, tmp_path))
        informers = [stack.enter_context(closing(Informer(api, kind))) for kind in KINDS]

        def wait_for_informers():
            eventually(lambda: all(each.is_current() for each in informers), "current caches", TIMEOUT_S)

        create_each_kind(api, "saved")
        scale(api, 1)
        printed(cluster, "snapshot", "save", str(tmp_path / "backup.db"))

        for replicas, restarts_api_server in ((2, True), (4, False)):
            for number in range(LOST_WRITES):
                create_each_kind(api, f"lost-{number}")
            scale(api, replicas)
            wait_for_informers()

            if restarts_api_server:
                api.kill()
            cluster.kill()
            for server in cluster:
                server.wipe()
                restore(cluster, server, tmp_path / "backup.db")
            cluster.start(timeout_s=TIMEOUT_S)
            if restarts_api_server:
                api.start(cluster.endpoints)

            create_each_kind(api, f"later-{replicas}")
            scale(api, replicas + 1)
            wait_for_informers()
            for informer in informers:
                assert sorted(informer.versions) == [f"later-{replicas}", "saved"]
