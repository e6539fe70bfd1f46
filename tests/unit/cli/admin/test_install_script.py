"""The real install.sh, on a folder that stands for a machine. Accounts and systemd are left out."""

import os
import re
import shutil
import subprocess
import sys
import venv
from dataclasses import replace
from zipfile import ZipFile

import pytest

from paxos_rsm.cli.admin.setup_folders import ClusterPlan, write_folders
from paxos_rsm.config import load_config
from paxos_rsm.config.open_ports import refuse_open_ports
from paxos_rsm.errors import ConfigError

pytestmark = pytest.mark.slow

FIRST = ClusterPlan({"db1": ["::1"]})
KEYS = replace(FIRST, cluster="keys", client_port=2479, peer_port=2480)
PROGRAMS = {
    "id": "echo 0",
    "getent": "exit 2",
    "systemctl": 'echo "$*" >> "$TMPDIR/calls"',
    "install": f"exec {shutil.which('install')} $(echo \" $*\" | sed 's/ -[go] [^ ]*//g')",
    "ssh": 'exec sh -c "$2"',
}
PIP = """
echo "pip install" >> "$TMPDIR/calls"
echo "#!${0%/*}/python" > "${0%/*}/new-script"
case "$*" in *failing*) exit 1 ;; esac
"""
"""Fails for a wheel with the name ``failing``."""
PYTHON = f'exec {sys.executable} "$@"'


class FolderMachine:
    def __init__(self, folder):
        self.folder, self.root = folder, folder / "root"
        programs = {f"stubs/{name}": text for name, text in PROGRAMS.items()}
        programs |= {f"root/opt/{plan.unit}/bin/paxos-rsm": "env" for plan in (FIRST, KEYS)}
        programs |= {f"root/opt/{plan.unit}/bin/pip": PIP for plan in (FIRST, KEYS)}
        programs |= {f"root/opt/{plan.unit}/bin/python": PYTHON for plan in (FIRST, KEYS)}
        for name, text in programs.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(f"#!/bin/sh\n{text}\n")
            (folder / name).chmod(0o755)
        for name in ("etc/default", "etc/systemd/system", "usr/local/bin", "var/lib/paxos-rsm"):
            (self.root / name).mkdir(parents=True)

    def install(self, directory, plan, *arguments, part="db1", code=0, is_new=False):
        """Writes the folders of ``plan``, and installs one of them. Returns the script's errors."""
        write_folders(self.folder / directory, plan, 30, is_new=is_new)
        folder = self.folder / directory / part
        for file in filter(os.path.exists, (folder / "install.sh", folder / plan.unit)):
            file.write_text(
                re.sub(r"(?<![\w.}])/(etc|opt|var|usr/local)\b", rf"{self.root}/\1", file.read_text())
            )
        environment = {"PATH": f"{self.folder}/stubs:{os.environ['PATH']}", "TMPDIR": str(self.folder)}
        environment |= {
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_NO_INDEX": "1",
            "PIP_FIND_LINKS": str(self.folder),
        }
        (self.folder / "calls").write_text("")
        ended = subprocess.run(
            ["sh", folder / "install.sh", *arguments], env=environment, capture_output=True, text=True
        )
        assert ended.returncode == code, ended.stderr
        return ended.stderr

    def refuse(self, *arguments):
        before = self.files()
        said = self.install(*arguments, code=1)
        assert self.files() == before
        assert self.calls() in ([], ["pip install"])
        return said

    def calls(self):
        """Returns what the last installation has asked of systemctl and pip."""
        return (self.folder / "calls").read_text().splitlines()

    def wheel(self, name):
        path = self.folder / f"{name}-9.0-py3-none-any.whl"
        path.write_text(name)
        return path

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


@pytest.mark.parametrize("host", [[], ["db1"]])
def test_only_the_first_installation_permits_founding(tmp_path, host):
    machine = FolderMachine(tmp_path)
    permission = machine.root / "var/lib/paxos-rsm/new-cluster"
    machine.install("first", FIRST, "--prepare", *host, is_new=True)
    assert not permission.exists()
    machine.install("first", FIRST, *host)
    assert permission.exists()

    shutil.rmtree(permission.parent)
    machine.install("first", FIRST, *host)
    assert not permission.exists()


