"""Starts systemd's units where no systemd runs, with their user, environment, directories and filters.

    with closing(Host(tmp_path)) as host:
        host.add_user("paxos-rsm")
        host.install("/opt/paxos-rsm/bin/paxos-rsm", "paxos_rsm.cli")
        host.write("/etc/default/paxos-rsm", settings)
        service = host.service(unit_text)
        service.start()

A :class:`Service` also runs in namespaces that a test has made in another way, if they have real users. It differs from
systemd in two ways: Python and this checkout stay visible wherever they are, and a service that ends is not restarted.
"""

import ctypes.util
import errno
import json
import os
import re
import shlex
import shutil
import signal
import socket
import stat
import subprocess
import sys
import tempfile
from collections import defaultdict
from functools import cache
from pathlib import Path

import pytest

from tests.integration.deployment import confinement
from tests.integration.waiting import TIMEOUT_S, eventually

VISIBLE = sorted({sys.base_prefix, sys.prefix, str(Path(__file__).resolve().parents[3])})
"""Folders that stand for an installation in /opt."""

KILL, ALLOW, FAIL = 0x80000000, 0x7FFF0000, 0x00050000
"""Actions of a filter. FAIL is combined with an error number."""
ADDRESS_FAMILIES = 46
"""Number of address families that Linux knows."""
REFUSED_CALLS = {
    "ProtectClock": ["@clock"],
    "ProtectHostname": ["sethostname", "setdomainname"],
    "ProtectKernelLogs": ["syslog"],
    "ProtectKernelModules": ["@module"],
    "PrivateDevices": ["@raw-io"],
    "RestrictNamespaces": ["unshare", "setns"],
}
"""The calls that fail with EPERM under a setting."""

WITH_ONE_VALUE = {
    **dict.fromkeys((*REFUSED_CALLS, "NoNewPrivileges", "PrivateTmp", "ProtectHome"), "yes"),
    "ProtectSystem": "strict",
    "CapabilityBoundingSet": "",
}
"""Settings that are applied, with the only value that is understood."""
WITH_ANY_VALUE = {
    *(
        "Type",
        "User",
        "Environment",
        "EnvironmentFile",
        "WorkingDirectory",
        "ExecStart",
        "ExecReload",
        "UMask",
    ),
    *("LimitNOFILE", "WatchdogSec", "RestrictAddressFamilies", "SystemCallFilter", "SystemCallErrorNumber"),
    *confinement.DIRECTORIES,
    *(f"{each}Mode" for each in confinement.DIRECTORIES),
}
NOT_APPLIED = {
    *("Restart", "RestartSec", "RestartPreventExitStatus", "TimeoutStartSec", "TimeoutStopSec", "KillMode"),
    *("OOMPolicy", "SyslogIdentifier"),
    *("ProtectControlGroups", "ProtectKernelTunables"),  # ProtectSystem and the user forbid the same
    *("LockPersonality", "RestrictRealtime", "RestrictSUIDSGID", "SystemCallArchitectures"),
}


@cache
def why_no_units():
    """Returns what this machine lacks to start units, or None."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "they need Linux and root"
    if not (ctypes.util.find_library("seccomp") and all(map(shutil.which, ("systemd-analyze", "useradd")))):
        return "apt-get install -y systemd libseccomp2 passwd"
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode != 0:
        return "root may not make mount namespaces here"
    if [int(each) for each in re.findall(r"\d+", os.uname().release)[:2]] < [5, 12]:
        return "they need Linux 5.12"
    for folder in VISIBLE:
        if (
            folder.startswith(("/var/lib/", "/var/log/", "/run/"))
            or not os.stat(folder).st_mode & stat.S_IXOTH
        ):
            return f"their users cannot read {folder}"
    return None


def skip_without_units():
    if reason := why_no_units():
        pytest.skip(f"units are NOT started: {reason}")


def settings_of(unit):
    """Returns the values of each setting of a unit's section [Service]. Refuses what would be silently ignored."""
    settings = defaultdict(list)
    for line in unit.replace("\\\n", " ").partition("[Service]\n")[2].partition("\n[")[0].splitlines():
        if line and line[0] not in "#;":
            name, _, value = line.partition("=")
            is_known = name in WITH_ANY_VALUE | NOT_APPLIED or WITH_ONE_VALUE.get(name) == value
            assert is_known, f"teach {__file__} what {line} does"
            settings[name].append(value)
    return dict(settings)


@cache
def _call_sets():
    listed = subprocess.run(["systemd-analyze", "syscall-filter"], capture_output=True, text=True, check=True)
    parts = [[line.strip() for line in part.splitlines()] for part in listed.stdout.strip().split("\n\n")]
    return {name: [each for each in members if not each.startswith("#")] for name, *members in parts}


def calls_of(words):
    """Returns the system calls that some names of calls or of sets, such as @clock, stand for."""
    return {call for word in words for call in (calls_of(_call_sets()[word]) if word[0] == "@" else [word])}


def filters_of(settings):
    """Yields filters in systemd's order: the action for other calls, the action for the listed ones, and the list."""
    if "RestrictAddressFamilies" in settings:
        families = {getattr(socket, name) for name in " ".join(settings["RestrictAddressFamilies"]).split()}
        others = [("socket", each) for each in range(ADDRESS_FAMILIES) if each not in families]
        yield ALLOW, FAIL | errno.EAFNOSUPPORT, others
    if refused := calls_of(word for name in settings for word in REFUSED_CALLS.get(name, ())):
        yield ALLOW, FAIL | errno.EPERM, sorted(refused)
    if "SystemCallFilter" in settings:
        assert not settings["SystemCallFilter"][0].startswith("~"), (
            "the first filter must list what is allowed"
        )
        allowed = calls_of(["@default"])
        for line in settings["SystemCallFilter"]:
            named = calls_of(line.removeprefix("~").split())
            allowed = allowed - named if line.startswith("~") else allowed | named
        error = settings.get("SystemCallErrorNumber")
        yield FAIL | getattr(errno, error[-1]) if error else KILL, ALLOW, sorted(allowed)


