"""A cluster of real server processes on this machine, for tests and the commands ``cluster`` and ``demo``.

::

    with LocalCluster(size=3) as cluster:              # free ports, a temporary directory
        leader = cluster.wait_for_leader()             # "n2"
        cluster[leader].kill()                         # SIGKILL; also stop() and cont(), terminate(), wipe()
        cluster.wait_for_leader()
        cluster[leader].start()

All methods block. Call them with ``asyncio.to_thread`` in a coroutine.

The end of the ``with`` block and the end of this interpreter, after its exit handlers, kill all servers. If this
process is killed, each server stops because its standard input is closed. Servers run in their own sessions, so Ctrl-C
does not reach them.
"""

import asyncio
import os
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, TypeVar

from paxos_rsm.client.transport.calls import ask_each
from paxos_rsm.client.transport.endpoints import Endpoint
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.services import path_of
from paxos_rsm.net.tls.certificates import AUTHORITY, issue, make_authority
from paxos_rsm.net.tls.tls import Tls
from paxos_rsm.testing.local.disks import SmallDisk
from paxos_rsm.testing.local.errors import LocalClusterError
from paxos_rsm.testing.local.first_start import permit_founding
from paxos_rsm.testing.local.fork_server import CAN_FORK, ForkedProcess, fork_process
from paxos_rsm.testing.local.links import CLIENTS, Links
from paxos_rsm.testing.local.ports import PortHolder, port_is_free
from paxos_rsm.testing.local.shim import ServerFaults, preload_library
from paxos_rsm.testing.local.states import STATES_DIFFER, states_differ
from paxos_rsm.util.interpreter import import_path, module_command
from paxos_rsm.util.os.file_io import open_private
from paxos_rsm.util.os.process import after_exit_handlers, reserve_standard_descriptors
from paxos_rsm.util.os.system import SERVES
from paxos_rsm.util.running import FINDINGS_VARIABLE
from paxos_rsm.v1 import admin_pb2

if TYPE_CHECKING:
    from paxos_rsm.client import Client

__all__ = ["LocalCluster", "LocalClusterError", "LocalServer"]

HOST = "127.0.0.1"
POLL_INTERVAL_S = 0.05
POLL_INTERVAL_MAX_S = 0.2
STATUS_TIMEOUT_S = 1.0
LOG_TAIL_LINES = 15
CERTIFICATE_DAYS = 100

T = TypeVar("T")

STATUS = path_of("Admin/Status")
SERVER_ARGUMENTS = ("server", "--until-stdin-closes")


