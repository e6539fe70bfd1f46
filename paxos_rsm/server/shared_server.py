"""SharedServer, a server for all processes of an application on this machine, such as the workers of a web server.

::

    worker   worker   worker       each is connected to the socket `workers` in the data directory
        \\       |       /
         server process            has the lock of the data directory, and listens on the socket

A worker that finds no server locks the data directory, and starts a server process that inherits the lock and the
socket. So the kernel decides which worker starts it, and tells each side when the other has ended, however it ended.
``server/shared_process.py`` is the other side.

Each worker has a thread for this (``_Supervisor``), because its event loop may be busy.
"""

import asyncio
import io
import json
import logging
import os
import random
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Self, TypeVar

from paxos_rsm.client.transport.endpoints import Endpoint, advertised, parse_endpoints
from paxos_rsm.config import ServerConfig
from paxos_rsm.config.open_ports import refuse_open_ports
from paxos_rsm.errors import ConfigError, StorageError
from paxos_rsm.net.addresses import host_and_port, parse_address, socket_path
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.unix_sockets import short_path
from paxos_rsm.server.bootstrap.other_members import OTHERS_NAME
from paxos_rsm.server.shared.messages import SOCKET_NAME, as_record, object_in, settings_of
from paxos_rsm.slot_log.datadir.identity import coming_identity
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.util import interpreter
from paxos_rsm.util.logging import STANDARD, fields_text
from paxos_rsm.util.os import file_io, system
from paxos_rsm.util.os.process import after_exit_handlers, reserve_standard_descriptors
from paxos_rsm.util.os.spool import Spool
from paxos_rsm.util.printable import printable

PAUSE_S = 0.05
"""Seconds between two attempts to reach or to start the server."""
STOPPED_PAUSE_S = 1.0
"""Seconds until a server is started again that a signal has stopped. Often the workers get one, too."""
FAILED_PAUSE_S, FAILED_PAUSE_S_MAX = 0.5, 15.0
"""Seconds until a server that could not start is started again: the first time, and at most."""
EARLY_ENDS_MAX = 2
"""Number of times that a server may end before it accepts clients, for example because it is killed."""
OUTPUT_NAME = "stderr"
"""File in the data directory for what the server says when no worker listens, and when it crashes."""
OUTPUT_BYTES_MAX = 1 << 20
"""Size of this file at which the next server truncates it."""
REMEDY = f"If that is not Python, {interpreter.REMEDY}"
OF_SYSTEMD = ("NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC")
"""Environment variables that are meant for the application only."""

F = TypeVar("F", socket.socket, io.FileIO)

log = logging.getLogger(__name__)


