"""Three servers report to a test that takes the place of systemd. test_units.py starts the units."""

import re
import shutil
import signal
import socket
import struct
import subprocess
from collections import defaultdict
from pathlib import Path

import pytest

from paxos_rsm.config import OPTIONS, load_config
from paxos_rsm.net.tls.certificates import issue
from paxos_rsm.server.systemd import PINGS
from paxos_rsm.slot_log.transport.busy_beacon import BUSY_MAX_S
from tests.integration.conftest import ROOT
from tests.integration.manual.theatre import theatre_file
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import blocks
from tests.unit.cli.helpers import refused

pytestmark = pytest.mark.manual

UNITS = ROOT / "deploy" / "systemd"
WATCHDOG_S = 2


class Systemd:
    """The socket of systemd. The kernel says which process has sent a message."""

    def __init__(self, path):
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        self._socket.settimeout(TIMEOUT_S)
        self._socket.bind(str(path))
        self._told = defaultdict(list)

    def wait_for(self, pid, fact):
        """Waits until the process sends this message, after those of earlier calls."""
        while fact not in self._told[pid]:
            data, [(_, _, credentials)], _, _ = self._socket.recvmsg(4096, socket.CMSG_SPACE(12))
            sender, _, _ = struct.unpack("3i", credentials)
            self._told[sender] += data.decode().split("\n")
        self._told[pid].clear()

    def close(self):
        self._socket.close()


def test_servers_notify_systemd_of_start_liveness_and_stop(new_cluster, tmp_path):
    systemd = Systemd(tmp_path / "notify")
    watchdog = {"NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": str(WATCHDOG_S * 1_000_000)}
    cluster = new_cluster(3, environment=watchdog, tls=True)
    first, frozen, last = cluster
    # `systemctl start` returns at the first server, before there is a majority.
    first.start()
    systemd.wait_for(first.pid, "READY=1")
    cluster.start()
    for server in cluster:
        systemd.wait_for(server.pid, "STATUS=Serving clients")
        systemd.wait_for(server.pid, "WATCHDOG=1")
    # `systemctl reload` checks new certificates. Servers use them for the connections of the next one that starts.
    valid = "server.crt is valid until"
    checked = first.log().count(valid)
    issue(cluster.certificates, "server", ("127.0.0.1", "localhost"), 50)
    first.send_signal(signal.SIGHUP)
    eventually(lambda: first.log().count(valid) > checked, "check of the certificates")
    # A frozen process is ended by SIGABRT, and its log says where it was. The others live.
    frozen.stop()
    for _ in range(2):
        systemd.wait_for(first.pid, "WATCHDOG=1")
    frozen.send_signal(signal.SIGABRT)
    frozen.send_signal(signal.SIGCONT)
    eventually(lambda: not frozen.running, "end of the frozen server")
    assert frozen.returncode == -signal.SIGABRT
    assert "Fatal Python error: Aborted" in frozen.log()
    frozen.start()
    systemd.wait_for(frozen.pid, "STATUS=Serving clients")
    eventually(lambda: "new certificates are in use" in first.log(), "new certificate")
    pid = last.pid
    assert last.terminate(timeout_s=TIMEOUT_S) == 0
    systemd.wait_for(pid, "STOPPING=1")
    systemd.close()


def test_the_watchdog_timeout_is_longer_than_a_server_may_be_busy():
    """A server pings PINGS times in each period, so its last ping may be 1/PINGS of a period old when it gets busy."""
    (minutes,) = re.findall(
        r"^WatchdogSec=(\d+)min$", (UNITS / "paxos-rsm.service").read_text(), re.MULTILINE
    )
    assert int(minutes) * 60 * (1 - 1 / PINGS) > BUSY_MAX_S


def test_the_settings_in_the_default_file_are_valid():
    lines = (UNITS / "paxos-rsm.default").read_text().splitlines()
    settings = dict(line[1:].split("=", 1) for line in lines if line.startswith("#PAXOS_RSM_"))
    assert settings.keys() <= {option.env for option in OPTIONS}
    assert len(load_config(environ=settings).members) == 3


def test_the_service_founds_no_cluster_before_its_settings_are_edited(tmp_path):
    (command,) = re.findall(r"^ExecStart=\S+ (.*)$", (UNITS / "paxos-rsm.service").read_text(), re.MULTILINE)
    assert not re.search(r"^\w", (UNITS / "paxos-rsm.default").read_text(), re.MULTILINE), "only comments"
    message = refused(
        *command.split(), env={"PAXOS_RSM_DATA_DIR": str(tmp_path)}, code=128
    )  # prevents a restart
    assert "Name all members in PAXOS_RSM_INITIAL_CLUSTER" in message
    assert not list(tmp_path.iterdir())


def test_the_units_are_valid(tmp_path):
    analyze = shutil.which("systemd-analyze")
    if analyze is None:
        pytest.skip("systemd-analyze is missing, so the units are NOT tested: apt-get install -y systemd")
    units = {unit.name: unit.read_text() for unit in UNITS.glob("*.service")}
    units["theatre.service"] = theatre_file("theatre.service")
    page = blocks("docs/operate/kubernetes-and-patroni.md")
    units |= {Path(each.file).name: each.text for each in page if each.file.endswith(".service")}
    for name, text in units.items():
        # It must find the program.
        (tmp_path / name).write_text(re.sub(r"=/opt/\S+", "=/bin/true", text))
        ended = subprocess.run(
            [analyze, "verify", "--man=no", "--recursive-errors=no", tmp_path / name],
            capture_output=True,
            text=True,
            check=False,
        )
        assert (ended.returncode, ended.stderr) == (0, "")
