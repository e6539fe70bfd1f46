"""Runs a real etcd on this machine: members on free ports of 127.0.0.1, with a temporary directory.

:meth:`RealEtcd.close` ends all processes and deletes the directory.
"""

import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Self

from paxos_rsm.testing.local.ports import PortHolder

HOST = "127.0.0.1"
START_TIMEOUT_S = 60.0
END_TIMEOUT_S = 15.0

HOW_TO_INSTALL = "on Debian and Ubuntu: apt-get install -y etcd-server etcd-client"


def etcd_path() -> str | None:
    """Returns the path of etcd, or None. ``ETCD=path`` has priority over the search path."""
    return os.environ.get("ETCD") or shutil.which("etcd")


def etcd_version() -> tuple[int, int, int]:
    """Returns the version of the installed etcd."""
    printed = subprocess.run([str(etcd_path()), "--version"], capture_output=True, text=True, check=True)
    major, minor, patch = printed.stdout.split()[2].split(".")
    return int(major), int(minor), int(patch)


def etcdctl_path() -> str | None:
    """Returns the path of etcdctl, or None. ``ETCDCTL=path`` has priority over the search path."""
    return os.environ.get("ETCDCTL") or shutil.which("etcdctl")


def restoring_path() -> str:
    """Returns the program with ``snapshot restore`` and ``snapshot status``: etcdutl beside etcdctl, or etcdctl 3.4."""
    etcdctl = etcdctl_path() or "etcdctl"
    return shutil.which(str(Path(etcdctl).with_name("etcdutl"))) or etcdctl


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("ETCD")}


class RealEtcd:
    """A cluster of real etcd members, which runs during a ``with`` block.

    With a ``backup``, it starts from that. ``dialed_port`` maps a peer port to that of a proxy in front of it.
    """

    def __init__(
        self,
        size: int = 1,
        *flags: str,
        backup: Path | None = None,
        start_new_session: bool = False,
        dialed_port: Callable[[int], int] = lambda port: port,
        scheme: str = "http",
    ) -> None:
        path = etcd_path()
        if path is None:
            raise RuntimeError(f"etcd is not installed; {HOW_TO_INSTALL}")
        self._ports = PortHolder()
        self._directory = Path(tempfile.mkdtemp(prefix="real-etcd-"))
        ports = self._ports.take(2 * size)
        self.endpoints = [f"{HOST}:{port}" for port in ports[:size]]
        peer_urls = {port: f"{scheme}://{HOST}:{dialed_port(port)}" for port in ports[size:]}
        peers = ",".join(f"e{n}={url}" for n, url in enumerate(peer_urls.values(), 1))
        self._commands = [
            [
                path,
                *("--name", f"e{n}"),
                *("--data-dir", str(self._directory / f"e{n}")),
                *("--listen-client-urls", f"{scheme}://{HOST}:{client}"),
                *("--advertise-client-urls", f"{scheme}://{HOST}:{client}"),
                *("--listen-peer-urls", f"{scheme}://{HOST}:{peer}"),
                *("--initial-advertise-peer-urls", peer_urls[peer]),
                *("--initial-cluster", peers),
                *flags,
            ]
            for n, (client, peer) in enumerate(zip(ports[:size], ports[size:], strict=True), 1)
        ]
        self._processes: list[subprocess.Popen[bytes]] = []
        self._backup = backup
        self._start_new_session = start_new_session

    @property
    def pids(self) -> list[int]:
        """The process id of each member, in the order of the endpoints."""
        return [process.pid for process in self._processes]

    def start(self) -> None:
        """Starts every member, and waits until the first one answers. Raises RuntimeError with the end of its log."""
        for command in self._commands if self._backup is not None else ():
            restore = [restoring_path(), "snapshot", "restore", str(self._backup)]
            for flag in ("--name", "--data-dir", "--initial-advertise-peer-urls", "--initial-cluster"):
                restore += command[command.index(flag) :][:2]
            subprocess.run(
                restore, check=True, capture_output=True, env={**_environment(), "ETCDCTL_API": "3"}
            )
        self._processes.extend(map(self._started, range(1, len(self._commands) + 1)))
        deadline = time.monotonic() + START_TIMEOUT_S
        while not all(map(self._serves, range(1, len(self._commands) + 1))):
            ended = [each for each in self._processes if each.poll() is not None]
            if ended or time.monotonic() > deadline:
                tail = self._log(1).read_text(errors="replace")[-2000:]
                raise RuntimeError(f"etcd did not start: {tail}")
            time.sleep(0.05)

    def kill(self) -> None:
        """Kills every member. A leader that is stopped instead spends seconds looking for a successor."""
        for process in self._processes:
            process.kill()

    def kill_and_restart(self, endpoint: str) -> None:
        """Kills a member and starts it again. Does not wait until it serves."""
        self.end_member(endpoint, signal.SIGKILL)
        self.start_member(endpoint)

    def end_member(self, endpoint: str, number: signal.Signals) -> None:
        """Sends a signal to a member, and waits until it has ended."""
        process = self._processes[self.endpoints.index(endpoint)]
        process.send_signal(number)
        process.wait()

    def start_member(self, endpoint: str) -> None:
        """Starts a member that has ended. Does not wait until it serves."""
        index = self.endpoints.index(endpoint)
        self._processes[index] = self._started(index + 1)

    def _started(self, number: int) -> "subprocess.Popen[bytes]":
        with self._log(number).open("wb") as log:
            return subprocess.Popen(
                self._commands[number - 1],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=_environment(),
                start_new_session=self._start_new_session,
            )

    def _log(self, number: int) -> Path:
        return self._directory / f"e{number}.log"

    def _serves(self, number: int) -> bool:
        return b"ready to serve client requests" in self._log(number).read_bytes()

    @property
    def database(self) -> Path:
        """The database of the first member. It is complete after :meth:`stop`."""
        return self._directory / "e1" / "member" / "snap" / "db"

    def stop(self) -> None:
        """Ends every member. The data stays until :meth:`close`."""
        for process in self._processes:
            process.terminate()
        for process in self._processes:
            try:
                process.wait(END_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def close(self) -> None:
        """Ends every member and deletes its data."""
        self.stop()
        self._ports.close()
        shutil.rmtree(self._directory, ignore_errors=True)

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()