def test_a_refused_installation_keeps_its_permission(tmp_path):
    machine = FolderMachine(tmp_path)
    machine.install("first", FIRST, "db1", machine.wheel("failing"), code=1, is_new=True)
    machine.install("first", FIRST, "db1")
    assert (machine.root / "var/lib/paxos-rsm/new-cluster").exists()


@pytest.mark.parametrize("obstacle", ["data", "restart", "own setting"])
def test_a_new_plan_permits_no_founding_on_a_machine_in_use(machine, obstacle):
    if obstacle != "data":
        (machine.root / "var/lib/paxos-rsm/identity").unlink()
    if obstacle == "own setting":
        machine.append('PAXOS_RSM_INITIAL_CLUSTER_STATE="existing"\r\n')
    arguments = ["--restart"] if obstacle == "restart" else []
    machine.install("first", FIRST, *arguments, is_new=True)
    assert not list(machine.folder.rglob("new-cluster"))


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


@pytest.mark.parametrize("host", [[], ["db1"]])
def test_a_restart_prepares_the_code_before_it_stops_the_server(machine, host):
    assert machine.install("first", FIRST, "--restart", *host, machine.wheel("paxos_rsm")) == ""
    assert machine.calls() == [
        "pip install",
        "stop paxos-rsm",
        "daemon-reload",
        "start paxos-rsm",
    ]


@pytest.mark.parametrize("host", [[], ["db1"]])
def test_after_a_preparation_the_server_is_down_without_any_run_of_pip(machine, host):
    wheel, before = machine.wheel("paxos_rsm"), machine.files()
    assert machine.install("first", FIRST, "--prepare", *host, wheel) == ""
    assert machine.calls() == ["pip install"]
    assert {file: data for file, data in machine.files().items() if ".prepared" not in str(file)} == before

    assert machine.install("first", FIRST, "--restart", *host, wheel) == ""
    assert machine.calls() == ["stop paxos-rsm", "daemon-reload", "start paxos-rsm"]
    program = machine.root / "opt/paxos-rsm"
    assert (program / "bin/new-script").read_text() == f"#!{program}/bin/python\n"

    # The old program is deleted before the next restart, when no pause waits for that.
    assert [each.suffix for each in program.parent.glob("paxos-rsm.*")] == [".replaced"]
    machine.install("first", FIRST, "--prepare", *host, wheel)
    assert [each.suffix for each in program.parent.glob("paxos-rsm.*")] == [".prepared"]


@pytest.mark.parametrize(("name", "code"), [("other", 0), ("failing", 1)])
def test_a_preparation_of_other_code_or_a_failed_one_is_not_used(machine, name, code):
    machine.install("first", FIRST, "--prepare", machine.wheel(name), code=code)
    assert machine.calls() == ["pip install"]
    machine.install("first", FIRST, "--restart", machine.wheel("paxos_rsm"))
    assert machine.calls()[:2] == ["pip install", "stop paxos-rsm"]
    assert list(machine.root.glob("opt/paxos-rsm.prepared")) == []


def test_only_a_restart_starts_or_reloads_a_service(machine):
    for part in ("db1", "prometheus"):
        machine.install("first", FIRST, part=part)
        assert machine.calls() in ([], ["daemon-reload"])
    machine.install("keys", KEYS, "--restart", part="prometheus")
    assert machine.calls() == ["try-reload-or-restart prometheus"]
    machine.install("keys", KEYS, "--restart", part="backup")
    assert machine.calls() == ["daemon-reload", "start paxos-rsm-keys-backup"], "a new unit cannot be stopped"


def test_a_refused_restart_leaves_the_server_running(machine):
    assert "another CA" in machine.refuse("second", replace(FIRST, client_port=2479), "--restart")
    assert "pip cannot" in machine.refuse("first", FIRST, "--restart", machine.wheel("failing"))

    package = shutil.copy(machine.wheel("failing"), machine.folder / "first")
    assert "pip cannot" in machine.refuse(
        "first", replace(FIRST, package=os.path.basename(package)), "--restart"
    )

    (machine.root / "opt/paxos-rsm/bin/paxos-rsm").unlink()
    assert "name its wheel" in machine.refuse("first", FIRST, "--restart")


