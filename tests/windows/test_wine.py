"""The library and the commands in a Python for Windows, under Wine, against servers on Linux.

WINDOWS_PYTHON names python.exe of Python 3.11. Python 3.12 and the
package cryptography need functions that Wine 8 lacks.
"""

import json
import os
import shutil
import subprocess
import sys
import tomllib
from contextlib import contextmanager
from pathlib import Path

import pytest

from examples.inventory import Inventory
from paxos_rsm.testing import LocalCluster
from tests.integration.waiting import eventually
from tests.support.certificates import Authority

ROOT = Path(__file__).resolve().parents[2]
BUILD = ROOT / "build" / "windows"
"""Keeps Wine's files and the packages for Windows between runs."""
PYTHON = os.environ.get("WINDOWS_PYTHON", "")
PROGRAM = ("-m", "tests.windows.program")
TIMEOUT_S = 120

pytestmark = [
    pytest.mark.skipif(not (PYTHON and shutil.which("wine")), reason="needs wine and WINDOWS_PYTHON"),
    pytest.mark.timeout(900),
]


def windows_path(path):
    """Returns the path by which Wine reaches a Linux file."""
    return "Z:" + str(Path(path).resolve()).replace("/", "\\")


def install_packages():
    """pip evaluates markers for this system, so colorama, which click needs on Windows, is named."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]["objects"]
    wanted = [*project["dependencies"], *extras, "colorama"]
    stamp = BUILD / "site" / "wanted.json"
    if not stamp.exists() or json.loads(stamp.read_text()) != wanted:
        shutil.rmtree(stamp.parent, ignore_errors=True)
        options = ["--platform=win_amd64", "--python-version=3.11", "--only-binary=:all:", "--no-compile"]
        pip = [sys.executable, "-m", "pip", "install", "-q", f"--target={stamp.parent}"]
        subprocess.run([*pip, *options, *wanted], check=True)
        stamp.write_text(json.dumps(wanted))


@pytest.fixture(scope="module")
def wine():
    """The variables of a Wine that only these tests use."""
    install_packages()
    variables = {
        name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "PAXOS_RSM"))
    }
    variables |= {
        "LANG": "C.UTF-8",
        "LC_ALL": "C.UTF-8",
        "WINEPREFIX": str(BUILD / "wine"),
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe=",  # no downloads, and no entries in the user's menu
        "WINEPATH": windows_path(Path(PYTHON).parent / "Library" / "bin"),  # conda keeps OpenSSL there
        "PYTHONPATH": f"{windows_path(ROOT)};{windows_path(BUILD / 'site')}",
    }
    (BUILD / "wine").mkdir(exist_ok=True)
    # Wine's services start now, because they would keep the pipes of a test open.
    quiet = {
        "env": variables,
        "stdin": subprocess.DEVNULL,
        "stdout": subprocess.DEVNULL,
        "stderr": subprocess.DEVNULL,
    }
    subprocess.run(["wineserver", "--persistent"], check=True, **quiet)
    try:
        subprocess.run(["wine", "winecfg", "-v", "win10"], check=True, **quiet)
        yield variables
    finally:
        subprocess.run(["wineserver", "--kill"], check=False, **quiet)  # only that of WINEPREFIX


class Windows:
    """Runs Python with the endpoints of a cluster."""

    def __init__(self, variables, cluster, folder):
        self.cluster, self.folder = cluster, folder
        endpoints = {"PAXOS_RSM_ENDPOINTS": ",".join(cluster.endpoints)}
        self._options = {"env": variables | endpoints, "cwd": folder}

    @contextmanager
    def started(self, *words):
        """Yields a running Windows Python with these arguments, and kills it at the end."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(["wine", PYTHON, *words], **pipes, **self._options) as process:
            try:
                yield process
            finally:
                process.kill()

    def python(self, *words, stdin=b"", status=0):
        """Runs Python to its end, and returns its output. Checks the exit status and that there is no traceback."""
        with self.started(*words) as process:
            output = process.communicate(stdin, TIMEOUT_S)[0].decode(errors="replace")
        assert process.returncode == status, f"{words}: {output}"
        assert "Traceback" not in output, f"{words}: {output}"
        return output.replace("\r\n", "\n")

    def command(self, *words, **options):
        """Runs a paxos_rsm command in the same way."""
        return self.python("-m", "paxos_rsm", *words, **options)


@pytest.fixture
def windows(wine, tmp_path):
    """Runs Windows programs against a new cluster of three servers."""
    with LocalCluster(3, objects={"shop": Inventory}) as cluster:
        yield Windows(wine, cluster, tmp_path)


@pytest.mark.parametrize(
    "function", ["keys", "both_event_loops", "objects", "locks", "recipes", "ctrl_c", "servers", "every_help"]
)
def test_each_function_of_the_windows_program_succeeds(windows, function):
    """The assertions are in the function of that name in program.py."""
    windows.python(*PROGRAM, function)