class SharedServer:
    """A member of a cluster, run by one process for all processes that name the same data directory.

    ::

        server = SharedServer(ServerConfig(name="web1", machine="theatre:Seats"))
        client = Client(server.endpoint)

    A process counts as a user of the server from its first call (or :meth:`start`) until it calls :meth:`close` or
    exits. The first user starts the server, and if the server dies, one of the users restarts it. The server stops
    ``linger_s`` seconds after the last user is gone. Forked processes may use a SharedServer of their parent.

    All processes must run as the same user, with the same data directory on a local disk. In a container, put it on a
    volume that no other container uses. To keep the server running without the application, run ``paxos-rsm server``
    with that directory. While the server is down, a client sends its calls to another machine, if it can reach one.

    Deploy to one machine at a time. The server restarts with new code and settings once the last old process has
    exited. New processes that start earlier use the old server, and log a warning.

    The server logs to the ``paxos_rsm`` logger of one of the processes, and writes crash reports to the file ``stderr``
    in the data directory. Under uWSGI, choose its interpreter with ``multiprocessing.set_executable``. For a frozen
    application, see :func:`freeze_support`.
    """

    def __init__(self, config: ServerConfig, *, linger_s: float = 5.0) -> None:
        if not system.SERVES:
            raise ConfigError(
                "servers do not run on this system; use a Client with the addresses of other machines"
            )
        config.validate()
        refuse_open_ports(config)
        for name in _modules_of(config):
            if name == "__main__":
                raise ConfigError(
                    "the server is another process, and cannot import a class from the program that is started or from "
                    "a notebook. Move the class to a module"
                )
        self.config = replace(config, data_dir=os.path.abspath(config.directory))
        self.linger_s = linger_s
        self._since = time.monotonic()

    @property
    def endpoint(self) -> str:
        """The address for clients, as in ``Client(server.endpoint)``. A client's first call starts the server."""
        (endpoint,) = parse_endpoints(self.config.client_urls[0])
        return Endpoint(
            endpoint.address,
            endpoint.tls,
            is_starting=self._is_starting,
            others=self._others,
            cluster_id=self._cluster_id(),
        )

    def start(self) -> None:
        """Waits until the server accepts clients. Starts it if no other process has done so.

        Raises ConfigError if it cannot start and there is no other machine to use. Does not wait for a leader, which
        needs a majority of the members.
        """
        supervisor = self._supervisor()
        supervisor.settled.wait()
        if supervisor.failure and not advertised(self._others(), [self.endpoint]):
            self.close()
            raise ConfigError(supervisor.failure)

    def close(self) -> None:
        """Stops using the server in this process. A later call starts using it again."""
        supervisor = _supervisors.pop(self, None)
        if supervisor is not None:
            supervisor.end()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        try:
            await asyncio.to_thread(self.start)
        except asyncio.CancelledError:
            self.close()  # ends the thread that waits
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def _is_starting(self) -> bool:
        """Starts the server if necessary, and returns whether it is not ready yet. Raises RpcError if it failed."""
        supervisor = self._supervisor()
        if supervisor.failure:
            raise RpcError(StatusCode.UNAVAILABLE, f"the server cannot start: {supervisor.failure}")
        return not supervisor.settled.is_set()

    def _others(self) -> list[str]:
        """Returns the addresses of the other members, which clients use while this server is away."""
        try:
            with open(f"{self.config.data_dir}/{OTHERS_NAME}", encoding="utf-8") as file:
                return file.read().split()
        except (OSError, UnicodeDecodeError):  # it has never run, or a crash has damaged the file
            return []

    def _cluster_id(self) -> int:
        """Returns the cluster id in the data directory; 0 if the server has never run or may found another cluster."""
        try:
            identity = coming_identity(RealFiles(), self.config.data_dir)
        except (OSError, StorageError):  # the server says why it cannot start
            return 0
        return 0 if identity is None or identity.may_give_way(self.config) else identity.cluster_id

    def _supervisor(self) -> "_Supervisor":
        """Returns this process's supervisor thread for the server. The first call starts it."""
        supervisor = _supervisors.get(self)
        if supervisor is None:
            created = _Supervisor(self.config, self.linger_s, self._since)
            supervisor = _supervisors.setdefault(self, created)
            if supervisor is created:  # and no other thread was faster
                reserve_standard_descriptors()
                after_exit_handlers(_at_exit)
                try:
                    created.start()
                except RuntimeError as error:
                    created.end()  # a server that already runs can still be used
                    if "shutdown" not in str(error):  # Python 3.12 starts no thread in an exit handler
                        del _supervisors[self]
                        raise
        return supervisor