def test_only_the_marked_settings_are_replaced(machine):
    settings = machine.root / "etc/default/paxos-rsm"
    old = "# BEGIN paxos-rsm setup\r\nPAXOS_RSM_NAME=old\r\n# END paxos-rsm setup\r\nPAXOS_RSM_LOG_LEVEL=debug\r\n"
    settings.write_bytes(old.encode("utf-8-sig"))
    machine.install("first", FIRST)
    assert re.findall(r"(?:NAME|LEVEL|RETENTION)=(\w+)", settings.read_text()) == ["db1", "debug"]


@pytest.mark.parametrize("flags", [[], ["--restart"]])
def test_settings_without_their_mark_are_refused_before_any_change(machine, flags):
    (machine.root / "etc/default/paxos-rsm").write_text("# BEGIN paxos-rsm setup\n")
    assert "needs both lines" in machine.refuse("first", FIRST, *flags, machine.wheel("paxos_rsm"))


PLAIN = "LISTEN_CLIENT_URLS=http://db1.example:2379"
NO_CA = "LISTEN_PEER_URLS=https://0.0.0.0:2380 PEER_TRUSTED_CA_FILE="


def append_variables(machine, assignments):
    """Adds the operator's own settings. Returns the configuration that the server gets."""
    machine.append("".join(f"PAXOS_RSM_{each}\r\n" for each in assignments.split()))
    return load_config({}, {}, machine.root / "etc/default/paxos-rsm")


@pytest.mark.parametrize(
    "assignments",
    [
        PLAIN,
        f"{PLAIN} INSECURE=true INSECURE=false",
        "LISTEN_CLIENT_URLS='https://[::1]:2379,HTTP://[::]:2579'",
        "LISTEN_HTTP_URLS=http://127.example:2579",
        "LISTEN_SERVICE_URLS=http://0.0.0.0:2579 SERVICE_TRUSTED_CA_FILE=",
        "LISTEN_PEER_URLS=http://0.0.0.0:2380,https://0.0.0.0:2380",
        NO_CA,
        f"{NO_CA} PEER_AUTO_TLS=true",
    ],
)
def test_settings_that_the_server_would_refuse_leave_the_old_one_running(machine, assignments):
    with pytest.raises(ConfigError, match="--insecure"):
        refuse_open_ports(append_variables(machine, assignments))
    for flags in ([], ["--prepare"], ["--restart"]):
        assert "PAXOS_RSM_INSECURE=true" in machine.refuse("first", FIRST, *flags, machine.wheel("paxos_rsm"))


@pytest.mark.parametrize(
    "assignments",
    [
        f'{PLAIN} INSECURE="True"',
        f"{PLAIN} LISTEN_CLIENT_URLS=https://0.0.0.0:2379",
        "LISTEN_HTTP_URLS=http://127.0.0.2:2579,http://localhost:2679,http://[::1]:2779,unix://socket:0",
        "LISTEN_METRICS_URLS=http://0.0.0.0:2381",
        "PEER_TRUSTED_CA_FILE=",
        f"{NO_CA} PEER_AUTO_TLS=1 PEER_CERT_FILE= PEER_KEY_FILE=",
    ],
)
def test_settings_that_the_server_accepts_are_installed(machine, assignments):
    refuse_open_ports(append_variables(machine, assignments))
    assert machine.install("first", FIRST, "--restart") == ""


def test_a_failure_after_the_stop_says_that_the_server_is_not_running(machine):
    (machine.folder / "stubs/install").write_text("#!/bin/sh\nexit 1\n")
    said = machine.install("first", FIRST, "--restart", machine.wheel("paxos_rsm"), code=1)
    assert "is not running" in said
    assert "start paxos-rsm" not in machine.calls(), "half of an installation must not run"


def with_code(machine, text):
    """Gives the server the module ``shop``, in a folder that only its settings name."""
    (folder := machine.folder / "my code").mkdir()
    (folder / "shop.py").write_text(text)
    machine.append(f' PYTHONPATH = "{folder}"\r\n')


