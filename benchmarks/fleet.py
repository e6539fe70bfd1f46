"""Measures a fleet of idle clients on three servers with TLS and passwords, compared with etcd. Needs Linux.

    python -m benchmarks.fleet --clients 300 idle leader rolling
    python -m benchmarks.fleet --clients 1000 --etcd idle all

All clients log in as one user, and each has a view and a lock with the default TTL. The steps are:

    idle      CPU time of all servers together, and per client after subtracting that of an empty cluster
    leader    kills the leader, and restarts it when the fleet has recovered
    rolling   restarts one server after another with SIGTERM; CPU time includes the starts and the renewals meanwhile
    all       kills all servers, and restarts them at once

The fleet has recovered when every view shows a new write. A lost lock stays lost in later steps. Clients and servers
share this machine, and a reconnection costs both about the same, so separate machines hold more clients.
"""

import argparse
import asyncio
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.peers import fleet_clients
from benchmarks.peers.checkouts import add_beside
from benchmarks.peers.fleet_clients import PASSWORD, TIMEOUT_S, TTL_S, USER, VIEWED, call, connected, log_in
from benchmarks.peers.stores import ROOT, SERVERS, cluster_of
from benchmarks.peers.table import ETCD, OURS
from paxos_rsm import Tls
from paxos_rsm.net.builtin.channel import ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.tls.certificates import issue, make_authority
from paxos_rsm.testing.local.cluster import HOST
from tests.etcd.real_etcd import RealEtcd

POLL_INTERVAL_S = 0.2
PERMISSION = {"permType": "READWRITE", "key": b"app/", "range_end": b"app0"}
SETUP: list[tuple[str, dict[str, Any]]] = [
    ("KV/Put", {"key": VIEWED, "value": b"first"}),
    ("Auth/UserAdd", {"name": "root", "password": PASSWORD}),
    ("Auth/UserGrantRole", {"user": "root", "role": "root"}),
    ("Auth/UserAdd", {"name": USER, "password": PASSWORD}),
    ("Auth/RoleAdd", {"name": USER}),
    ("Auth/RoleGrantPermission", {"name": USER, "perm": PERMISSION}),
    ("Auth/UserGrantRole", {"user": USER, "role": USER}),
    ("Auth/AuthEnable", {}),
]


class OurMembers:
    """The servers of a checkout, with the interface of RealEtcd."""

    def __init__(self, stack: ExitStack, checkout: Path, bcrypt_cost: int) -> None:
        cluster = stack.enter_context(cluster_of(checkout, tls=True, options={"bcrypt-cost": bcrypt_cost}))
        self.certificates = cluster.certificates
        self._servers = {f"{HOST}:{each.client_port}": each for each in cluster}
        self.endpoints = list(self._servers)

    @property
    def pids(self) -> list[int]:
        return [each.pid for each in self._servers.values() if each.pid is not None]

    def end_member(self, endpoint: str, number: signal.Signals) -> None:
        self._servers[endpoint].send_signal(number)
        self._servers[endpoint].wait(TIMEOUT_S)

    def start_member(self, endpoint: str) -> None:
        self._servers[endpoint].start()


def secure_etcd(certificates: Path, bcrypt_cost: int) -> RealEtcd:
    make_authority(certificates, 2)
    issue(certificates, "server", (HOST,), 1)
    flags = [f"--bcrypt-cost={bcrypt_cost}", f"--peer-trusted-ca-file={certificates}/ca.crt"]
    for prefix in ("--", "--peer-"):
        flags += [
            f"{prefix}cert-file={certificates}/server.crt",
            f"{prefix}key-file={certificates}/server.key",
        ]
    return RealEtcd(SERVERS, *flags, scheme="https", start_new_session=True)


def tls_group(endpoint: str) -> str:
    """Returns the group of the key exchange with a server, which decides what a handshake costs."""
    if shutil.which("openssl") is None:  # the ssl module does not report it
        return "unknown without the openssl command"
    command = ["openssl", "s_client", "-brief", "-connect", endpoint]
    printed = subprocess.run(command, input="", capture_output=True, text=True, check=False).stderr
    found = re.search(r"(?:Temp Key|group): (?:ECDH, )?(\w+)", printed)
    return found[1] if found else "unknown"


