"""Machines of a control plane, on which the real kubeadm runs. The kubelet and the container engine are played.

Each machine has its own network, ``/etc`` and ``/var/lib``, and reaches only the others. A static pod is a process with
the command of its manifest, and with the programs of its image in PATH.
"""

import copy
import hashlib
import json
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import yaml

from tests.etcd.real_etcd import etcd_path
from tests.integration.waiting import eventually
from tests.kubernetes.programs import program
from tests.manual import ROOT

SUBNET = "192.0.2"
"""kubeadm refuses loopback addresses. No real network has these (RFC 5737)."""
TIMEOUT_S = 180
OUR_PROGRAMS = f"{ROOT / 'deploy' / 'container'}:{Path(sys.executable).parent}"
"""The folders with the commands that our image has."""
ENGINE = "unix:///var/lib/no-engine.sock"
KUBELET_SETTINGS = f"""
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: {ENGINE}
"""
KUBECONFIG = "/etc/kubernetes/super-admin.conf"
PUBLISH = """
kubectl delete -f objects.yaml --force --ignore-not-found
kubectl create -f objects.yaml --validate=false
kubectl patch -f objects.yaml --subresource status --patch '{"status": {"phase": "Running"}}'
"""


class Node:
    def __init__(self, name, network, folder):
        self.name, self.folder = name, folder / name
        machine = network.replace(name)
        self.address = network.address_of(name)
        for place in ("etc/kubernetes/manifests", "var/lib/kubelet", "bin"):
            self.path(place).mkdir(parents=True)
        for file in ("passwd", "group", "ld.so.cache"):
            shutil.copy(f"/etc/{file}", self.path("etc"))
        self.path("etc/hosts").write_text("127.0.0.1 localhost\n")
        self.path("etc/nsswitch.conf").write_text("hosts: files\n")
        self.path("var/lib/kubelet/instance-config.yaml").write_text(KUBELET_SETTINGS)
        for each in ("kube-apiserver", "kubeadm", "kubectl"):
            self.path(f"bin/{each}").symlink_to(program(each))
        for place in ("/var/lib", "/etc"):
            machine.run(f"mount --no-mtab --bind {self.path(place)} {place}")
        self._enter = [*machine.enter, "env", "-i", "-C", self.folder, f"HOME={self.folder}"]
        self._processes = []
        self.manifests = {}
        """The static pods that the kubelet has seen, by name."""
        self._published = {}
        self._containers = {}
        self.runs_api_server = False
        """One API server is enough for the tests. Controllers and schedulers never run."""

    def path(self, place):
        """Returns where a file of this machine is for the test."""
        return self.folder / place.lstrip("/")

    def start(self, *command, programs=OUR_PROGRAMS):
        """Starts a command. Returns its process, and the file with its output."""
        output = self.path(f"{len(self._processes)}-{command[0]}.log")
        variables = f"PATH={programs}:{self.path('bin')}:/usr/bin:/bin", f"KUBECONFIG={KUBECONFIG}"
        with output.open("wb") as file:
            process = subprocess.Popen(
                [*self._enter, *variables, *command], stdin=subprocess.DEVNULL, stdout=file, stderr=file
            )
        self._processes.append(process)
        return process, output

    def run(self, lines, *meanwhile):
        """Runs lines in a shell, which ends at the first that fails. Returns the exit code and the output."""
        process, output = self.start("bash", "-ec", lines)

        def has_ended():
            for step in meanwhile:
                step()
            return process.poll() is not None

        eventually(has_ended, f"end of {lines}", TIMEOUT_S)
        return process.returncode, output.read_text()

    def type(self, lines, *meanwhile):
        """Runs lines that must succeed, while the kubelet follows the manifests. Returns the output."""
        code, output = self.run(lines, self._follow_manifests, *meanwhile)
        assert code == 0, f"{lines}\nended with {code}:\n{output}"
        self._follow_manifests()
        return output

    def _follow_manifests(self):
        """Starts and stops containers as a kubelet does."""
        found = {}
        for file in self.path("etc/kubernetes/manifests").glob("*.yaml"):
            with suppress(FileNotFoundError):  # a command may just be moving or writing it
                if pod := yaml.safe_load(file.read_text()):
                    found[file.stem] = pod
        before, self.manifests = self.manifests, found
        for name in sorted(before.keys() | found.keys()):
            if before.get(name) != found.get(name):
                self._stop(name)
                if name in found and (name == "etcd" or (name == "kube-apiserver" and self.runs_api_server)):
                    self._start(name)

    def container(self, name):
        (container,) = self.manifests[name]["spec"]["containers"]
        return container

    def _start(self, name):
        container, programs = self.container(name), OUR_PROGRAMS
        if name == "etcd" and "paxos-rsm" not in container["image"]:
            programs = Path(shutil.which(etcd_path())).absolute().parent
        self._containers[name] = self.start(*container["command"], programs=programs)

    def _stop(self, name):
        if name in self._containers:
            process, _ = self._containers.pop(name)
            # The API server would wait for a store that may be gone.
            process.terminate() if name == "etcd" else process.kill()
            process.wait()

    def last_words(self, name):
        """Waits until the container of a pod ends by itself. Returns its output."""
        process, output = self._containers[name]
        assert process.wait(TIMEOUT_S) != 0
        return output.read_text()

    def wait_for_probes(self, name):
        """Waits until the container of a pod passes all probes of its manifest."""
        container, (process, output) = self.container(name), self._containers[name]
        ports = {each["name"]: each["containerPort"] for each in container.get("ports", ())}

        def passes(host, path, port, scheme):
            assert process.poll() is None, output.read_text()[-5000:]
            return self.run(f"curl -fsk {scheme}://{host}:{ports.get(port, port)}{path}")[0] == 0

        for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
            eventually(lambda kind=kind: passes(**container[kind]["httpGet"]), f"{kind} of {name}", TIMEOUT_S)

    def publish(self):
        """Creates the node and the mirrors of its pods, as a kubelet does. Returns whether the API server has them.

        kubeadm finds the members in these pods, and sees restarts by their hashes.
        """
        if self._published == self.manifests:
            return True
        objects = [{"apiVersion": "v1", "kind": "Node", "metadata": {"name": self.name}}]
        for pod in copy.deepcopy(list(self.manifests.values())):
            digest = hashlib.sha256(json.dumps(pod).encode()).hexdigest()
            hashes = {"kubernetes.io/config.hash": digest, "kubernetes.io/config.mirror": digest}
            pod["metadata"]["name"] += f"-{self.name}"
            pod["metadata"].setdefault("annotations", {}).update(hashes)
            pod["spec"]["nodeName"] = self.name
            objects.append(pod)
        self.path("objects.yaml").write_text(yaml.safe_dump_all(objects))
        if self.run(PUBLISH)[0] == 0:
            self._published = self.manifests
        return self._published == self.manifests

    def close(self):
        for process in self._processes:
            process.kill()
            process.wait()