class LocalServer:
    """One server: its ports, directory and log, and its process, which can be started and stopped repeatedly."""

    def __init__(
        self,
        name: str,
        client_port: int,
        peer_port: int,
        directory: Path,
        *,
        command: Sequence[str] | None,
        flags: Sequence[str],
        environment: Mapping[str, str],
        proxy_port: int | None = None,
        disk_bytes: int | None = None,
        shim: bool = False,
        tls: ssl.SSLContext | None = None,
        is_alone: bool = False,
    ) -> None:
        self.name = name
        self.client_port = client_port
        self.peer_port = peer_port
        self._proxy_port = proxy_port
        self._tls = tls
        self._scheme = "http" if tls is None else "https"
        self._disk = None if disk_bytes is None else SmallDisk(directory / f"{name}.disk", disk_bytes)
        self._faults = ServerFaults(directory / f"{name}.faults") if shim else None
        self.data_dir = (directory if self._disk is None else self._disk.path) / name
        self.log_path = directory / f"{name}.log"
        self.flags = [
            *("--name", name),
            *("--data-dir", str(self.data_dir)),
            *("--listen-client-urls", f"{self._scheme}://{HOST}:{client_port}"),
            *("--listen-peer-urls", f"{self._scheme}://{HOST}:{peer_port}"),
            *flags,
        ]
        if proxy_port is not None:
            self.flags += ["--advertise-client-urls", f"{self._scheme}://{HOST}:{proxy_port}"]
        self.environment = dict(environment)
        """Environment variables for the next start."""
        if self._faults is not None:
            self.environment |= self._faults.environment(preload_library(), self.data_dir)
        if command is None and not CAN_FORK:
            command = server_command()
        self._command = None if command is None else list(command)
        """The command that starts the server. None: the fork server starts it."""
        self._process: subprocess.Popen[bytes] | ForkedProcess | None = None
        self._asked_to_end = False
        self._is_end_expected = False
        """Whether the test has ended the current process, or has waited for its end."""
        self._is_lone_founder = is_alone
        """Whether its next start is the first one of a cluster of one."""

    @property
    def endpoint(self) -> str:
        """Client address, ``host:port`` or ``https://host:port``. With ``proxied_clients``, this is the proxy."""
        return Endpoint(f"{HOST}:{self._proxy_port or self.client_port}", self._tls)

    @property
    def direct_endpoint(self) -> str:
        """The server's own address for clients, without any proxy."""
        return Endpoint(f"{HOST}:{self.client_port}", self._tls)

    @property
    def peer_url(self) -> str:
        """URL for the other members."""
        return f"{self._scheme}://{HOST}:{self.peer_port}"

    @property
    def faults(self) -> ServerFaults:
        """Controls disk and clock faults. Raises LocalClusterError unless the cluster was made with ``shim=True``."""
        if self._faults is None:
            raise LocalClusterError(f"{self.name} runs without the shim: make the cluster with shim=True")
        return self._faults

    @property
    def pid(self) -> int | None:
        """Id of the current or last process. None before the first start."""
        return None if self._process is None else self._process.pid

    @property
    def running(self) -> bool:
        """Whether the process exists. It may be stopped by SIGSTOP."""
        return self._process is not None and self._process.poll() is None

    @property
    def returncode(self) -> int | None:
        """Exit code of the last process, or minus the signal that killed it. None while it runs."""
        return None if self._process is None else self._process.poll()

    def start(self) -> None:
        """Starts the process with the existing data, without waiting until it serves clients.

        To wait, call :meth:`LocalCluster.wait_for_leader` with ``everyone=True``.

        :raises LocalClusterError: the server is already running, or one of its ports is in use.
        """
        if self.running:
            raise LocalClusterError(f"{self.name} is running already, as process {self.pid}")
        self._reap()  # if it has ended by itself
        for port in (self.client_port, self.peer_port):
            if not port_is_free(port, HOST):
                raise LocalClusterError(
                    f"port {port} of {HOST} is in use: {self.name} cannot listen on it. Stop "
                    "the other program, or choose other ports (--base-port)"
                )
        self._asked_to_end = self._is_end_expected = False
        if self._disk is not None:
            self._disk.mount()
        if self._is_lone_founder and not any("existing" in each for each in self.flags):
            permit_founding(self.data_dir)
        self._is_lone_founder = False
        self.log_path.parent.mkdir(parents=True, exist_ok=True)
        with open(self.log_path, "ab", opener=open_private) as log:
            if self._command is None:
                arguments = [*SERVER_ARGUMENTS, *self.flags]
                self._process = fork_process(arguments, self.environment, log.fileno())
                return
            self._process = subprocess.Popen(
                [*self._command, *self.flags],
                stdin=subprocess.PIPE,  # closes when this process ends, which stops the server
                stdout=log,
                stderr=log,
                env=self.environment,
                start_new_session=True,
            )

    def kill(self) -> None:
        """Kills the process with SIGKILL if it runs, and waits until it has ended."""
        if self._process is not None:
            self._is_end_expected = True
            self._process.kill()
            self._reap()

    def stop(self) -> None:
        """Pauses the process with SIGSTOP until :meth:`cont`. Its connections stay open.

        :raises LocalClusterError: the process is not running.
        """
        self.send_signal(signal.SIGSTOP)

    def cont(self) -> None:
        """Resumes a process that :meth:`stop` has paused. Raises LocalClusterError if the process is not running."""
        self.send_signal(signal.SIGCONT)

    def send_signal(self, number: signal.Signals) -> None:
        """Sends a signal. Raises LocalClusterError if the process is not running."""
        if self._process is None or not self.running:
            raise LocalClusterError(f"{self.name} is not running: {number.name} cannot be sent")
        if number in (signal.SIGKILL, signal.SIGTERM, signal.SIGINT):
            self._is_end_expected = True
        self._process.send_signal(number)

    def terminate(self, timeout_s: float = 15.0) -> int:
        """Shuts the server down with SIGTERM, waits until it has ended, and returns its exit code.

        :raises LocalClusterError: the server was never started, or it did not end within ``timeout_s`` and was killed.
        """
        if self._process is None:
            raise LocalClusterError(f"{self.name} was never started")
        self.request_end()
        try:
            code = self._process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            self.kill()
            raise LocalClusterError(
                f"{self.name} did not end within {timeout_s:g} s of SIGTERM and was killed{self._log_tail()}"
            ) from None
        self._reap()
        return code

    def request_end(self) -> None:
        """Sends SIGTERM once, without waiting. A second SIGTERM could make the server skip its graceful shutdown."""
        self._is_end_expected = True
        if self._process is not None and self.running and not self._asked_to_end:
            self._asked_to_end = True
            self._process.terminate()
            self._process.send_signal(signal.SIGCONT)  # a paused process does not handle SIGTERM

    def restart(self, *, kill: bool = False) -> None:
        """Stops the process (with SIGKILL if ``kill``) and starts it again. Does not wait until it serves clients."""
        if kill:
            self.kill()
        elif self.running:
            self.terminate()
        self.start()

    def fill_disk(self) -> None:
        """Fills the disk completely. Raises LocalClusterError unless the cluster was made with ``disk_bytes``."""
        self._small_disk().fill()

    def free_disk(self) -> None:
        """Frees the space that :meth:`fill_disk` took."""
        self._small_disk().free()

    def _small_disk(self) -> SmallDisk:
        if self._disk is None:
            raise LocalClusterError(f"{self.name} has no separate disk: make the cluster with disk_bytes")
        return self._disk

    def wipe(self) -> None:
        """Deletes the data directory. Raises LocalClusterError if the process is running."""
        if self.running:
            raise LocalClusterError(f"{self.name} is running: stop it before you wipe its data")
        shutil.rmtree(self.data_dir, ignore_errors=True)

    def wait(self, timeout_s: float = 15.0) -> int:
        """Waits for the process to exit, without signalling it, and returns its exit code.

        :raises LocalClusterError: the server was never started, or is still running after ``timeout_s``.
        """
        if self._process is None:
            raise LocalClusterError(f"{self.name} was never started")
        try:
            code = self._process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise LocalClusterError(f"{self.name} is still running after {timeout_s:g} s") from None
        self._is_end_expected = True
        return code

    def log(self) -> str:
        """Returns the server's output from all its starts, or an empty string before the first."""
        return self.log_path.read_text(encoding="utf-8", errors="replace") if self.log_path.exists() else ""

    def command_line(self) -> list[str]:
        """Returns the arguments of ``paxos-rsm server`` that start this server by hand."""
        return list(self.flags)

    def status(
        self, *, digest: bool = False, timeout_s: float = STATUS_TIMEOUT_S
    ) -> admin_pb2.StatusResponse:
        """Returns the status that the server reports, such as its ``role``, ``leader`` and ``applied_slot``.

        :param digest: also request a hash of the server's state, to compare it with that of other servers.
        :raises LocalClusterError: the server did not answer within ``timeout_s``.
        """
        (answer,) = _ask([self], digest, timeout_s)
        if isinstance(answer, RpcError):
            raise LocalClusterError(
                f"{self.name} at {self.direct_endpoint} does not answer: {answer.details}"
            )
        return answer

    def raise_if_ended(self) -> None:
        """Raises LocalClusterError, with the end of the log, if the process was started and has ended."""
        if self._process is not None and not self.running:
            raise LocalClusterError(f"{self.name} {self.describe_end()}{self._log_tail()}")

    def _raise_if_ended_unexpectedly(self) -> None:
        if not self._is_end_expected:
            self.raise_if_ended()

    def describe_end(self) -> str:
        """Returns how the process ended, as in ``was killed by SIGKILL`` or ``ended with exit code 1``."""
        code = self.returncode
        if code is None:
            return "has not ended"
        if code < 0:
            try:
                return f"was killed by {signal.Signals(-code).name}"
            except ValueError:
                return f"was killed by signal {-code}"
        return f"ended with exit code {code}"

    def close(self) -> None:
        """Kills the process if it runs, and releases the disk and the shim."""
        self.kill()
        if self._disk is not None:
            self._disk.unmount()
        if self._faults is not None:
            self._faults.close()

    def _reap(self) -> None:
        if self._process is not None:
            self._process.wait()
            if self._process.stdin is not None:
                self._process.stdin.close()

    def _log_tail(self) -> str:
        lines = self.log().splitlines()[-LOG_TAIL_LINES:]
        return "".join(f"\n  {self.name}| {line}" for line in lines)


