"""Plays the scheduler and the kubelet for the pods of our manifest. Their containers are real servers."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import httpx

LIMITS_SPEED = 60
"""The startup and liveness probes lose patience this much sooner, so that a second stands for a minute."""
PROBE_TIMEOUT_S = 1
POLL_S = 0.25
BACK_OFF_S = 3


class Kubelet:
    def __init__(self, api, pods, images):
        """``images`` has the environment variables of each image."""
        self._http, self._pods, self._images = api.http, pods, images
        self.broken = set()
        """The pods whose containers are killed and cannot start, as on a broken node."""
        self.exits = []
        """The name of the pod, for each container that has ended by itself."""
        self.probe_kills = []
        """The same, for each container that a probe has killed."""
        self.stopped_beside = []
        """For each running container of a deleted pod, how many others were ready."""
        self._ready = set()
        self._closed = threading.Event()
        self._pool = ThreadPoolExecutor(len(pods.names))
        self._workers = [self._pool.submit(self._follow, name) for name in pods.names]

    def _follow(self, name):
        """Runs each pod of this name until it is deleted."""
        while not self._closed.wait(POLL_S):
            answer = self._http.get(f"pods/{name}")
            if answer.is_success:
                binding = {"metadata": {"name": name}, "target": {"name": "node"}}
                self._http.post(f"pods/{name}/binding", json=binding)
                self._run_pod(name, *answer.json()["spec"]["containers"])

    def _run_pod(self, name, container):
        self._report(name, is_started=False, is_ready=False)
        restart_at = 0
        while self._stays(name):
            if name not in self.broken and time.monotonic() > restart_at:
                self._run_container(name, container)
                self._report(name, is_started=False, is_ready=False)
                restart_at = time.monotonic() + BACK_OFF_S
        self._http.delete(f"pods/{name}", params={"gracePeriodSeconds": 0})

    def _run_container(self, name, container):
        config_maps = self._http.get("configmaps").raise_for_status().json()["items"]
        self._pods.config_maps = {each["metadata"]["name"]: each.get("data", {}) for each in config_maps}
        self._pods.create(name, self._images[container["image"]])
        server = self._pods[name]
        is_started, alive_at, ready_at = False, time.monotonic(), float("-inf")
        while self._stays(name):
            if not server.running:
                self.exits.append(name)
                return
            if name in self.broken:
                server.kill()
                return
            probe = container["livenessProbe" if is_started else "startupProbe"]
            if self._passes(name, probe):
                is_started, alive_at = True, time.monotonic()
            elif time.monotonic() - alive_at > patience_s(probe) / LIMITS_SPEED:
                self.probe_kills.append(name)
                server.kill()
                return
            if is_started and self._passes(name, container["readinessProbe"]):
                ready_at = time.monotonic()
            is_ready = time.monotonic() - ready_at < patience_s(container["readinessProbe"])
            self._report(name, is_started=is_started, is_ready=is_ready)
        if is_started:
            self.stopped_beside.append(len(self._ready - {name}))
        self._ready.discard(name)
        server.terminate(60)

    def _stays(self, name):
        """Waits a moment, and returns whether the pod is still wanted."""
        if self._closed.wait(POLL_S):
            return False
        return "deletionTimestamp" not in self._http.get(f"pods/{name}").raise_for_status().json()["metadata"]

    def _passes(self, name, probe):
        url = self._pods.probe_url(name, probe)
        try:
            return httpx.get(url, timeout=PROBE_TIMEOUT_S, trust_env=False, verify=False).is_success
        except httpx.TransportError:
            return False

    def _report(self, name, *, is_started, is_ready):
        if is_ready:
            self._ready.add(name)
        else:
            self._ready.discard(name)
        status = {
            "phase": "Running",
            "conditions": [
                {"type": "Ready", "status": str(is_ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
            ],
            "containerStatuses": [{"name": "paxos", "started": is_started, "ready": is_ready}],
        }
        merge = {"Content-Type": "application/merge-patch+json"}
        self._http.patch(f"pods/{name}/status", json={"status": status}, headers=merge).raise_for_status()

    def ready_pods(self):
        """Returns their names. Raises the error of a failed worker."""
        for worker in self._workers:
            if worker.done():
                worker.result()
        return set(self._ready)

    def close(self):
        self._closed.set()
        self._pool.shutdown()


def patience_s(probe):
    """Returns for how long a probe may fail."""
    return probe["periodSeconds"] * probe["failureThreshold"]
