"""Runs a real API server on a free port of 127.0.0.1. It connects only to its store and to itself."""

import json
import secrets
import ssl
import subprocess
import threading
from contextlib import suppress

import httpx

from paxos_rsm.net.tls.certificates import issue, make_authority
from paxos_rsm.testing.local.ports import PortHolder
from tests.integration.waiting import eventually
from tests.kubernetes.programs import program

HOST = "127.0.0.1"
TIMEOUT_S = 180


class ApiServer:
    """An API server, and a client with all rights in the namespace ``default``."""

    def __init__(self, folder, *flags):
        path, token = program("kube-apiserver"), secrets.token_hex()
        make_authority(folder, 1)
        issue(folder, "api", (HOST,), 1)
        (folder / "tokens.csv").write_text(f"{token},admin,1,system:masters\n")
        self._log = folder / "kube-apiserver.log"
        self._ports = PortHolder()
        (port,) = self._ports.take(1)
        self._command = [
            path,
            f"--bind-address={HOST}",
            f"--advertise-address={HOST}",
            f"--secure-port={port}",
            "--endpoint-reconciler-type=none",  # the others refuse a loopback address
            f"--tls-cert-file={folder}/api.crt",
            f"--tls-private-key-file={folder}/api.key",
            f"--token-auth-file={folder}/tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-account-issuer=https://{HOST}:{port}",
            f"--service-account-key-file={folder}/api.crt",
            f"--service-account-signing-key-file={folder}/api.key",
            *flags,
        ]
        self._url = f"https://{HOST}:{port}"
        self.http = httpx.Client(
            base_url=f"{self._url}/api/v1/namespaces/default/",
            headers={"Authorization": f"Bearer {token}"},
            verify=ssl.create_default_context(cafile=folder / "ca.crt"),
            timeout=TIMEOUT_S,
            trust_env=False,
        )
        self._process = None
        self.kubeconfig = folder / "kubeconfig"
        """Gives other programs the same rights."""
        settings = {
            "clusters": [
                {"name": "test", "cluster": {"server": self._url, "certificate-authority": "ca.crt"}}
            ],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig.write_text(json.dumps(settings))

    def start(self, endpoints):
        """Starts the server, or restarts it, with the store at these endpoints. Waits until it is ready."""
        self.kill()
        store = "--etcd-servers=" + ",".join(f"http://{each}" for each in endpoints)
        with self._log.open("ab") as log:
            self._process = subprocess.Popen([*self._command, store], env={}, stdout=log, stderr=log)
        eventually(self._is_ready, "ready API server", TIMEOUT_S)

    def _is_ready(self):
        assert self._process.poll() is None, self._log.read_text()[-5000:]
        with suppress(httpx.TransportError):
            return self.http.get(f"{self._url}/readyz").is_success and self.http.get("configmaps").is_success
        return False

    def list(self, kind, **parameters):
        """Returns the objects by name. With ``limit``, reads them in pages."""
        found = {}
        while True:
            page = self.http.get(kind, params=parameters).raise_for_status().json()
            found |= {each["metadata"]["name"]: each["metadata"] for each in page["items"]}
            if not page["metadata"].get("continue"):
                return found
            parameters["continue"] = page["metadata"]["continue"]

    def kill(self):
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def close(self):
        self.kill()
        self.http.close()
        self._ports.close()


class Watcher:
    """Follows the objects of one kind, as a controller does. It never lists again, so a lost event stays lost."""

    def __init__(self, api, kind):
        self.events = []
        """The type of each event, and the metadata of its object."""
        self.errors = []
        self._api, self._kind = api, kind
        self._version = api.http.get(kind).raise_for_status().json()["metadata"]["resourceVersion"]
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._follow, daemon=True)
        self._thread.start()

    def _follow(self):
        while not self._closed.wait(0.05):
            asked = {"watch": 1, "resourceVersion": self._version, "timeoutSeconds": 3}
            with (
                suppress(httpx.TransportError),
                self._api.http.stream("GET", self._kind, params=asked) as answer,
            ):
                for event in map(json.loads, answer.iter_lines() if answer.is_success else ()):
                    if event["type"] == "ERROR":
                        self.errors.append(event["object"])
                    else:
                        self.events.append((event["type"], event["object"]["metadata"]))
                        self._version = event["object"]["metadata"]["resourceVersion"]

    def view(self):
        last = {metadata["name"]: (change, metadata) for change, metadata in list(self.events)}
        return {name: metadata for name, (change, metadata) in last.items() if change != "DELETED"}

    def close(self):
        self._closed.set()
        self._thread.join()