def _ask(
    servers: Sequence[LocalServer], digest: bool, timeout_s: float
) -> list[admin_pb2.StatusResponse | RpcError]:
    """Asks all servers for their status at the same time. Returns the answers, or why there is none, in order."""
    endpoints, request = [each.direct_endpoint for each in servers], admin_pb2.StatusRequest(digest=digest)
    arguments = endpoints, STATUS, request, admin_pb2.StatusResponse, timeout_s
    # In another thread, because the caller may have a running event loop, or be interrupted by a signal.
    with ThreadPoolExecutor(1) as pool:
        return list(pool.submit(lambda: asyncio.run(ask_each(*arguments))).result().values())


def server_command() -> list[str]:
    """Returns the command that starts a server with this interpreter and package, regardless of PATH."""
    return [*module_command("paxos_rsm.cli.__main__"), *SERVER_ARGUMENTS]


def _name_of(machine: type | str) -> str:
    """Returns the name by which other processes import a class. Raises LocalClusterError if they cannot."""
    if isinstance(machine, str):
        return machine
    module, name = machine.__module__, getattr(machine, "__qualname__", repr(machine))
    if module == "__main__" or "." in name or getattr(sys.modules.get(module), name, None) is not machine:
        raise LocalClusterError(
            f"servers in other processes cannot import {module}:{name}; give a class at the top level of a module, or "
            "use InProcessCluster (the fixture paxos_cluster_inprocess)"
        )
    return f"{module}:{name}"


