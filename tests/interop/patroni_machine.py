"""The three machines of the guide to Patroni, as processes on three loopback addresses of this machine.

They have the files of the page. Only addresses, ports and directories differ, and Patroni looks more often.
"""

import getpass
import os
import pwd
import re
import shlex
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from json import load
from pathlib import Path
from typing import Any

from paxos_rsm.testing import PortHolder
from tests.integration.command_line import environment
from tests.integration.terminal import Terminal, typed
from tests.integration.waiting import eventually
from tests.interop.programs import patroni, postgresql
from tests.manual import Block, blocks

PAGE = "docs/operate/kubernetes-and-patroni.md"
SECTION = "## Patroni"
SET_UP = "paxos-rsm setup db1=127.0.0.1 db2=127.0.0.2 db3=127.0.0.3"
AS_ADMIN = ". paxos/admin.env"
ENABLE_ACCESS_CONTROL = "paxos-rsm user add root --no-password; paxos-rsm auth enable"
NETWORK = "10.0.0."
SETTINGS = "/etc/patroni/patroni.yml"
DATABASES = "/var/lib/postgresql"
RAFT_PORT = 2222
PORTS = RAFT_PORT, 2379, 2380, 5432, 8008
SOONER = "    ttl: 20\n    loop_wait: 2\n    retry_timeout: 5\n"
"""Settings of Patroni for less waiting."""
PASSWORD = "first-password"
"""The one of ``postgres`` on the page."""


def user() -> str | None:
    """The user who may run PostgreSQL, which refuses root. None: the present one."""
    if os.geteuid():
        return None
    names = {each.pw_name for each in pwd.getpwall()}
    return "postgres" if "postgres" in names else "nobody"