class Service:
    """A unit and its process. Its log is in ``folder``. ``enter`` is put before each command."""

    def __init__(self, unit, folder, enter=()):
        self.settings = settings_of(unit)
        self.process = None
        self._enter, self.log_path = enter, folder / "journal"
        folder.mkdir(parents=True, exist_ok=True)
        self._path = Path(tempfile.mkdtemp(dir="/tmp"), "notify")  # the path of a socket must be short
        self._path.parent.chmod(0o755)
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(str(self._path))
        self._socket.setblocking(False)
        self._path.chmod(0o666)
        self._told = []

    def start(self):
        """Returns when `systemctl start` would."""
        self._told.clear()
        with self.log_path.open("ab") as log:
            command = self._confined(shlex.split(self.settings["ExecStart"][-1]))
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        if self.settings.get("Type") == ["notify"]:
            self.wait_until(lambda: "READY=1" in self.told(), "READY=1")

    def run(self, *command):
        """Runs another command with the settings of the unit. Returns its output."""
        done = subprocess.run(
            self._confined(command), stdin=subprocess.DEVNULL, capture_output=True, text=True
        )
        assert done.returncode == 0, f"{command} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def reload(self):
        self.run(*shlex.split(self.settings["ExecReload"][-1].replace("$MAINPID", str(self.process.pid))))

    def stop(self):
        """Returns the exit status."""
        self.process.terminate()
        return self.process.wait(TIMEOUT_S)

    def wait_until(self, condition, what):
        """Like ``eventually``, but fails at once if the service ends."""

        def look():
            assert self.process.poll() is None, (
                f"ended with {self.process.returncode} before {what}:\n{self.log()}"
            )
            return condition()

        return eventually(look, what)

    def told(self):
        """Returns all that the service has reported since its start, such as READY=1."""
        try:
            while True:
                self._told += self._socket.recv(4096).decode().split("\n")
        except BlockingIOError:
            return self._told

    def log(self):
        return self.log_path.read_text()

    def close(self):
        if self.process is not None and self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
        self._socket.close()
        shutil.rmtree(self._path.parent, ignore_errors=True)

    def _confined(self, command):
        environment = {}
        if self.settings.get("Type") == ["notify"]:
            environment["NOTIFY_SOCKET"] = str(self._path)
        if "WatchdogSec" in self.settings:
            minutes = int(self.settings["WatchdogSec"][-1].removesuffix("min"))
            environment["WATCHDOG_USEC"] = str(minutes * 60_000_000)
        order = {
            "settings": self.settings,
            "command": command,
            "environment": environment,
            "filters": list(filters_of(self.settings)),
            "visible": [*VISIBLE, str(self._path.parent)],
        }
        return [
            *self._enter,
            "unshare",
            "--mount",
            sys.executable,
            "-IS",
            confinement.__file__,
            json.dumps(order),
        ]


class Host:
    """A machine whose users, settings, programs and data are its own. It shares this machine's network.

    Its files are in memory, and disappear with it. Skips the test if this machine cannot start units.
    """

    SET_UP = """
        mount -t tmpfs -o mode=755 tmpfs /run
        for folder in etc opt; do
            mkdir -p /run/layers/$folder/upper /run/layers/$folder/work
            mount -t overlay -o lowerdir=/$folder,upperdir=/run/layers/$folder/upper,workdir=/run/layers/$folder/work \
                overlay /$folder
        done
        for folder in lib log; do mount -t tmpfs -o mode=755 tmpfs /var/$folder; done
        echo ready
        exec cat
    """

    def __init__(self, folder):
        skip_without_units()
        self._folder, self._services = folder, []
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        self._holder = subprocess.Popen(["unshare", "--mount", "sh", "-ec", self.SET_UP], text=True, **pipes)
        if not self._holder.stdout.readline():
            pytest.skip(f"units are NOT started: {self._holder.communicate()[1]}")
        self.enter = ["nsenter", f"--target={self._holder.pid}", "--mount"]

    def path(self, name):
        """Returns the path at which the test sees a file of this machine."""
        return Path(f"/proc/{self._holder.pid}/root{name}")

    def run(self, *command):
        """Runs a command as root."""
        subprocess.run([*self.enter, *command], check=True)

    def add_user(self, name, *options):
        if not any(line.startswith(f"{name}:") for line in self.path("/etc/passwd").read_text().splitlines()):
            self.run("useradd", "--system", "--no-log-init", *options, name)

    def write(self, name, text, mode=0o644):
        self.path(name).parent.mkdir(parents=True, exist_ok=True)
        self.path(name).write_text(text)
        self.path(name).chmod(mode)

    def install(self, program, module):
        """Makes a program that runs a module of the test's environment."""
        self.write(program, f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m {module} "$@"\n', 0o755)

    def service(self, unit):
        self._services.append(Service(unit, self._folder / f"unit{len(self._services)}", self.enter))
        return self._services[-1]

    def close(self):
        for service in self._services:
            service.close()
        self._holder.communicate()
