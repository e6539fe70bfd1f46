"""Compares JSON calls to benchmarks/bank with an unreplicated FastAPI application, and etcd's JSON API with etcd.

    python -m benchmarks.service_http --rounds 7 --seconds 1

``h2load`` sends the calls to the leader's service port. With HTTP/1.1, each call in flight has a connection. With
HTTP/2, all share one. Each load of commands is checked against the balance of its account.
The same port also gets each load through gRPC, in turns with JSON, so that the two can be compared.

The application runs in one uvicorn worker, because its state is in memory. It writes no access log, and serves only
HTTP/1.1. It needs httptools and uvloop, which ``fastapi[standard]`` installs, because uvicorn is much slower without.

If etcd is installed, three members of the store then get the same puts and ranges as three members of etcd, at their
leaders. ``ETCD=path`` chooses the program. Puts are checked against the revision. CPU time is that of all members.
"""

import argparse
import base64
import json
import multiprocessing
import socket
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path

import uvicorn
from fastapi import FastAPI
from pydantic import BaseModel

from benchmarks import service
from benchmarks.peers.stores import Store, all_stores
from benchmarks.peers.unary import KEY, VALUE, WARM_UP_S, lasting, latencies_ms, parse, revision, settled
from benchmarks.run import cpu_s
from benchmarks.service import IN_FLIGHT, ROOT, cluster_of
from benchmarks.service_streams import print_table
from paxos_rsm.testing import LocalCluster, PortHolder
from paxos_rsm.testing.chaos.gaps import percentile
from tests.etcd.real_etcd import etcd_path, etcd_version

DEPOSIT, GET_ACCOUNT = "/bank.Bank/Deposit", "/bank.Bank/GetAccount"
CALLS = {"commands": (DEPOSIT, '{"name":"ann","cents":1}'), "queries": (GET_ACCOUNT, '{"name":"ann"}')}
RANGE = {"key": base64.b64encode(KEY).decode()}
STORE_CALLS = {
    "puts": ("/v3/kv/put", json.dumps(RANGE | {"value": base64.b64encode(VALUE).decode()})),
    "ranges": ("/v3/kv/range", json.dumps(RANGE)),
}
HTTP1, HTTP2, GRPC = "HTTP/1.1", "HTTP/2", "gRPC"
MESSAGES = {"commands": service.DEPOSIT, "queries": service.ACCOUNT}
"""The requests of CALLS in protobuf."""
LOADS = {f"{IN_FLIGHT} in flight": IN_FLIGHT, "sequential": 1}
BASELINE_PACKAGES = "fastapi", "uvicorn", "httptools", "uvloop"


class DepositRequest(BaseModel):
    name: str
    cents: int


class GetAccountRequest(BaseModel):
    name: str


class Account(BaseModel):
    name: str
    cents: int


def serve_with_fastapi(listener: socket.socket) -> None:
    application, cents = FastAPI(), Counter[str]()

    # FastAPI runs a plain function in a thread, which is slower.
    @application.post(DEPOSIT)
    async def deposit(request: DepositRequest) -> Account:
        cents[request.name] += request.cents
        return Account(name=request.name, cents=cents[request.name])

    @application.post(GET_ACCOUNT)
    async def get_account(request: GetAccountRequest) -> Account:
        return Account(name=request.name, cents=cents[request.name])

    config = uvicorn.Config(application, http="httptools", loop="uvloop", log_level="error", access_log=False)
    uvicorn.Server(config).run([listener])