@pytest.mark.parametrize(
    ("code", "words"),
    [
        ("import forgotten", "forgotten"),
        ("class Shpo: ...", "AttributeError"),
        ("raise SystemExit(0)", "cannot be imported"),
        ("from paxos_rsm.grpcio import ServiceMachine\nclass Shop(ServiceMachine): ...", "servicer"),
    ],
)
@pytest.mark.parametrize("flag", ["--prepare", "--restart"])
def test_no_server_is_stopped_for_a_class_that_cannot_be_imported(machine, flag, code, words):
    with_code(machine, code)
    assert words in machine.refuse("first", replace(FIRST, state_machine="shop:Shop"), flag)


def test_the_classes_of_objects_and_of_the_backup_job_are_imported_too(machine):
    plan = replace(FIRST, objects=["a/=collections:Counter", "b=shop:Shop"])
    assert "shop:Shop cannot" in machine.refuse("first", plan, "--prepare")

    package = shutil.copy(machine.wheel("shop"), machine.folder / "first")
    plan = replace(FIRST, state_machine="shop:Shop", package=os.path.basename(package))
    assert "shop:Shop cannot" in machine.install("first", plan, "--restart", part="backup", code=1)


def test_a_preparation_is_used_only_for_the_same_class(machine):
    package = os.path.basename(shutil.copy(machine.wheel("shop"), machine.folder / "first"))
    plan = replace(FIRST, state_machine="collections:Counter", package=package)
    machine.install("first", plan, "--prepare", "db1")
    machine.install("first", plan, "--restart", "db1")
    assert machine.calls() == ["stop paxos-rsm", "daemon-reload", "start paxos-rsm"]

    machine.install("first", plan, "--prepare")
    machine.install("first", replace(FIRST, state_machine="shop:Shop"), "--restart", code=1)
    assert machine.calls() == []


def test_the_import_has_the_settings_of_the_unit_and_creates_no_machine(machine):
    code = """
import os, threading
assert (os.environ["GREETING"], os.getcwd(), os.getenv("TMPDIR")) == ("a $b c", "/", None)
print("no line end", end="")
threading.Thread(target=threading.Event().wait).start()
class Shop:
    def __init__(self): raise AssertionError("this could open the files of the running server")
"""
    with_code(machine, code)
    machine.append("GREETING=overridden\nGREETING=a $b c\n#GREETING=comment\n")
    assert machine.install("first", replace(FIRST, state_machine="shop:Shop"), "--restart") == ""


def test_no_server_is_stopped_for_a_program_that_cannot_start(machine):
    (machine.root / "opt/paxos-rsm/bin/paxos-rsm").write_text("#!/bin/sh\nexit 1\n")
    assert "cannot start" in machine.refuse("first", FIRST, "--restart")


def real_wheel(folder, name, version, requirement=""):
    """Writes a wheel with one module, which for paxos_rsm is a command that does nothing."""
    path, info = folder / f"{name}-{version}-py3-none-any.whl", f"{name}-{version}.dist-info"
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
    with ZipFile(path, "w") as wheel:
        wheel.writestr(f"{name}.py", "def main(): ...\n")
        wheel.writestr(f"{info}/METADATA", metadata + (requirement and f"Requires-Dist: {requirement}\n"))
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{info}/RECORD", "")
        if name == "paxos_rsm":
            wheel.writestr(f"{info}/entry_points.txt", "[console_scripts]\npaxos-rsm = paxos_rsm:main\n")
    return path


@pytest.mark.timeout(300)
def test_a_real_pip_breaks_the_requirements_of_neither_the_program_nor_the_package(machine):
    def with_package(version, requirement):
        return replace(FIRST, package=real_wheel(machine.folder / "first", "shop", version, requirement).name)

    venv.create(machine.root / "opt/paxos-rsm", clear=True, symlinks=True, with_pip=True)
    for version in (1, 2, 3):
        real_wheel(machine.folder, "library", version)
        program = real_wheel(machine.folder, "paxos_rsm", version, f"library>={version}")
    fitting = with_package(1, "library<3")
    machine.install("first", fitting, program.with_name("paxos_rsm-2-py3-none-any.whl"))

    # pip must not solve this conflict with the older paxos_rsm, which its index has too.
    assert "pip cannot" in machine.refuse("first", with_package(2, "library<2"), "--restart")
    assert "pip cannot" in machine.refuse("first", fitting, "--restart", program)