class _Supervisor(threading.Thread):
    """Connects this process to a shared server, and starts one if none runs."""

    def __init__(self, config: ServerConfig, linger_s: float, since: float) -> None:
        super().__init__(name="paxos_rsm shared server", daemon=True)
        self._config = config
        self._linger_s = linger_s
        self._since = since
        self._ended = threading.Event()
        self._connection: socket.socket | None = None
        self._early_ends = 0
        self._was_stopped = False
        self._spool = Spool[Callable[[], None]](
            lambda writes: [write() for write in writes],
            partial(log.warning, "%d lines of the server were dropped because the log was blocked"),
        )
        """Logs for this thread, which must start servers even while the application's log is blocked."""
        self.settled = threading.Event()
        """Set while the server accepts clients, or could not start."""
        self.failure = ""
        """Why it could not start."""

    def end(self) -> None:
        """Ends the thread and its connection."""
        self._ended.set()
        self.settled.set()
        if self._connection is not None:
            with suppress(OSError):
                self._connection.shutdown(socket.SHUT_RDWR)

    def run(self) -> None:
        """Uses the running server or starts one, until :meth:`end`. Failures cause an exponential back-off."""
        failures = 0
        while not self._ended.is_set():
            try:
                if not self._use_server():
                    self._start_server()
            except OSError as error:
                self._fail(
                    f"the data directory {self._config.data_dir} cannot be used: {error.strerror or error}. Let all "
                    "processes run as the same user, with a directory on a local disk"
                )
            except ConfigError as error:
                self._fail(str(error))
            except Exception as error:
                self._log_later(log.error, "bug in SharedServer", exc_info=error)
                self._fail(f"{type(error).__name__}: {error}")
            failures = failures + 1 if self.failure else 0
            backoff_s = min(FAILED_PAUSE_S * 2.0 ** min(failures - 1, 16), FAILED_PAUSE_S_MAX)
            pause_s = STOPPED_PAUSE_S if self._was_stopped else PAUSE_S
            self._was_stopped = False
            self._ended.wait(backoff_s * random.uniform(0.5, 1.0) if failures else pause_s)
        self._spool.close()

    def _log_later(self, write: Callable[..., None], *arguments: Any, **options: Any) -> None:
        self._spool.add(partial(write, *arguments, **options), 1, len(str(arguments)))

    def _mark_ready(self) -> None:
        self._early_ends = 0
        self.failure = ""
        self.settled.set()

    def _mark_not_ready(self) -> None:
        """Makes callers wait for the server again, unless it has failed or this thread has ended."""
        if not self.failure:
            self.settled.clear()
            if self._ended.is_set():
                self.settled.set()  # nothing will happen any more

    def _fail(self, reason: str) -> None:
        if reason != self.failure:
            self._log_later(
                log.error, "the server of %s cannot start: %s", self._config.name, printable(reason)
            )
        self.failure = reason
        self.settled.set()

    # ---- a server that runs --------------------------------------------------------------------------------

    def _use_server(self) -> bool:
        """Connects to the server, and stays until it has ended. Returns False if none listens."""
        with _closed_in_children(socket.socket(socket.AF_UNIX)) as connection:
            try:
                with short_path(f"{self._config.data_dir}/{SOCKET_NAME}") as address:
                    connection.connect(address)
            except (FileNotFoundError, ConnectionRefusedError):
                return False
            self._serve_connection(connection)
            return True

    def _serve_connection(self, connection: socket.socket) -> None:
        """Introduces this worker, and handles the server's messages until it ends. Fails after repeated early ends."""
        self._connection = connection
        partial_line = b""
        with suppress(ConnectionError):
            connection.sendall(json.dumps(self._introduction()).encode() + b"\n")
            while not self._ended.is_set() and (data := connection.recv(1 << 16)):
                *lines, partial_line = (partial_line + data).split(b"\n")
                for line in lines:
                    self._handle_line(line.decode(errors="replace"))
        self._connection = None
        if self.settled.is_set() and not self.failure and not self._ended.is_set():
            self._log_later(
                log.warning,
                "the server of %s has died, and is started again. %s/%s may say why",
                self._config.name,
                self._config.data_dir,
                OUTPUT_NAME,
            )
        self._early_ends += 1
        if self._early_ends > EARLY_ENDS_MAX and not self.failure:
            self._fail(
                f"it has ended {self._early_ends} times before it accepted clients; its log says why, or "
                f"{self._config.data_dir}/{OUTPUT_NAME}"
            )
        self._mark_not_ready()

    def _introduction(self) -> dict[str, Any]:
        """Returns what the server compares with its own settings and code."""
        loaded = {name: sys.modules.get(name) for name in ("paxos_rsm", *_modules_of(self._config))}
        files = {name: getattr(module, "__file__", None) for name, module in loaded.items()}
        if interpreter.is_frozen():  # each process may unpack the modules into another folder
            files = {"application": sys.executable}
        return {
            "pid": os.getpid(),
            "since": self._since,
            "config": settings_of(self._config),
            "files": {name: os.path.abspath(file) for name, file in files.items() if file},
        }

    def _handle_line(self, line: str) -> None:
        """Handles a line from the server: a log record, a failure, or a change of its readiness."""
        message = object_in(line)
        if "msg" in message or not message.keys() & {"failure", "ready"}:
            self._log_later(_log, as_record(line))
        elif "failure" in message:
            self._fail(str(message["failure"]))
        elif message["ready"]:
            self._mark_ready()
        else:
            self._was_stopped = message.get("stopped", False)
            self._mark_not_ready()

    # ---- no server -----------------------------------------------------------------------------------------

    def _start_server(self) -> None:
        """Starts the server process and uses it, unless another process has locked the data directory."""
        directory = self._config.data_dir
        _make_folders(directory)
        with _closed_in_children(socket.socket(socket.AF_UNIX)) as connection:
            with _closed_in_children(
                io.FileIO(os.open(f"{directory}/LOCK", os.O_RDWR | os.O_CREAT, 0o600), "r+")
            ) as lock:
                try:
                    file_io.lock_file(lock.fileno())
                except BlockingIOError:
                    if self._has_unshared_server():
                        self._mark_ready()
                    else:
                        self._mark_not_ready()
                    return
                self._mark_not_ready()
                lock.truncate(0)  # the process id of an earlier server
                with (
                    _closed_in_children(socket.socket(socket.AF_UNIX)) as listener,
                    short_path(f"{directory}/{SOCKET_NAME}") as address,
                ):
                    with suppress(FileNotFoundError):
                        os.unlink(address)  # of an earlier server
                    listener.bind(address)
                    os.chmod(address, 0o600)  # before it accepts connections
                    listener.listen(socket.SOMAXCONN)
                    connection.connect(address)  # now, because a server without workers ends
                    self._run_process(lock.fileno(), listener.fileno())
            self._serve_connection(connection)

    def _has_unshared_server(self) -> bool:
        """Whether a server runs that is not shared, such as ``paxos-rsm server``. All processes can use it, too."""
        address = parse_address(self._config.client_urls[0])
        try:
            if (path := socket_path(address)) is None:
                socket.create_connection(host_and_port(address), 1.0).close()
            else:
                with socket.socket(socket.AF_UNIX) as probe, short_path(path) as short:
                    probe.settimeout(1.0)
                    probe.connect(short)
        except OSError:
            return False
        return True

    def _run_process(self, lock: int, listener: int) -> None:
        """Spawns the server process, and passes it the settings and the descriptors ``lock`` and ``listener``."""
        launch_request = {"introduction": self._introduction(), "linger_s": self._linger_s}
        environment = {name: value for name, value in os.environ.items() if name not in OF_SYSTEMD}
        environment |= {"PYTHONPATH": interpreter.import_path(), "PYTHONSAFEPATH": "1"}
        if interpreter.runs_modules_itself():
            # The server needs its own unpacked files, because it may outlive this process.
            environment["PYINSTALLER_RESET_ENVIRONMENT"] = "1"
        command = [*interpreter.module_command("paxos_rsm.server.shared_process"), self._config.name]
        output_path = f"{self._config.data_dir}/{OUTPUT_NAME}"
        is_too_large = os.path.exists(output_path) and os.path.getsize(output_path) > OUTPUT_BYTES_MAX
        ours, theirs = socket.socketpair()
        with ours:
            with (
                theirs,
                open(output_path, "wb" if is_too_large else "ab", opener=file_io.open_private) as output,
            ):
                if os.path.isfile(output_path):
                    with suppress(PermissionError):
                        os.fchmod(output.fileno(), 0o600)  # earlier releases left it to the umask
                try:
                    process = subprocess.Popen(
                        command,
                        stdin=theirs.fileno(),
                        stdout=output,
                        stderr=output,
                        env=environment,
                        start_new_session=True,
                    )
                except OSError as error:
                    self._fail(f"cannot run {command[0]}: {error.strerror}. {REMEDY}")
                    return
            with suppress(ConnectionError):  # it has failed
                socket.send_fds(ours, [b" "], [lock, listener])
                ours.sendall(json.dumps(launch_request).encode())
                ours.shutdown(socket.SHUT_WR)
            if interpreter.runs_modules_itself():  # this process does not fork: it is the server
                threading.Thread(target=process.wait, name="paxos_rsm server's end", daemon=True).start()
                return
            process.wait()
        if process.returncode:
            self._fail(
                f"{' '.join(command)} ended with status {process.returncode}; {output_path} says why. {REMEDY}"
            )