class Machine:
    def __init__(self, number: int, folder: Path, ports: dict[int, int], logs: Path) -> None:
        self.number = number
        self.name = f"db{number}"
        self.host = f"127.0.0.{number}"
        self.port = ports[5432]
        self.port_options = f"--client-port {ports[2379]} --peer-port {ports[2380]}"
        self.root = folder / self.name
        self._ports = ports
        self._logs = logs
        self._server: subprocess.Popen[bytes] | None = None
        self._patroni: subprocess.Popen[bytes] | None = None

    def here(self, text: str) -> str:
        """Returns a text of the page as this machine has it."""
        lines = [self._own(line) for line in text.splitlines()]
        text = "\n".join(lines).replace(NETWORK, "127.0.0.")
        for port, held in self._ports.items():
            text = text.replace(f":{port}", f":{held}")
        text = text.replace("/usr/lib/postgresql/17/bin", str(postgresql()))
        text = text.replace("/opt/patroni/bin", str(Path(patroni(user())).parent))
        return re.sub(r"(?<![\w.])/(etc|var)/", rf"{self.root}/\1/", text)

    def use_raft(self) -> None:
        """Replaces our servers in the settings of Patroni by its own replicated log."""
        others = ", ".join(f"127.0.0.{n}:{self._ports[RAFT_PORT]}" for n in (1, 2, 3) if n != self.number)
        own = f"{self.host}:{self._ports[RAFT_PORT]}"
        settings = self.file(SETTINGS)
        section = (
            f"raft:\n  data_dir: {self.file(DATABASES)}\n  partner_addrs: [{others}]\n"
            f"  self_addr: {own}\n  bind_addr: {own}\n"
        )
        settings.write_text(re.sub(r"^etcd3:\n(  .*\n)+", section, settings.read_text(), flags=re.MULTILINE))

    def _own(self, line: str) -> str:
        """Puts in the name and the address of this machine, unless the line names all machines."""
        if "db3" in line or f"{NETWORK}3" in line:
            return line
        return line.replace("db1", self.name).replace(f"{NETWORK}1", f"{NETWORK}{self.number}")

    def save(self, block: Block) -> None:
        """Saves a file of the page."""
        text = block.text.replace("  dcs:\n", f"  dcs:\n{SOONER}")
        # The three servers would use the same socket.
        text = text.replace("parameters:\n", "parameters:\n    unix_socket_directories: ''\n")
        path = self.file(block.file)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(self.here(text))

    def file(self, name: str) -> Path:
        return self.root / name.removeprefix("/")

    def start(self) -> None:
        """Starts the services that do not run."""
        if self._server is None:
            self.start_server()
        if self._patroni is None:
            self.start_patroni()

    def start_server(self) -> None:
        lines = self.file("/etc/default/paxos-rsm").read_text().splitlines()
        settings = dict(line.split("=", 1) for line in lines if line.startswith("PAXOS_RSM_"))
        command = [sys.executable, "-m", "paxos_rsm.cli", "server"]
        with (self._logs / f"{self.name}-server.log").open("ab") as log:
            self._server = subprocess.Popen(
                command, env=environment() | settings, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def start_patroni(self) -> None:
        """Does what the unit says."""
        unit = self.file("/etc/systemd/system/patroni.service").read_text()
        (command,) = re.findall("^ExecStart=(.*)$", unit, re.MULTILINE)
        with self._log.open("ab") as log:
            self._patroni = subprocess.Popen(
                shlex.split(command),
                user=user(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={"PATH": os.defpath},
                start_new_session=True,
            )

    def stop_patroni(self) -> None:
        """Stops Patroni as the unit does."""
        assert self._patroni is not None
        self._patroni.send_signal(signal.SIGTERM)
        self._patroni.wait()
        self._patroni = None

    def runs_for(self, seconds: float) -> bool:
        """Whether Patroni does not end by itself within this time."""
        assert self._patroni is not None
        try:
            self._patroni.wait(seconds)
        except subprocess.TimeoutExpired:
            return True
        return False

    def kill(self) -> None:
        """Kills all processes, as a power failure does."""
        if self._server is not None:
            self._server.kill()
            self._server.wait()
            self._server = None
        for pid in self._database():
            _kill(pid)
        if self._patroni is not None:
            for pid in _descendants(self._patroni.pid):
                _kill(pid)
            self._patroni.kill()
            self._patroni.wait()
            self._patroni = None

    @property
    def postmaster(self) -> int:
        """The process id of PostgreSQL, 0 if it does not run."""
        data = self.file(DATABASES) / "patroni"
        try:
            pid = int((data / "postmaster.pid").read_text().split("\n")[0])
            return pid if str(data) in Path(f"/proc/{pid}/cmdline").read_text() else 0
        except (FileNotFoundError, ValueError):
            return 0

    def _database(self) -> set[int]:
        """The processes of PostgreSQL, which outlive Patroni."""
        postmaster = self.postmaster
        return {postmaster, *_descendants(postmaster)} if postmaster else set()

    def cluster(self) -> dict[str, Any]:
        """What Patroni on this machine says about all members, by name. Empty if it does not answer."""
        tls = ssl.create_default_context(cafile=str(self.file("/etc/patroni/ca.crt")))
        url = f"https://{self.host}:{self._ports[8008]}/cluster"
        try:
            with urllib.request.urlopen(url, timeout=5, context=tls) as answer:
                return {each["name"]: each for each in load(answer)["members"]}
        except (OSError, urllib.error.URLError):
            return {}

    @property
    def psql(self) -> list[str]:
        """The command that sends statements to the database of this machine."""
        where = f"host={self.host} port={self.port} dbname=postgres user=postgres password={PASSWORD}"
        return [str(postgresql() / "psql"), "--no-psqlrc", "--quiet", "--tuples-only", "--no-align", where]

    @property
    def _log(self) -> Path:
        return self._logs / f"{self.name}.log"

    @property
    def log(self) -> str:
        return self._log.read_text() if self._log.exists() else ""


@contextmanager
def three_machines(logs: Path) -> Iterator[list[Machine]]:
    """Follows the page up to the start of Patroni. The logs of all processes are written to ``logs``."""
    with PortHolder() as holder:
        ports = dict(zip(PORTS, holder.take(len(PORTS)), strict=True))
        folder = Path(tempfile.mkdtemp(prefix="patroni-"))
        machines = [Machine(number, folder, ports, logs) for number in (1, 2, 3)]
        try:
            with closing(Terminal(folder)) as terminal:
                _set_up(machines, terminal)
            yield machines
        finally:
            for machine in machines:
                machine.kill()
            shutil.rmtree(folder)


def _set_up(machines: Sequence[Machine], terminal: Terminal) -> None:
    add_user, install, *_ = commands()
    postgres = user() or getpass.getuser()
    shutil.chown(terminal.folder, postgres)
    first = machines[0]
    terminal.type(f"{SET_UP} {first.port_options}")
    for machine in machines:
        # In place of install.sh, which needs root.
        written = terminal.folder / "paxos" / machine.name
        shutil.copytree(written, machine.file("/etc/paxos-rsm"))
        settings = (written / "paxos-rsm.default").read_text()
        machine.file("/etc/default").mkdir()
        machine.file("/etc/default/paxos-rsm").write_text(settings.replace("=/", f"={machine.root}/"))
        data = machine.file("/var/lib/paxos-rsm")
        data.mkdir(0o700, parents=True)
        shutil.move(written / "new-cluster", data)
        databases = machine.file(DATABASES)
        databases.mkdir(parents=True)
        shutil.chown(databases, postgres)
        machine.start_server()
    eventually(
        lambda: not terminal.run(AS_ADMIN, "paxos-rsm endpoint health --cluster")[0], "healthy servers"
    )
    terminal.type(AS_ADMIN, ENABLE_ACCESS_CONTROL, *typed(add_user), "cp paxos/certs/patroni.* .")
    for machine in machines:
        terminal.type(*typed(machine.here(install).replace("-o postgres", f"-o {postgres}")))
        for block in blocks(PAGE, SECTION):
            if block.file:
                machine.save(block)
    setting = f"{AS_ADMIN}; export PAXOS_RSM_CERT=patroni.crt PAXOS_RSM_KEY=patroni.key"
    terminal.type(setting, "paxos-rsm put /service/trial 1", "paxos-rsm del /service/trial")
    assert "permission denied" in terminal.run(setting, "paxos-rsm put other 1")[1]


def primary(machines: Sequence[Machine]) -> Machine | None:
    """Returns the primary if all machines agree on it, and the others follow it."""
    names = {machine.name for machine in machines}
    leaders = set()
    for machine in machines:
        members = machine.cluster()
        roles = {name: each["role"] for name, each in members.items()}
        if members.keys() != names or "sync_standby" not in roles.values():
            return None
        if any(
            each["state"] != ("running" if each["role"] == "leader" else "streaming")
            for each in members.values()
        ):
            return None
        leaders |= {name for name, role in roles.items() if role == "leader"}
    return next((each for each in machines if leaders == {each.name}), None)


def commands() -> list[str]:
    """Returns the commands of the page, without the files."""
    return [block.text for block in blocks(PAGE, SECTION) if not block.file]


def _descendants(pid: int) -> set[int]:
    """All processes that this one has started, and theirs."""
    try:
        tasks = list(Path(f"/proc/{pid}/task").iterdir())
        children = {int(child) for task in tasks for child in (task / "children").read_text().split()}
    except (FileNotFoundError, ProcessLookupError):
        return set()
    return children.union(*map(_descendants, children))


def _kill(pid: int) -> None:
    try:
        os.kill(pid, 9)
    except ProcessLookupError:
        return
