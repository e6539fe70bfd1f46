"""The files of `paxos-rsm setup`. tests/interop/test_three_machines_page.py installs and runs them."""

import re
import shlex
import subprocess

import pytest

from paxos_rsm.cli.admin.setup_folders import INSTALLED, ClusterPlan, write_folders
from paxos_rsm.config import OPTIONS, load_config
from paxos_rsm.net.tls.tls import Tls, names_of, own_certificate
from tests.manual import ROOT

PLAN = ClusterPlan({"db1": ["127.0.0.1", "db1.example"], "db2": ["::1"], "db3": ["db3.example"]})


@pytest.fixture
def directory(tmp_path):
    """The folders that setup writes for PLAN, at a path with a quote and a space."""
    write_folders(tmp_path / "it's here", PLAN, 30)
    return tmp_path / "it's here"


def test_servers_accept_their_settings(directory):
    listening = []
    for name, hosts in PLAN.machines.items():
        folder = directory / name
        words = shlex.split((folder / "paxos-rsm.default").read_text(), comments=True)
        settings = dict(word.replace(INSTALLED, str(folder)).split("=", 1) for word in words)
        assert settings.keys() <= {option.env for option in OPTIONS}
        assert len(load_config(environ=settings).members) == 3
        listening.append(settings["PAXOS_RSM_LISTEN_PEER_URLS"])
        tls = Tls(folder / "ca.crt", folder / f"{name}.crt", folder / f"{name}.key")
        assert len(names_of(own_certificate(tls))) == 1 + len(hosts), "its name, too"
    assert listening == ["https://127.0.0.1:2380", "https://[::1]:2380", "https://0.0.0.0:2380"]


def test_each_folder_has_only_its_own_key_and_only_the_owner_can_read_it(directory):
    for name in (*PLAN.machines, "backup", "prometheus"):
        (key,) = (directory / name).glob("*.key")
        assert (key.stem, key.stat().st_mode & 0o077) == (name, 0)


def test_a_shell_reads_the_settings_of_the_administrator(directory):
    script = '. ./admin.env && test -f "$PAXOS_RSM_KEY" && echo $SERVERS && printenv PAXOS_RSM_ENDPOINTS'
    assert subprocess.check_output(["sh", "-c", script], cwd=directory, text=True) == (
        "db1 db2 db3\nhttps://127.0.0.1:2379,https://[::1]:2379,https://db3.example:2379\n"
    )


def test_the_deployment_files_of_the_package_are_links_into_deploy():
    assert all(
        ROOT / "deploy" in file.resolve().parents for file in (ROOT / "paxos_rsm/cli/deploy").iterdir()
    )


def test_the_script_refuses_unclear_arguments(directory):
    for name in ("a.whl", "b.whl"):
        (directory / name).touch()
    for line, words in (("*.whl", "several wheels"), ("dist/*.whl", "no wheel"), ("--help", "usage")):
        ended = subprocess.run(
            f"sh db1/install.sh {line}", shell=True, cwd=directory, capture_output=True, text=True
        )
        assert (ended.returncode, words in ended.stderr) == (1, True), ended.stderr


@pytest.mark.parametrize("cluster", [None, "keys"])
def test_both_units_name_their_cluster(tmp_path, cluster):
    plan = ClusterPlan({"db1": ["::1"]}, cluster=cluster)
    write_folders(tmp_path, plan, 30)
    for unit in (tmp_path / f"db1/{plan.unit}.service", tmp_path / f"backup/{plan.unit}-backup.service"):
        assert re.search(f"(?m)^Description=.* {plan.unit}$", unit.read_text())
        assert "\nSyslogIdentifier=%N\n" in unit.read_text()
