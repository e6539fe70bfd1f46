"""The real install.sh, on a folder that stands for a machine. Accounts and systemd are left out."""

import os
import re
import shutil
import subprocess
from dataclasses import replace

import pytest

from paxos_rsm.cli.admin.setup_folders import ClusterPlan, write_folders

pytestmark = pytest.mark.slow

FIRST = ClusterPlan({"db1": ["::1"]})
KEYS = replace(FIRST, cluster="keys", client_port=2479, peer_port=2480)
PROGRAMS = {
    "id": "echo 0",
    "systemctl": "",
    "install": f"exec {shutil.which('install')} $(echo \" $*\" | sed 's/ -g [^ ]*//')",
    "ssh": 'exec sh -c "$2"',
}


class FolderMachine:
    def __init__(self, folder):
        self.folder, self.root = folder, folder / "root"
        programs = {f"stubs/{name}": text for name, text in PROGRAMS.items()}
        programs |= {f"root/opt/{plan.unit}/bin/paxos-rsm": "env" for plan in (FIRST, KEYS)}
        for name, text in programs.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(f"#!/bin/sh\n{text}\n")
            (folder / name).chmod(0o755)
        for name in ("etc/default", "etc/systemd/system", "usr/local/bin", "var/lib/paxos-rsm"):
            (self.root / name).mkdir(parents=True)

    def install(self, directory, plan, *arguments, part="db1", code=0):
        """Writes the folders of ``plan``, and installs one of them. Returns the script's errors."""
        write_folders(self.folder / directory, plan, 30)
        folder = self.folder / directory / part
        for file in filter(os.path.exists, (folder / "install.sh", folder / plan.unit)):
            file.write_text(
                re.sub(r"(?<![\w.}])/(etc|opt|var|usr/local)\b", rf"{self.root}/\1", file.read_text())
            )
        environment = {"PATH": f"{self.folder}/stubs:{os.environ['PATH']}", "TMPDIR": str(self.folder)}
        ended = subprocess.run(
            ["sh", folder / "install.sh", *arguments], env=environment, capture_output=True, text=True
        )
        assert ended.returncode == code, ended.stderr
        return ended.stderr

    def refuse(self, *arguments):
        before = self.files()
        said = self.install(*arguments, code=1)
        assert self.files() == before
        return said

    def files(self):
        return {file: file.read_bytes() for file in self.root.rglob("*") if file.is_file()}

    def append(self, line):
        with (self.root / "etc/default/paxos-rsm").open("a", newline="") as settings:
            settings.write(line)


@pytest.fixture
def machine(tmp_path):
    """Has a server of FIRST, with data."""
    machine = FolderMachine(tmp_path)
    assert machine.install("first", FIRST) == ""
    (machine.root / "var/lib/paxos-rsm/identity").touch()
    return machine


def test_a_named_cluster_changes_no_file_of_another(machine):
    for part in ("backup", "prometheus"):
        machine.install("first", FIRST, part=part)
    before = machine.files()
    for part in ("db1", "db1", "backup", "prometheus"):
        assert machine.install("keys", KEYS, part=part) == ""
    after = machine.files()
    assert before.items() < after.items()
    assert [
        file for file in after.keys() - before if "-keys" not in str(file.relative_to(machine.root))
    ] == []


@pytest.mark.parametrize("change", [{"client_port": 2479}, {"peer_port": 2480}, {"state_machine": "a:B"}])
def test_the_data_of_another_cluster_is_refused(machine, change):
    assert "--client-port 2379 --peer-port 2380" in machine.refuse("second", replace(FIRST, **change))
    assert machine.install("first", replace(FIRST, **change)) == "", "the cluster itself may change"
    (machine.root / "var/lib/paxos-rsm/identity").unlink()
    assert "warning" in machine.install("second", FIRST), "a wiped server is free"


def test_a_new_ca_alone_only_warns(machine):
    assert "warning: replacing the CA" in machine.install("after a loss", FIRST)
    assert machine.install("after a loss", FIRST) == ""


def test_the_port_of_another_cluster_is_refused(machine):
    assert "has the port 2380" in machine.refuse("keys", replace(KEYS, client_port=2380))
    machine.append(' PAXOS_RSM_LISTEN_CLIENT_URLS = "https://[::1]:2579,https://[::1]:2479/"\r\n')
    assert "has the port 2479" in machine.refuse("keys", KEYS)

    # The operator's line has freed 2379, so both clusters can be installed again.
    machine.install("keys", replace(KEYS, client_port=2379))
    machine.install("first", FIRST)
    assert "paxos-rsm-keys on" in machine.refuse("first", replace(FIRST, peer_port=2480))


@pytest.mark.parametrize("version", ["0.9.0", "0.10.0"])
def test_a_named_cluster_refuses_a_release_without_names(machine, version):
    (wheel := machine.folder / f"paxos_rsm-{version}-py3-none-any.whl").touch()
    assert "needs a release" in machine.refuse("keys", KEYS, wheel)


@pytest.mark.parametrize(
    ("part", "host", "key"),
    [
        ("db1", ["db1"], "etc/paxos-rsm-keys/db1.key"),
        ("backup", ["db1"], "etc/paxos-rsm-keys/backup.key"),
        ("backup", [], "keys/certs/root.key"),
    ],
)
def test_the_command_has_the_key_of_root_only_on_the_admin_machine(machine, part, host, key):
    machine.install("keys", KEYS, *host, part=part)
    lines = subprocess.check_output(
        machine.root / "usr/local/bin/paxos-rsm-keys", env={}, text=True
    ).splitlines()
    variables = dict(line.split("=", 1) for line in lines)
    assert variables["PAXOS_RSM_UNIT_KEY"].endswith(key)
    assert variables["PAXOS_RSM_UNIT_ENDPOINTS"] == "https://[::1]:2479"
    assert "PAXOS_RSM_ENDPOINTS" not in variables