@contextmanager
def fastapi_server() -> Iterator[tuple[str, int | None]]:
    """Yields the address and the process ID."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # accepted connections inherit it
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        process = multiprocessing.get_context("spawn").Process(target=serve_with_fastapi, args=(listener,))
        process.start()
    try:
        yield address, process.pid
    finally:
        process.kill()
        process.join()


def balance(address: str) -> int:
    with closing(HTTPConnection(address)) as connection:
        connection.request("POST", *CALLS["queries"], {"Content-Type": "application/json"})
        response = connection.getresponse()
        body = response.read()
    if response.status != 200:
        raise RuntimeError(f"{address} did not return the balance: {body!r}")
    return int(json.loads(body).get("cents", 0))


def measure(
    address: str, pids: Sequence[int | None], http: str, kind: str, in_flight: int, seconds: float
) -> dict[str, float]:
    path, request = (CALLS | STORE_CALLS)[kind]
    count: Callable[[str], int] = balance if kind in CALLS else revision
    connections = ["--h1", f"-c{in_flight}"] if http == HTTP1 else [f"-m{in_flight}"]
    with tempfile.TemporaryDirectory(prefix="h2load-") as folder:
        body, log = Path(folder, "body"), Path(folder, "log")
        options = [*connections, lasting(seconds), f"--log-file={log}"]
        if http == GRPC:
            body.write_bytes(b"\0" + len(MESSAGES[kind]).to_bytes(4, "big") + MESSAGES[kind])
            options += ["-H", "content-type: application/grpc", "-H", "te: trailers"]
        else:
            body.write_text(request, encoding="ascii")
            options += ["-H", "content-type: application/json"]
        before, before_s = settled(count, address), cpu_s(*pids)
        output = subprocess.check_output(
            ["h2load", *options, "-d", body, f"http://{address}{path}"], text=True
        )
        used_s, executed = cpu_s(*pids) - before_s, count(address) - before
        load, latencies = parse(output), latencies_ms(log.read_text(encoding="ascii"))
    if not load.succeeded:
        raise RuntimeError(f"none of the {kind} at {address} has succeeded")
    if http == GRPC and load.body_bytes < load.succeeded * len(service.ACCOUNT):  # h2load ignores grpc-status
        raise RuntimeError(f"some of {load.succeeded:,} {kind} at {address} had no response")
    if kind in ("commands", "puts") and not load.succeeded <= executed <= load.started:
        raise RuntimeError(f"{load.succeeded:,} {kind} succeeded, but {address} has executed {executed:,}")
    return {
        "calls/s": load.calls_per_s,
        **{f"p{percent}, ms": percentile(latencies or [0.0], percent) for percent in (50, 99)},
        "CPU µs/call": used_s / load.succeeded * 1e6,
    }


def compare(cluster: LocalCluster, ports: Sequence[int], rounds: int, seconds: float) -> None:
    addresses = {server.name: f"127.0.0.1:{port}" for server, port in zip(cluster, ports, strict=True)}
    for server in cluster:
        server.flags += ["--listen-service-urls", f"http://{addresses[server.name]}"]
    cluster.start()

    def at_leader(http: str, kind: str, in_flight: int, seconds: float) -> dict[str, float]:
        pids = [each.pid for each in cluster]
        return measure(addresses[cluster.wait_for_leader()], pids, http, kind, in_flight, seconds)

    with fastapi_server() as (alone, pid):
        servers = {
            f"three members, {GRPC}": partial(at_leader, GRPC),
            f"three members, {HTTP1}": partial(at_leader, HTTP1),
            f"three members, {HTTP2}": partial(at_leader, HTTP2),
            f"FastAPI, {HTTP1}": partial(measure, alone, [pid], HTTP1),
        }
        for load in servers.values():
            load("commands", IN_FLIGHT, WARM_UP_S)
        for title, in_flight in LOADS.items():
            for kind in CALLS:
                loads = {
                    f"{kind}, {title}, {name}": partial(load, kind, in_flight, seconds)
                    for name, load in servers.items()
                }
                print_table(rounds, loads)


def compare_with_etcd(rounds: int, seconds: float) -> None:
    def at_leader(store: Store, kind: str, in_flight: int, seconds: float) -> dict[str, float]:
        return measure(store.leader(), list(store.pids.values()), HTTP1, kind, in_flight, seconds)

    print("\netcd {}.{}.{}".format(*etcd_version()) if etcd_path() else "\netcd is not installed")
    with all_stores() as stores:
        for store in stores:
            at_leader(store, "puts", IN_FLIGHT, WARM_UP_S)
        for title, in_flight in LOADS.items():
            for kind in STORE_CALLS:
                loads = {
                    f"{kind}, {title}, {each.name}": partial(at_leader, each, kind, in_flight, seconds)
                    for each in stores
                }
                print_table(rounds, loads)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=1, help="duration of each load")
    options = parser.parse_args()
    if missing := [each for each in BASELINE_PACKAGES if not find_spec(each)]:
        parser.error(f"the comparison with FastAPI needs {' and '.join(missing)}; run `make setup`")
    print(", ".join(f"{each} {version(each)}" for each in BASELINE_PACKAGES))
    with (
        tempfile.TemporaryDirectory() as folder,
        PortHolder() as holder,
        closing(cluster_of(ROOT, Path(folder, "bank"))) as cluster,
    ):
        compare(cluster, holder.take(len(cluster)), options.rounds, options.seconds)
    compare_with_etcd(options.rounds, options.seconds)


if __name__ == "__main__":
    main()