def ended_cpu_s() -> float:
    """Returns the CPU time of all child processes that have ended, such as stopped servers."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


class FleetRun:
    """One cluster and its clients. Each step returns its line of the report."""

    def __init__(self, servers: OurMembers | RealEtcd, certificates: Path, given: argparse.Namespace) -> None:
        self._servers = servers
        self._ca_file = str(certificates / "ca.crt")
        self._options = ChannelOptions(tls=Tls(ca_file=self._ca_file).for_client())
        self._given = given
        self._workers: list[asyncio.subprocess.Process] = []
        self._value = b"first"
        self._handshakes = 0

    async def run(self, name: str, checkout: Path, api: str) -> None:
        async with connected(self._servers.endpoints[0], self._options) as channel:
            for method, fields in SETUP:
                await call(channel, method, **fields)
        self._empty_cores = await self._cores(self._given.seconds / 3) if "idle" in self._given.steps else 0.0
        try:
            await self._print(f"{name}, start", await self._start_clients(checkout, api))
            for step in self._given.steps:
                await self._print(f"{name}, {step}", await STEPS[step](self))
        finally:
            for worker in self._workers:
                with suppress(ProcessLookupError):
                    worker.kill()
                await worker.wait()

    async def _print(self, title: str, report: str) -> None:
        locks, _, handshakes = await self._counts()
        each = (handshakes - self._handshakes) / self._given.clients
        self._handshakes = handshakes
        held = f"{locks} of {self._given.clients} locks held"
        print(f"{title}: {held}; {each:.1f} handshakes per client; {report}", flush=True)

    async def _start_clients(self, checkout: Path, api: str) -> str:
        group = tls_group(self._servers.endpoints[0])
        began = time.monotonic()
        for number in range(self._given.processes):
            count = len(range(number, self._given.clients, self._given.processes))
            worker = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", fleet_clients.__file__, api, str(count), self._ca_file),
                *self._servers.endpoints,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                env=os.environ | {"PYTHONPATH": str(checkout)},
                start_new_session=True,
            )
            self._workers.append(worker)
        await self._counts()
        await asyncio.sleep(TTL_S / 2)  # the first renewal opens a stream, or with older clients a connection
        return f"took {time.monotonic() - began:.0f} s; TLS group: {group}"

    async def _counts(self) -> tuple[int, int, int]:
        """Returns the numbers of held locks, of current views, and of handshakes so far."""
        locks = views = handshakes = 0
        for worker in self._workers:
            if worker.stdin is not None and worker.stdout is not None:
                worker.stdin.write(self._value + b"\n")
                held, current, begun = map(int, (await worker.stdout.readline()).split())
                locks, views, handshakes = locks + held, views + current, handshakes + begun
        return locks, views, handshakes

    def _cpu_s(self) -> float:
        threads = [
            each for pid in self._servers.pids for each in Path(f"/proc/{pid}/task").glob("*/schedstat")
        ]
        return sum(int(each.read_text().split()[0]) for each in threads) / 1e9

    def _largest_mb(self) -> float:
        pages = max(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self._servers.pids)
        return pages * resource.getpagesize() / 1e6

    async def _cores(self, seconds: float) -> float:
        before_s, began = self._cpu_s(), time.monotonic()
        await asyncio.sleep(seconds)
        return (self._cpu_s() - before_s) / (time.monotonic() - began)

    async def _ask(self, endpoint: str, method: str, **fields: Any) -> Any:
        """Retries a call until the server answers it."""
        async with asyncio.timeout(2 * TIMEOUT_S):
            while True:
                with suppress(RpcError):
                    async with connected(endpoint, self._options) as channel:
                        return await call(channel, method, await log_in(channel), **fields)
                await asyncio.sleep(POLL_INTERVAL_S)

    async def _recovery(self, endpoint: str, began: float) -> str:
        """Writes through a server, and waits until all views show the write or the timeout has passed."""
        self._value, views = b"%d" % time.monotonic_ns(), 0
        deadline = time.monotonic() + self._given.timeout
        with suppress(TimeoutError):
            await asyncio.wait_for(
                self._ask(endpoint, "KV/Put", key=VIEWED, value=self._value), self._given.timeout
            )
        while views < self._given.clients and time.monotonic() < deadline:
            await asyncio.sleep(POLL_INTERVAL_S)
            _, views, _ = await self._counts()
        return f"{views} views current after {time.monotonic() - began:.1f} s"

    async def idle(self) -> str:
        cores = await self._cores(self._given.seconds)
        each_us = (cores - self._empty_cores) / self._given.clients * 1e6
        return (
            f"{each_us:.0f} us of CPU time per client and second; {cores:.1%} of a core, {self._empty_cores:.1%} "
            f"without clients; {self._largest_mb():.0f} MB in the largest server"
        )

    async def kill_leader(self) -> str:
        statuses = {each: await self._ask(each, "Maintenance/Status") for each in self._servers.endpoints}
        leader = next(each for each, status in statuses.items() if status.leader == status.header.member_id)
        began = time.monotonic()
        self._servers.end_member(leader, signal.SIGKILL)
        report = await self._recovery(next(each for each in statuses if each != leader), began)
        self._servers.start_member(leader)
        await asyncio.gather(self._ask(leader, "KV/Range", key=VIEWED), asyncio.sleep(TTL_S))
        return report

    async def restart_in_turn(self) -> str:
        began, before_s = time.monotonic(), self._cpu_s() + ended_cpu_s()
        for endpoint in self._servers.endpoints:
            self._servers.end_member(endpoint, signal.SIGTERM)
            self._servers.start_member(endpoint)
            try:
                await asyncio.wait_for(self._ask(endpoint, "KV/Range", key=VIEWED), self._given.timeout)
            except TimeoutError:
                return f"stopped, because a restarted server did not answer within {self._given.timeout:g} s"
        report = await self._recovery(self._servers.endpoints[0], began)
        spent_s = self._cpu_s() + ended_cpu_s() - before_s
        _, _, handshakes = await self._counts()
        each_ms = spent_s * 1000 / (handshakes - self._handshakes)
        await asyncio.sleep(TTL_S)  # a lock that is no longer renewed ends meanwhile
        return f"{report} and {spent_s:.1f} s of the servers' CPU time, {each_ms:.2f} ms per handshake"

    async def restart_all(self) -> str:
        began = time.monotonic()
        for endpoint in self._servers.endpoints:
            self._servers.end_member(endpoint, signal.SIGKILL)
        for endpoint in self._servers.endpoints:
            self._servers.start_member(endpoint)
        report = await self._recovery(self._servers.endpoints[0], began)
        report += f" and {self._cpu_s():.1f} s of the servers' CPU time"
        await asyncio.sleep(TTL_S)
        return report


STEPS: dict[str, Callable[[FleetRun], Awaitable[str]]] = {
    "idle": FleetRun.idle,
    "leader": FleetRun.kill_leader,
    "rolling": FleetRun.restart_in_turn,
    "all": FleetRun.restart_all,
}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("steps", nargs="+", choices=STEPS)
    parser.add_argument("--clients", type=int, default=300)
    parser.add_argument("--processes", type=int, default=2, help="number of processes that run the clients")
    parser.add_argument("--seconds", type=float, default=15.0, help="duration of the idle step")
    parser.add_argument("--timeout", type=float, default=90.0, help="maximum seconds to wait for a recovery")
    parser.add_argument("--bcrypt-cost", type=int, default=10)
    parser.add_argument(
        "--api", choices=("native", "etcd"), default="native", help="API of our servers' clients"
    )
    parser.add_argument("--etcd", action="store_true", help="also measure the installed etcd")
    add_beside(parser)
    return parser.parse_args()


def main() -> None:
    given = arguments()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    for name, checkout in [(OURS, ROOT), *((each.name, each) for each in given.beside)]:
        with ExitStack() as stack:
            ours = OurMembers(stack, checkout, given.bcrypt_cost)
            asyncio.run(FleetRun(ours, ours.certificates, given).run(name, checkout, given.api))
    if given.etcd:
        with TemporaryDirectory() as folder, secure_etcd(Path(folder), given.bcrypt_cost) as etcd:
            asyncio.run(FleetRun(etcd, Path(folder), given).run(ETCD, ROOT, "etcd"))
            etcd.kill()


if __name__ == "__main__":
    main()
