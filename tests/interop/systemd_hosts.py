"""Debian machines that boot a real systemd, with its journal, sshd and Prometheus. They run under systemd-nspawn.

Unlike those of ``computers.py``, they play no program. They have loopback addresses, on a switch in a network
namespace that reaches no other network. All their mounts and processes are in namespaces too, and end with the test's
process. Outside, they need only a temporary cgroup below that of the test.
"""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.integration.deployment.namespaces import SUBNET
from tests.integration.waiting import eventually
from tests.interop.programs import Unavailable, command, debian_image, wheels

PACKAGES = (
    *("systemd-sysv", "dbus", "openssh-server", "openssh-client"),
    *("python3-venv", "prometheus", "curl"),
)
ADDRESSES = {"db1": f"{SUBNET}.1", "db2": f"{SUBNET}.2", "db3": f"{SUBNET}.3", "admin": f"{SUBNET}.9"}
TYPING_S_MAX = 900
"""Seconds after which typed commands count as hung, as an ``until`` loop of the manual can."""
BOOT_S_MAX = 180

WITH_THIS_PROCESS = "setpriv", "--pdeathsig", "KILL"
IN_CGROUP = "sh", "-ec", 'echo $$ > "$0/cgroup.procs"; exec "$@"'
"""Followed by a cgroup's folder and a command."""
OWN_NAMESPACES = "unshare", "--mount", "--net", "--cgroup", "--pid", "--mount-proc", "--kill-child"
BOOT = """
name=$1 layers=$2 wheels=$3
mount -t tmpfs tmpfs /run
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t overlay -o "lowerdir=$layers,upperdir=upper,workdir=work" overlay root
echo "$name" > root/etc/hostname
echo mounted
read connected
exec systemd-nspawn --boot --directory root --machine "$name" --bind-ro "$wheels:/wheels" --register=no --keep-unit \\
    --console=read-only --resolv-conf=off --timezone=off --link-journal=no >&2
"""
"""Runs as the first process of its namespaces, where the machine's cgroup is the root of all cgroups."""


class SystemdHost:
    """One machine. Its disk is the folder ``upper``, which outlasts a power cut."""

    def __init__(self, name, folder, cgroup, layers, switch_pid):
        self._name = name
        self._folder = folder
        self._cgroup = cgroup
        self._layers = layers
        self._switch_pid = switch_pid
        self._process = None
        for part in ("upper", "work", "root"):
            (folder / part).mkdir(parents=True)

    def power_on(self):
        """Starts the boot. Raises Unavailable if this system refuses the namespaces or mounts."""
        self._cgroup.mkdir()
        arguments = self._name, ":".join(map(str, self._layers)), wheels("tls", "auth", "objects")
        with (self._folder / "console").open("w") as console:
            self._process = subprocess.Popen(
                [
                    *WITH_THIS_PROCESS,
                    *IN_CGROUP,
                    self._cgroup,
                    *OWN_NAMESPACES,
                    "sh",
                    "-ec",
                    BOOT,
                    "boot",
                    *arguments,
                ],
                cwd=self._folder,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=console,
                start_new_session=True,
            )
        if not self._process.stdout.readline():
            raise Unavailable(f"a machine cannot get its namespaces: {self._console()}")
        port = f"port{self._process.pid}"
        _ip(
            self._switch_pid,
            f"link add {port} type veth peer name eth0 netns {self._process.pid}",
            f"link set {port} master switch up",
        )
        in_network = "nsenter", f"--target={self._process.pid}", "--net"
        subprocess.run([*in_network, "sysctl", "-qw", "net.ipv4.conf.eth0.route_localnet=1"], check=True)
        _ip(
            self._process.pid,
            *("link set lo up", "address delete 127.0.0.1/8 dev lo", "address add 127.0.0.1/32 dev lo"),
            *(f"address add {ADDRESSES[self._name]}/24 dev eth0", "link set eth0 up"),
        )
        self._process.stdin.write(b"\n")
        self._process.stdin.flush()

    def wait_until_booted(self):
        """Raises Unavailable if systemd cannot run in a container here."""

        def is_booted():
            if self._process.poll() is not None:
                raise Unavailable(f"systemd-nspawn has failed: {self._console()}")
            return self._init_pid() and self.type("systemctl is-active multi-user.target", None) == "active\n"

        eventually(is_booted, f"boot of {self._name}", BOOT_S_MAX)

    def power_off(self):
        """Kills all processes. Unlike a real power cut, it loses no unsynced data."""
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            self._process = None
        if self._cgroup.exists():
            events = self._cgroup / "cgroup.events"
            eventually(lambda: "populated 0" in events.read_text(), f"end of {self._name}")
            for folder, _, _ in os.walk(self._cgroup, topdown=False):
                os.rmdir(folder)

    def path(self, name):
        """Returns the path at which the test sees a file of this machine."""
        return Path(f"/proc/{self._init_pid()}/root{name}")

    def type(self, lines, code=0):
        """Runs lines in one shell of root, which ends at the first that fails. Returns the output."""
        session = self._cgroup / "payload" / "session"
        session.mkdir(exist_ok=True)
        enter = "nsenter", f"--target={self._init_pid()}", "--all"
        variables = "HOME=/root", "LANG=C.UTF-8", "PATH=/usr/local/bin:/usr/sbin:/usr/bin"
        ended = subprocess.run(
            [*IN_CGROUP, session, *enter, "env", "-i", "-C", "/root", *variables, "bash", "-ec", lines],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TYPING_S_MAX,
        )
        assert code in (None, ended.returncode), f"{lines}\nended with {ended.returncode}:\n{ended.stdout}"
        return ended.stdout

    def _init_pid(self):
        """Returns the process ID of the machine's systemd, or None before it runs."""
        try:
            pids = (self._cgroup / "payload/init.scope/cgroup.procs").read_text().split()
        except FileNotFoundError:
            return None
        # A child is in this cgroup too, until it joins that of its unit.
        return next(filter(_is_init, pids), None)

    def _console(self):
        return " ".join((self._folder / "console").read_text(errors="replace").splitlines()[-3:])


