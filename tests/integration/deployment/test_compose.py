"""The Compose file, and the procedures in docs/operate/containers.md#compose.

There is no container engine here. Processes play the containers, with the commands, settings and health checks of the
file and the image. Only hosts, ports and paths are replaced. In the long form, each has a network namespace instead.
"""

import json
import re
import shlex
import subprocess
import sys
from contextlib import closing

import pytest
import yaml

from paxos_rsm.config import OPTIONS, load_config
from paxos_rsm.config.open_ports import refuse_open_ports
from paxos_rsm.server.systemd import BLOCKED_STOP_S
from paxos_rsm.testing.local.errors import FaultUnavailable
from paxos_rsm.testing.local.ports import PortHolder
from tests.integration.command_line import command, environment
from tests.integration.conftest import ROOT
from tests.integration.deployment.containerfiles import instructions
from tests.integration.deployment.namespaces import Network
from tests.integration.services.bank import release
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.support.forms import long_only

pytestmark = pytest.mark.manual

FILE = ROOT / "deploy" / "compose" / "compose.yaml"
COMPOSE = yaml.safe_load(FILE.read_text())
SERVICES = COMPOSE["services"]
IMAGE = instructions("container")
IMAGE_SETTINGS = dict(word.split("=") for word in shlex.split(IMAGE["ENV"]) if word.startswith("PAXOS_RSM_"))


class Containers:
    """The services of the file, not running yet."""

    def __init__(self, directory):
        self.variables = {}
        """The environment of Compose itself."""
        self.image_variables = {"PYTHONPATH": str(ROOT)}
        """What a new container gets from the user's image."""
        self._directory = directory
        self._holder = PortHolder()
        self._ports = {
            name: dict(zip(("2379", "2380", "2381"), self._holder.take(3), strict=True)) for name in SERVICES
        }
        self._processes = {}
        self._volumes = {name: directory / name for name in SERVICES}

    def _here(self, name, text):
        """Replaces the addresses of containers by those of this machine."""
        text = re.sub(r"(?:0\.0\.0\.0|127\.0\.0\.1):", f"{name}:", text)
        text = re.sub(r"(n\d):(\d+)", lambda at: f"127.0.0.1:{self._ports[at[1]][at[2]]}", text)
        return text.replace(", 2381)", f", {self._ports[name]['2381']})")

    def _enter(self, name):
        return []

    def _in(self, name, words):
        """Returns the arguments of subprocess for a command in a container."""
        given = IMAGE_SETTINGS | SERVICES[name]["environment"] | {"PAXOS_RSM_ENDPOINTS": "127.0.0.1:2379"}
        settings = {
            key: re.sub(
                r"\$\{(\w+):-(\w+)}", lambda at: self.variables.get(at[1], at[2]), self._here(name, text)
            )
            for key, text in given.items()
        }
        settings |= {"PAXOS_RSM_DATA_DIR": str(self._volumes[name]), **self.image_variables}
        program = {"paxos-rsm": command(), "python3": [sys.executable]}[words[0]]
        arguments = [*self._enter(name), *program, *(self._here(name, word) for word in words[1:])]
        return {"args": arguments, "env": environment() | settings}

    def create(self, name):
        words = json.loads(IMAGE["ENTRYPOINT"]) + SERVICES[name]["command"]
        self._processes[name] = subprocess.Popen(**self._in(name, words))

    def up(self, *names):
        """``docker compose up --wait``"""
        for name in names:
            self.create(name)
        for name in names:
            eventually(lambda name=name: self.health(name).returncode == 0, f"health of {name}")

    def health(self, name):
        assert self._processes[name].poll() is None
        kind, line = SERVICES[name]["healthcheck"]["test"]
        assert kind == "CMD-SHELL", "podman would split the arguments of CMD"
        return subprocess.run(**self._in(name, shlex.split(line)), capture_output=True, check=False)

    def run(self, name, line):
        """``docker compose exec``"""
        return subprocess.check_output(**self._in(name, line.split()), text=True)

    def stop(self, *names):
        for name in names:
            self._processes[name].terminate()
        for name in names:
            assert self._processes[name].wait(TIMEOUT_S) == 0

    def lose_volume(self, name):
        self._volumes[name] = self._directory / f"new-{name}"

    def close(self):
        for process in self._processes.values():
            process.kill()
            process.wait()
        self._holder.close()


