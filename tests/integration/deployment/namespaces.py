"""Machines played by network namespaces. Each has its own address, and a name that all of them can look up.

No other network can be reached from them, not even this machine's. By default, all addresses are loopback addresses,
so a process that is in no namespace by mistake reaches only this machine. A namespace lasts as long as a process in it,
so nothing is left when the tests end in any way.
"""

import shutil
import subprocess

from paxos_rsm.testing.local.errors import FaultUnavailable

NAMESPACES = "--net", "--mount"
SUBNET = "127.1.0"
NEED = "need Linux, and root or a system that allows them to all users"


class Machine:
    """``enter`` is put before a command to run it on this machine."""

    def __init__(self, *command):
        self._holder = subprocess.Popen([*command, "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        # The process answers when it is in its namespaces.
        self._holder.stdin.write(b"\n")
        self._holder.stdin.flush()
        if not self._holder.stdout.readline():
            raise FaultUnavailable(f"network namespaces {NEED}")
        where = f"--target={self.pid}", "--user", *NAMESPACES, "--preserve-credentials"
        self.enter = ["nsenter", *where]

    @property
    def pid(self):
        return self._holder.pid

    def run(self, command):
        subprocess.run([*self.enter, *command.split()], check=True)

    def connect(self, device, address):
        """Gives a network device a loopback address, which usually belongs to the machine itself."""
        self.run("ip link set lo up")
        self.run("ip address delete 127.0.0.1/8 dev lo")
        self.run("ip address add 127.0.0.1/32 dev lo")
        self.run(f"sysctl -qw net.ipv4.conf.{device}.route_localnet=1")
        self.run(f"ip address add {address}/24 dev {device}")
        self.run(f"ip link set {device} up")

    def close(self):
        """Ends the machine's connection to the others. Its processes must have ended."""
        self._holder.communicate()


class Network:
    """A switch, and the machines that are connected to it. Raises FaultUnavailable if this system does not allow it."""

    def __init__(self, directory, subnet=SUBNET):
        if shutil.which("unshare") is None:
            raise FaultUnavailable(f"network namespaces {NEED}")
        self._subnet = subnet
        self._hosts = directory / "hosts"
        self._addresses = {}
        """The address of each machine. The key has all names of the machine, separated by spaces."""
        self._machines = {}
        self._made = 1
        self.switch = Machine("unshare", "--map-root-user", *NAMESPACES)
        self.switch.run("ip link add switch type bridge")
        self.switch.connect("switch", f"{subnet}.1")
        # Names are looked up in our file only.
        (directory / "nsswitch.conf").write_text("hosts: files\n")
        self._hosts.touch()
        for file in ("hosts", "nsswitch.conf"):
            self.switch.run(f"mount --bind {directory / file} /etc/{file}")

    def replace(self, name):
        """Connects a new machine with this name, which gets a new address. Disconnects the old one.

        Further names, after a space, may belong to several machines.
        """
        self.remove(name)
        machine = self._machines[name] = Machine(*self.switch.enter, "unshare", *NAMESPACES)
        self._made += 1
        self._addresses[name] = f"{self._subnet}.{self._made}"
        port = f"port{self._made}"
        self.switch.run(f"ip link add {port} type veth peer name eth0 netns {machine.pid}")
        self.switch.run(f"ip link set {port} master switch up")
        machine.connect("eth0", self._addresses[name])
        self._write_hosts()
        return machine

    def address_of(self, name):
        return self._addresses[name]

    def remove(self, name):
        if name in self._machines:
            self._machines.pop(name).close()
            del self._addresses[name]
            self._write_hosts()

    def _write_hosts(self):
        lines = ["127.0.0.1 localhost", *(f"{address} {name}" for name, address in self._addresses.items())]
        self._hosts.write_text("\n".join(lines) + "\n")

    def close(self):
        for name in list(self._machines):
            self.remove(name)
        self.switch.close()