class SystemdHosts:
    """Machines on one switch, whose root can log in to all of them. Raises Unavailable if this system forbids them."""

    def __init__(self, folder):
        if sys.platform != "linux" or os.geteuid() != 0:
            raise Unavailable("machines with systemd need Linux and root")
        for program in ("ip", "ssh-keygen", "systemd-nspawn"):
            command(program)
        self._folder = folder
        self._hosts = {}
        self._layers = _write_settings(folder / "settings"), debian_image(*PACKAGES)
        with ExitStack() as stack:
            self._cgroup = _make_cgroup()
            stack.callback(self._cgroup.rmdir)
            self._switch_pid = stack.enter_context(_start_switch()).pid
            self._closing = stack.pop_all()

    def __getitem__(self, name):
        return self._hosts[name]

    def boot(self, *names):
        """Boots machines with a fresh system. Raises Unavailable."""
        for name in names:
            host = SystemdHost(name, self._folder / name, self._cgroup / name, self._layers, self._switch_pid)
            self._hosts[name] = host
            self._closing.callback(shutil.rmtree, self._folder / name / "upper")  # some hundred megabytes
            self._closing.callback(host.power_off)
            host.power_on()
        for name in names:
            self._hosts[name].wait_until_booted()

    def close(self):
        self._closing.close()


def _write_settings(layer):
    """Writes what all machines have besides the image: names, a key for ssh, and a folder in place of PyPI."""
    texts = {
        "etc/hosts": "127.0.0.1 localhost\n" + "".join(f"{ADDRESSES[name]} {name}\n" for name in ADDRESSES),
        "etc/resolv.conf": "",
        "etc/machine-id": "",
        "etc/pip.conf": "[global]\nno-index = true\nfind-links = /wheels\n",
        "root/.ssh/config": "StrictHostKeyChecking accept-new\nLogLevel ERROR\nKexAlgorithms curve25519-sha256\n",
        # Debian starts Prometheus everywhere, but only the admin machine would have the package.
        "etc/systemd/system/prometheus.service.d/admin.conf": "[Unit]\nConditionHost=admin\n",
    }
    for name, text in texts.items():
        (layer / name).parent.mkdir(parents=True, exist_ok=True)
        (layer / name).write_text(text)
    make_key = "ssh-keygen -q -t ed25519 -N '' -f root/.ssh/id_ed25519"
    subprocess.run(make_key, shell=True, cwd=layer, check=True)
    shutil.copy(layer / "root/.ssh/id_ed25519.pub", layer / "root/.ssh/authorized_keys")
    return layer


def _make_cgroup():
    """Makes a cgroup below that of this process. Raises Unavailable."""
    mounts = [line.split() for line in Path("/proc/self/mounts").read_text().splitlines()]
    roots = [path for _, path, kind, *_ in mounts if kind == "cgroup2"]
    own = [line[3:] for line in Path("/proc/self/cgroup").read_text().splitlines() if line.startswith("0::")]
    if not roots or not own:
        raise Unavailable("machines with systemd need cgroup v2")
    cgroup = Path(roots[0] + own[0], f"paxos-rsm-test-{os.getpid()}")
    try:
        cgroup.mkdir()
    except OSError as error:
        raise Unavailable(f"machines with systemd need a cgroup: {error}") from None
    return cgroup


def _start_switch():
    """Returns a process whose network namespace has a bridge. It ends with its input. Raises Unavailable."""
    script = "ip link add switch type bridge; ip link set switch up; echo ready; exec cat"
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    process = subprocess.Popen(["unshare", "--net", "sh", "-ec", script], text=True, **pipes)
    if not process.stdout.readline():
        raise Unavailable(f"machines with systemd need a network namespace: {process.communicate()[1]}")
    return process


def _ip(pid, *commands):
    """Runs commands of ``ip`` in the network namespace of a process."""
    enter = "nsenter", f"--target={pid}", "--net"
    subprocess.run([*enter, "ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)


def _is_init(pid):
    """Whether a process is the first of its PID namespace."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return False
    return any(line.startswith("NSpid:") and line.endswith("\t1") for line in status.splitlines())