def test_a_program_survives_the_death_of_the_leader(windows):
    with windows.started(*PROGRAM, "failover") as program:
        assert program.stdout.readline() == b"ready\r\n"
        windows.cluster[windows.cluster.leader()].kill()
        windows.cluster.client(timeout_s=30).put("killed")  # tells the program to continue
        assert program.wait(TIMEOUT_S) == 0, program.stdout.read()


def test_the_library_and_the_command_line_connect_with_tls(wine, tmp_path):
    with LocalCluster(1, tls=True) as cluster:
        windows, authority = Windows(wine, cluster, tmp_path), windows_path(cluster.certificates / "ca.crt")
        windows.python(*PROGRAM, "tls", authority, windows_path(Authority(cluster.certificates).revoke()))
        assert windows.command("--cacert", authority, "put", "k", "v") == "OK\n"


def test_commands_for_keys_and_leases_work(windows):
    kv, command = windows.cluster.client(timeout_s=30), windows.command

    # Windows must not expand or convert arguments and binary input.
    command("put", "größe", "* %PATH% ~ 日本")
    assert command("get", "größe") == command("get", "--prefix", "grö") == "größe\n* %PATH% ~ 日本\n"
    command("put", "binary", stdin=b"a\r\n\x1a\0b")
    assert kv.get("binary").value == b"a\r\n\x1a\0b"

    command("cas", "--absent", "new", "1")
    assert "SUCCESS" in command("txn", stdin=b'value("new") = "1"\r\n\r\nput new 2\r\n\r\n\r\n')
    assert command("shell", stdin=b"get new\r\n") == "new\n2\n"
    command("del", "new")
    command("undelete", "new", "--yes")
    assert kv.get("new").value == b"2"
    with windows.started(
        "-m", "paxos_rsm", "watch", "new", "--rev", "1", "--", "cmd", "/c", "echo", "ran"
    ) as watch:
        assert b"ran\r\n" in iter(watch.stdout.readline, b"")

    lease = command("lease", "grant", "60").split()[1]
    for words in (("keep-alive", "--once", lease), ("timetolive", lease), ("list",), ("revoke", lease)):
        assert lease in command("lease", *words)
    command("compaction", "2")


def test_commands_for_operators_succeed(windows, subtests):
    for line in (
        "version",
        "completion bash",
        "status",
        "top",
        "member list -w table",
        "endpoint health",
        "endpoint status",
        "endpoint hashkv",
        "alarm list",
        "defrag",
        "log-level usual",
        "snapshot take",
        "snapshot save backup.db",
        "snapshot status backup.db",
        "user add ann:secret",
        "role add reader",
        "auth status",
        "bench write --duration 1s",
        "bench read --duration 1s --clients 2 --in-flight 2",
        "move-leader",
    ):
        with subtests.test(line):
            windows.command(*line.split())
    with windows.started("-m", "paxos_rsm", "doctor", "--bundle", "case.tar.gz") as doctor:
        assert b"The support bundle is in" in doctor.communicate(timeout=TIMEOUT_S)[0]


def test_mirror_copies_a_key_and_keeps_running(windows):
    windows.cluster.client(timeout_s=30).put("copied", "yes")
    with (
        LocalCluster(1) as target,
        windows.started("-m", "paxos_rsm", "mirror", target.endpoints[0]) as mirror,
    ):
        kv = target.client(timeout_s=30)
        eventually(lambda: mirror.poll() is not None or kv.get("copied"), "the copy", TIMEOUT_S)
        assert mirror.poll() is None, mirror.stdout.read()


def test_commands_for_servers_say_what_they_need(windows):
    (windows.folder / "backup.db").touch()
    for line in ("server", "cluster", "demo", "chaos", "setup", "backup", "verify ."):
        assert "need Linux or macOS" in windows.command(*line.split(), status=1)
    for line in ("snapshot restore backup.db", "doctor --data-dir .", "doctor --machine ."):
        assert "need Linux or macOS" in windows.command(*line.split(), status=1)


def test_lock_passes_on_output_and_exit_status_and_elect_prints_its_key(windows):
    assert windows.command("lock", "job", "cmd", "/c", "echo held& exit 7", status=7) == "held\n"
    with windows.started("-m", "paxos_rsm", "elect", "master", "me") as candidate:
        assert candidate.stdout.readline().startswith(b"master/")


@pytest.mark.parametrize("end", ["killed", "lost"])
def test_lock_ends_all_processes_of_its_command(windows, end):
    """The command's child keeps the key ``child`` alive with a lease, so the key disappears when it dies."""
    kv = windows.cluster.client(timeout_s=30)
    with windows.started(
        "-m", "paxos_rsm", "lock", "job", windows_path(PYTHON), *PROGRAM, "start_child"
    ) as lock:
        assert lock.stdout.readline() == b"ready\r\n"
        if end == "killed":
            lock.kill()
        else:
            kv.delete(prefix="job/")
            assert lock.wait(TIMEOUT_S) == 1
        eventually(lambda: not kv.get("child"), "the end of the command's child")