class SeparateContainers(Containers):
    """Containers with a network namespace each, and a new address at each start."""

    def __init__(self, directory):
        self._network, self._machines = Network(directory), {}
        super().__init__(directory)

    def _here(self, name, text):
        return text

    def _enter(self, name):
        return self._machines[name].enter

    def create(self, name):
        self._machines[name] = self._network.replace(name)
        super().create(name)

    def close(self):
        super().close()
        self._network.close()


def play(containers):
    """Starts the three services, writes a key, and replaces n3 after the loss of its volume."""
    containers.create("n1")
    eventually(lambda: not containers.health("n1").stderr, "answer of n1")
    assert containers.health("n1").returncode == 1, "it has no majority"
    containers.up("n2", "n3")
    containers.run("n2", "paxos-rsm put greeting hello")
    containers.stop("n3")
    containers.lose_volume("n3")
    containers.run("n2", "paxos-rsm member replace n3")
    containers.variables["CLUSTER_STATE"] = "existing"
    containers.up("n3")
    assert containers.run("n3", "paxos-rsm get greeting") == "greeting\nhello\n"
    assert containers.health("n1").returncode == 0


def test_the_services_form_a_cluster_and_replace_a_lost_volume(tmp_path):
    with closing(Containers(tmp_path)) as containers:
        play(containers)


def test_changed_code_is_deployed_to_one_server_at_a_time_and_to_all_at_once(tmp_path):
    def build_image(factor):
        edits = {"[request.name] += request.cents": f"[request.name] += {factor} * request.cents"}
        containers.image_variables = release(tmp_path / str(factor), edits) | {
            "PAXOS_RSM_MACHINE": "bank:Bank"
        }

    def deposit():
        answer = containers.run("n1", 'paxos-rsm call Bank Deposit {"cents":1} --command-timeout 1m')
        return int(json.loads(answer)["cents"])

    with closing(Containers(tmp_path)) as containers:
        build_image(1)
        containers.up(*SERVICES)
        assert deposit() == 1

        build_image(10)
        for name in SERVICES:
            containers.stop(name)
            containers.up(name)
        assert deposit() == 11

        build_image(100)
        containers.stop(*SERVICES)
        containers.up(*SERVICES)
        assert deposit() == 111


def test_the_file_leaves_time_for_a_clean_stop_and_for_a_migration():
    for service in SERVICES.values():
        assert service["stop_grace_period"] == f"{BLOCKED_STOP_S // 60}m"
        assert service["healthcheck"]["start_period"] == "1h"
    assert "--start-period=1h" in IMAGE["HEALTHCHECK"]


@long_only
def test_the_services_also_work_with_the_real_hosts_and_ports_in_namespaces(tmp_path):
    try:
        containers = SeparateContainers(tmp_path)
    except FaultUnavailable as error:
        pytest.skip(str(error))
    with closing(containers):
        play(containers)


def test_the_server_accepts_the_settings_with_their_real_addresses():
    for name, service in SERVICES.items():
        flags = {"name": name, "advertise_client_urls": service["command"][-1]}
        settings = IMAGE_SETTINGS | service["environment"] | {"PAXOS_RSM_INITIAL_CLUSTER_STATE": "new"}
        refuse_open_ports(load_config(flags, settings))


def test_the_file_fits_the_image_and_is_published_only_on_this_machine():
    for name, service in SERVICES.items():
        assert service["environment"].keys() <= {option.env for option in OPTIONS}
        assert service["volumes"] == [f"{name}:{IMAGE_SETTINGS['PAXOS_RSM_DATA_DIR']}"]
        assert (FILE.parent / service["build"]["context"]).resolve() == ROOT
        assert (ROOT / service["build"]["dockerfile"]).is_file()
        assert not service.keys() & {"network_mode", "networks"}, (
            "without TLS, only a private network will do"
        )
    assert "networks" not in COMPOSE
    published = [port for service in SERVICES.values() for port in service["ports"]]
    assert published == [f"127.0.0.1:{port}:2379" for port in (2379, 2381, 2383)]