def _make_folders(path: str) -> None:
    """Like ``os.makedirs``, which would leave the permissions of new parents to the umask."""
    if not os.path.exists(parent := os.path.dirname(path)):
        _make_folders(parent)
    os.makedirs(path, 0o700, exist_ok=True)


def _modules_of(config: ServerConfig) -> list[str]:
    """Returns the modules that the server imports."""
    machines = [config.machine or "", *(each.partition("=")[2] for each in config.objects)]
    return [each.partition(":")[0] for each in machines if each]


def _log(fields: Mapping[str, Any]) -> None:
    """Logs a message of the server in this process."""
    extra = {name: value for name, value in fields.items() if name not in ("time", "level", "logger", "msg")}
    text = f"{printable(fields['msg'])} {fields_text(extra)}".rstrip()
    logger = logging.getLogger(f"paxos_rsm.{fields['logger']}")
    level = logging.getLevelNamesMapping().get(fields["level"].upper(), logging.ERROR)
    logger.log(level, "%s", text, extra={name: extra[name] for name in extra.keys() - STANDARD})


# ---- forks and the end of the process ------------------------------------------------------------------------

_supervisors: dict[SharedServer, _Supervisor] = {}
"""The supervisor threads of this process."""
_open: set[socket.socket | io.FileIO] = set()
"""Files that tell others that this process lives. Forked processes must close them."""


@contextmanager
def _closed_in_children(file: F) -> Iterator[F]:
    """Keeps a file open during the block. Forked children close their copies."""
    _open.add(file)
    try:
        yield file
    finally:
        _open.discard(file)
        file.close()


def _after_fork_in_child() -> None:
    for file in _open:
        file.close()
    _open.clear()
    _supervisors.clear()


def _at_exit() -> None:
    # A thread that logs while Python ends may crash it.
    for supervisor in list(_supervisors.values()):
        supervisor.end()


if hasattr(os, "register_at_fork"):  # Windows has no forks
    os.register_at_fork(after_in_child=_after_fork_in_child)
