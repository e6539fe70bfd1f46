"""Measures etcd's API at the leader with etcd's own Go client, and with the headers that real programs send."""

import os
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from benchmarks.peers.stores import Store, all_stores, take_turns
from benchmarks.peers.table import Row
from benchmarks.peers.unary import WARM_UP_S, call
from benchmarks.run import cpu_s
from paxos_rsm.v1 import access_pb2 as pb

GOPATH = Path("/usr/share/gocode")
CLIENT = GOPATH / "src/go.etcd.io/etcd/clientv3"
HEADERS = {"plain": [], "with a deadline": ["-deadline"], "traced": ["-deadline", "-trace"]}
CASES = {
    f"Go client, {kind}s, {name}": [f"-kind={kind}", *flags]
    for kind in ("put", "get", "update")
    for name, flags in HEADERS.items()
}
WITH_USERS = "Go client, puts, traced, with users"


def build(folder: str) -> Path:
    program, environment = Path(folder, "load"), {**os.environ, "GO111MODULE": "off", "GOPATH": str(GOPATH)}
    subprocess.run(
        ["go", "build", "-o", program, Path(__file__).with_suffix(".go")], env=environment, check=True
    )
    return program


def enable_users(endpoint: str) -> None:
    """Adds ``root``, and the user ``app``, who may use the benchmark's keys. Each password is the user's name."""
    keys = pb.Permission(permType=pb.Permission.READWRITE, key=b"bench/", range_end=b"bench0")
    for name in ("root", "app"):
        for method, request in {
            "UserAdd": pb.AuthUserAddRequest(name=name, password=name),
            "RoleAdd": pb.AuthRoleAddRequest(name=name),
            "RoleGrantPermission": pb.AuthRoleGrantPermissionRequest(name=name, perm=keys),
            "UserGrantRole": pb.AuthUserGrantRoleRequest(user=name, role=name),
        }.items():
            call(endpoint, f"Auth/{method}", request.SerializeToString())
    call(endpoint, "Auth/AuthEnable", b"")


def measure(command: Sequence[object], store: Store, leader: str, seconds: float) -> dict[str, float]:
    before_s = cpu_s(store.pids[leader])
    printed = subprocess.check_output([*map(str, command), f"-endpoint={leader}", f"-duration={seconds}s"])
    calls, took_s, p50_ms, p99_ms = map(float, printed.split())
    return {
        "calls/s": calls / took_s,
        "p50, ms": p50_ms,
        "p99, ms": p99_ms,
        "leader's CPU time, µs": (cpu_s(store.pids[leader]) - before_s) / calls * 1e6,
    }


def go_rows(rounds: int, seconds: float, beside: Sequence[Path]) -> Iterator[Row]:
    with tempfile.TemporaryDirectory() as folder, all_stores(beside) as stores:
        program = build(folder)
        for store in stores:
            measure([program], store, store.leader(), WARM_UP_S)
        for title, flags in {**CASES, WITH_USERS: [*HEADERS["traced"], "-user=app"]}.items():
            leaders = [(store, store.leader()) for store in stores]  # with users, etcd's status needs a login
            for _, leader in leaders if title == WITH_USERS else ():
                enable_users(leader)
            measures = {
                store.name: partial(measure, [program, *flags], store, leader, seconds)
                for store, leader in leaders
            }
            for figure, samples in take_turns(rounds, measures).items():
                yield Row(f"{title}, {figure}", samples, figure.endswith("/s"))