class LocalCluster:
    """Servers ``n1``, ``n2``, ... in separate processes on this machine.

    ::

        with LocalCluster(3) as cluster:
            kv = cluster.client()
            kv.put("door", "open")
            cluster[cluster.wait_for_leader()].kill()
            assert kv.get("door").value == b"open"

    Entering the block starts the servers and waits for a leader. Leaving it kills them. Each server with a machine or
    objects has its own PYTHONHASHSEED, which exposes code that depends on set order.

    :param size: number of servers.
    :param machine: the class of the state machine, or its name as ``module:Class``. The default is the key-value store.
    :param objects: the classes of replicated objects that run alongside the store, by name.
    :param directory: where data and logs are kept. The default is a temporary directory, which :meth:`close` removes.
    :param base_port: clients use the ports base_port, base_port + 2, ... and peers use those in between. 0 picks free
        ports.
    :param options: extra server flags, without leading dashes.
    :param environment: variables to add to this process's environment, whose ``PAXOS_RSM_*`` and ``ETCD_*`` variables
        are not inherited.
    :param command: the command that starts a server, before its flags. The default runs this installation.
    :param proxied: put every link between servers under the control of :attr:`links`.
    :param proxied_clients: also put the clients' links under that control.
    :param shim: preload the library for :attr:`LocalServer.faults`.
    :param disk_bytes: give each server, or each named one, a disk of this size for :meth:`LocalServer.fill_disk`.
    :param tls: create a CA and a certificate for all servers in ``directory/certs``. Clients need only ``ca.crt``
        there.
    :param checked: let the members of a ``machine`` watch its commands, for :meth:`findings`. That slows them down.
    :raises LocalClusterError: other processes cannot import a class, or this system cannot run servers.
    :raises FaultUnavailable: this machine does not support ``shim`` or ``disk_bytes``.
    :raises ConfigError: ``tls`` is set, but the extra ``tls`` is not installed.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        machine: type | str | None = None,
        objects: Mapping[str, type | str] | None = None,
        directory: Path | None = None,
        base_port: int = 0,
        options: Mapping[str, str | int] | None = None,
        environment: Mapping[str, str] | None = None,
        command: Sequence[str] | None = None,
        proxied: bool = False,
        proxied_clients: bool = False,
        shim: bool = False,
        disk_bytes: int | Mapping[str, int] | None = None,
        tls: bool = False,
        checked: bool = False,
    ) -> None:
        if not SERVES:
            raise LocalClusterError("servers need Linux or macOS. This system can only run clients")
        if size < 1:
            raise LocalClusterError(f"a cluster cannot have {size} servers: it needs one at least")
        self._flags = ["--machine", _name_of(machine)] if machine is not None else []
        if objects:
            self._flags += ["--object", ",".join(f"{name}={_name_of(cls)}" for name, cls in objects.items())]
        for option, value in (options or {}).items():
            self._flags += [f"--{option}", str(value)]
        reserve_standard_descriptors()
        self._ports = PortHolder()
        self._temporary = directory is None
        self.directory = Path(tempfile.mkdtemp(prefix="paxos-rsm-")) if directory is None else Path(directory)
        ports = list(range(base_port, base_port + 2 * size)) if base_port else self._ports.take(2 * size)
        names = [f"n{number}" for number in range(1, size + 1)]
        clients = dict(zip(names, ports[::2], strict=True))
        peers = dict(zip(names, ports[1::2], strict=True))
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("PAXOS_RSM_", "ETCD_"))}
        inherited.pop("PYTHONHASHSEED", None)
        if machine is not None or objects:
            inherited["PYTHONPATH"] = import_path()
        if checked and not inherited.get("PYTHONBREAKPOINT"):
            inherited["PYTHONBREAKPOINT"] = "paxos_rsm.machines.user_code.determinism.skip_breakpoint"
        self._findings = self.directory.absolute() / "findings.log" if checked and machine else None
        """The file to which all members append their suspect lines."""
        if self._findings is not None:
            self._findings.unlink(missing_ok=True)
            inherited[FINDINGS_VARIABLE] = str(self._findings)
        self._environment = {**inherited, **(environment or {})}
        self._command = command
        self._tls: ssl.SSLContext | None = None
        self._scheme = "https" if tls else "http"
        self._disk_bytes = disk_bytes
        self._shim = shim
        self._proxied_clients = proxied_clients
        self._base_port, self._server_count = base_port, size
        self._servers: dict[str, LocalServer] = {}
        self._links: Links | None = None
        self._clients: list[Client] = []
        try:
            if tls:
                self._flags = [*self._set_up_tls(), *self._flags]
            if proxied or proxied_clients:
                self._links = Links(peers, self._ports, client_ports=clients if proxied_clients else None)
            for name, client_port in clients.items():
                self._servers[name] = self._create(name, client_port, peers)
        except BaseException:
            self.close()
            raise

    @property
    def certificates(self) -> Path:
        """Directory of the certificates that ``tls`` creates."""
        return self.directory / "certs"

    def _set_up_tls(self) -> list[str]:
        """Creates a CA and one certificate for all servers. Returns the server flags that use them."""
        make_authority(self.certificates, 10 * CERTIFICATE_DAYS)
        issue(self.certificates, "server", (HOST, "localhost"), CERTIFICATE_DAYS)
        ca = str(self.certificates / f"{AUTHORITY}.crt")
        self._tls = Tls(ca_file=ca).for_client()
        cert, key = str(self.certificates / "server.crt"), str(self.certificates / "server.key")
        peer_flags = ["--peer-cert-file", cert, "--peer-key-file", key, "--peer-trusted-ca-file", ca]
        return ["--cert-file", cert, "--key-file", key, *peer_flags]

    def _create(self, name: str, client_port: int, peers: Mapping[str, int], *flags: str) -> LocalServer:
        """Makes a server. ``peers`` are the peer ports of all members, including this one."""
        initial = ",".join(f"{each}={self._scheme}://{HOST}:{port}" for each, port in peers.items())
        bytes_max = self._disk_bytes
        return LocalServer(
            name,
            client_port,
            peers[name],
            self.directory,
            command=self._command,
            flags=["--initial-cluster", initial, *flags, *self._flags, *self._proxy_flags(name)],
            environment=self._hash_seed(name) | self._environment,
            proxy_port=self._links.port(CLIENTS, name) if self._links and self._proxied_clients else None,
            disk_bytes=bytes_max.get(name) if isinstance(bytes_max, Mapping) else bytes_max,
            shim=self._shim,
            tls=self._tls,
            is_alone=len(peers) == 1,
        )

    def _hash_seed(self, name: str) -> dict[str, str]:
        """Gives each server that runs a user's code a different order of sets, as on real machines.

        The seed depends on that of this process, so PYTHONHASHSEED repeats the order.
        """
        has_users_code = {"--machine", "--object"}.intersection(self._flags)
        return {"PYTHONHASHSEED": str(hash(name) % 2**32)} if has_users_code else {}

    def _proxy_flags(self, name: str) -> list[str]:
        if self._links is None:
            return []
        others = [other for other in self._links.names if other != name]
        dialed = [f"{other}={self._scheme}://{HOST}:{self._links.port(name, other)}" for other in others]
        return ["--peer-dial-urls", ",".join(dialed)] if dialed else []

    def __getitem__(self, name: str) -> LocalServer:
        return self._servers[name]

    def __iter__(self) -> Iterator[LocalServer]:
        return iter(self._servers.values())

    def __len__(self) -> int:
        return len(self._servers)

    @property
    def names(self) -> list[str]:
        """Names of all servers, running or not. ``cluster[name]`` returns the server."""
        return list(self._servers)

    @property
    def endpoints(self) -> list[str]:
        """Client addresses of all servers, running or not."""
        return [server.endpoint for server in self]

    def client(self, **options: Any) -> "Client":
        """Returns a blocking client for all servers, which :meth:`close` closes. ``options`` are those of Client."""
        from paxos_rsm.client import Client

        self._clients.append(Client(self.endpoints, **options))
        return self._clients[-1]

    @property
    def links(self) -> Links:
        """The links between the servers. Raises LocalClusterError unless the cluster was made ``proxied``."""
        if self._links is None:
            raise LocalClusterError(
                "the servers of this cluster are connected directly: make it with proxied=True"
            )
        return self._links

    @property
    def running(self) -> list[LocalServer]:
        """The servers whose process exists, including paused ones."""
        return [server for server in self if server.running]

    def logs(self) -> dict[str, str]:
        """Returns the complete output of each server, keyed by name."""
        return {server.name: server.log() for server in self}

    def add(self, name: str | None = None) -> LocalServer:
        """Creates an additional server that will join the running cluster. Does not start it.

        First add its :attr:`LocalServer.peer_url` to the members, then start it. The default ``name`` uses the next
        number. Raises LocalClusterError if the links are proxied, because their ports are fixed.
        """
        if self._links is not None:
            raise LocalClusterError("cannot add a server to a cluster with proxied links")
        self._server_count += 1
        name = name or f"n{self._server_count}"
        if name in self._servers:
            raise LocalClusterError(f"there is a server {name} already")
        first = self._base_port + 2 * (self._server_count - 1)
        client_port, peer_port = (first, first + 1) if self._base_port else self._ports.take(2)
        peers = {server.name: server.peer_port for server in self} | {name: peer_port}
        self._servers[name] = self._create(name, client_port, peers, "--initial-cluster-state", "existing")
        return self._servers[name]

    def remove(self, name: str) -> None:
        """Kills a server and removes it from this object. Does not change the members of the cluster."""
        self._servers.pop(name).close()

    def start(self, *, wait: bool = True, timeout_s: float = 30.0) -> None:
        """Starts every server that is not running. With ``wait``, waits until all of them follow one leader.

        :raises LocalClusterError: a port is in use, a server has exited, or the wait took longer than ``timeout_s``.
        """
        _started[self] = os.getpid()
        after_exit_handlers(_close_all)
        for server in self:
            if not server.running:
                server.start()
        if wait:
            self.wait_until(self._leader_of_all, "leader that all follow", timeout_s)

    def restart(self, *, wait: bool = True, timeout_s: float = 30.0) -> None:
        """Shuts all servers down, and then starts them with their data. See :meth:`start` for arguments and errors."""
        self.terminate()
        self.start(wait=wait, timeout_s=timeout_s)

    def terminate(self, timeout_s: float = 15.0) -> dict[str, int]:
        """Sends SIGTERM to all running servers at once. Returns their exit codes; see :meth:`LocalServer.terminate`."""
        running = self.running
        for server in running:
            server.request_end()
        return {server.name: server.terminate(timeout_s) for server in running}

    def kill(self) -> None:
        """Kills all running servers with SIGKILL, and waits until they have ended. Keeps their data."""
        for server in self:
            server.kill()

    def keep_directory(self) -> None:
        """Keeps the directory after :meth:`close`, even a temporary one, so that the logs can be read."""
        self._temporary = False

    def close(self) -> None:
        """Closes the clients, kills the running servers, removes a temporary directory, and releases the ports."""
        _started.pop(self, None)
        while self._clients:
            self._clients.pop().close()
        for server in self:
            server.close()
        if self._links is not None:
            self._links.close()
        self._ports.close()
        if self._temporary:
            shutil.rmtree(self.directory, ignore_errors=True)

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def statuses(self, *, digest: bool = False) -> dict[str, admin_pb2.StatusResponse]:
        """Returns the status of every server that answers, keyed by name. See :meth:`LocalServer.status`."""
        running = self.running
        answers = zip(running, _ask(running, digest, STATUS_TIMEOUT_S), strict=True)
        return {server.name: answer for server, answer in answers if not isinstance(answer, RpcError)}

    def findings(self, *, compare: bool = True) -> list[str]:
        """Returns a message for each line that may not be deterministic. Empty unless the cluster is ``checked``.

        :param compare: also report whether the members' states differ. Each member computes a digest for that.
        """
        if self._findings is None:
            return []
        found = self._findings.read_text("utf-8").splitlines() if self._findings.exists() else []
        if compare and len(self) > 1 and states_differ(lambda: self.statuses(digest=True)):
            found.append(STATES_DIFFER)
        return list(dict.fromkeys(found))

    def leader(self, *, everyone: bool = False) -> str | None:
        """Returns the name of the leader that a majority of the members follow, or None if there is none.

        A server that :attr:`links` has cut off from the majority does not count, even before its peers notice the cut.

        :param everyone: also require that all running servers follow the leader.
        """
        answers = self.statuses()
        cuts = set() if self._links is None else self._links.cuts
        for name, answer in answers.items():
            if answer.role == "leader":
                following = [
                    peer for peer, s in answers.items() if s.leader == name and s.ballot == answer.ballot
                ]
                voters = sum(not member.learner for member in answer.members) or len(self)
                linked = sum(cuts.isdisjoint({(name, peer), (peer, name)}) for peer in following)
                if linked > voters // 2 and (not everyone or len(following) >= len(self.running)):
                    return name
        return None

    def wait_for_leader(self, timeout_s: float = 30.0, *, everyone: bool = False) -> str:
        """Waits for a leader that a majority follows, and returns its name.

        :param everyone: also wait until all started servers follow it, except those that you have ended, or whose
            exit you have awaited with :meth:`LocalServer.wait`.
        :raises LocalClusterError: there is no such leader after ``timeout_s``, or one of those servers has exited.
        """
        return self.wait_until(self._leader_of_started if everyone else self.leader, "leader", timeout_s)

    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: float = 30.0) -> T:
        """Calls ``condition`` repeatedly, and returns its first true result.

        ::

            cluster.wait_until(lambda: kv.get("jobs/1"), "first job")

        :param what: a noun for the error message, as in "no first job within 30 s".
        :raises LocalClusterError: ``timeout_s`` has elapsed. The message describes the state of each server.
        """
        deadline, pause_s = time.monotonic() + timeout_s, POLL_INTERVAL_S
        while not (found := condition()):
            if time.monotonic() >= deadline:
                raise LocalClusterError(f"no {what} within {timeout_s:g} s: {self._describe()}")
            time.sleep(pause_s)
            pause_s = min(1.5 * pause_s, POLL_INTERVAL_MAX_S)
        return found

    def _leader_of_all(self) -> str | None:
        leader = self.leader(everyone=True)
        # Checked last: a server may end while the others are asked.
        for server in self:
            server.raise_if_ended()
        return leader

    def _leader_of_started(self) -> str | None:
        leader = self.leader(everyone=True)
        for server in self:
            server._raise_if_ended_unexpectedly()  # noqa: SLF001
        return leader

    def _describe(self) -> str:
        answers = self.statuses()
        phrases = []
        for server in self:
            answer = answers.get(server.name)
            if answer is not None:
                ballot = f"ballot {answer.ballot.round}" if answer.ballot.round else "no ballot"
                phrases.append(f"{server.name} is {answer.role}, {ballot}, applied {answer.applied_slot}")
            elif server.running:
                phrases.append(f"{server.name} is running and does not answer")
            elif server.pid is None:
                phrases.append(f"{server.name} was not started")
            else:
                phrases.append(f"{server.name} {server.describe_end()}")
        return "; ".join(phrases)


_started: dict[LocalCluster, int] = {}
"""Clusters that are not closed, and the process that started each. A forked child leaves those of its parent alone."""


def _close_all() -> None:
    for cluster, pid in list(_started.items()):
        if pid == os.getpid():
            cluster.close()
