"""Measures calls of etcd's API at the leader, with ``h2load`` as the client.

Like etcd's Go client, ``h2load`` sends all calls over one connection. But it ignores ``grpc-status`` and counts failed
calls as successes. So each load is verified afterwards: writes by the store's revision, grants by the number of leases,
and reads by the number of bytes in the answers.

A load repeats one request. That favors our pages, because equal large reads in flight share one encoded answer.
"""

import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from shutil import which

import grpc

from benchmarks.peers.stores import TIMEOUT_S, Store, all_stores, take_turns
from benchmarks.peers.table import Row
from benchmarks.run import cpu_s
from paxos_rsm.testing.chaos.gaps import percentile
from paxos_rsm.v1 import kv_pb2, lease_pb2

KEY = b"bench/key"
VALUE = b"v" * 200
PUT = kv_pb2.PutRequest(key=KEY, value=VALUE).SerializeToString()
RANGE = kv_pb2.RangeRequest(key=KEY).SerializeToString()
PAGE = kv_pb2.RangeRequest(key=b"page/", range_end=b"page0", limit=500).SerializeToString()
GRANT = kv_pb2.LeaseGrantRequest(TTL=3600).SerializeToString()
WARM_UP_S = 0.5


def update(value: bytes) -> bytes:
    """Returns an update as Kubernetes sends it, but with a comparison that always succeeds."""
    exists = kv_pb2.Compare(key=KEY, target=kv_pb2.Compare.MOD, result=kv_pb2.Compare.GREATER, mod_revision=0)
    return kv_pb2.TxnRequest(
        compare=[exists],
        success=[kv_pb2.RequestOp(request_put=kv_pb2.PutRequest(key=KEY, value=value))],
        failure=[kv_pb2.RequestOp(request_range=kv_pb2.RangeRequest(key=KEY))],
    ).SerializeToString()


def puts(prefix: bytes, count: int, value: bytes) -> bytes:
    """Returns a transaction that writes ``count`` keys."""
    requests = [kv_pb2.PutRequest(key=b"%s%d" % (prefix, n), value=value) for n in range(count)]
    operations = [kv_pb2.RequestOp(request_put=each) for each in requests]
    return kv_pb2.TxnRequest(success=operations).SerializeToString()


@dataclass(frozen=True)
class Load:
    """The summary printed by ``h2load``."""

    calls_per_s: float
    started: int
    succeeded: int
    """Calls answered with HTTP status 200, whatever their ``grpc-status``."""
    body_bytes: int
    """Total length of the answers' DATA frames."""


def parse(output: str) -> Load:
    rate = re.search(r"^finished in \S+, ([\d.]+) req/s", output, re.M)
    requests = re.search(r"^requests: .* (\d+) started, .* (\d+) succeeded,", output, re.M)
    body = re.search(r"^traffic: .*\((\d+)\) data$", output, re.M)
    if rate is None or requests is None or body is None:
        raise RuntimeError(f"h2load printed no summary: {output[-1000:]}")
    return Load(float(rate[1]), int(requests[1]), int(requests[2]), int(body[1]))


def h2load(endpoint: str, method: str, request: bytes, *options: str, package: str = "etcdserverpb") -> Load:
    """Repeats a request over one connection. Raises RuntimeError if ``h2load`` is missing or fails."""
    if which("h2load") is None:
        raise RuntimeError("h2load is not installed; on Debian and Ubuntu: apt-get install -y nghttp2-client")
    with tempfile.NamedTemporaryFile(prefix="h2load-") as body:
        body.write(b"\0" + len(request).to_bytes(4, "big") + request)
        body.flush()
        headers = ("-H", "content-type: application/grpc", "-H", "te: trailers")
        url = f"http://{endpoint}/{package}.{method}"
        command = ["h2load", "--npn-list=h2", *options, *headers, "-d", body.name, url]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"h2load failed: {done.stdout[-1000:]}{done.stderr[-1000:]}")
    return parse(done.stdout)


def lasting(seconds: float) -> str:
    """Returns the option of ``h2load`` for a duration. It only accepts integers."""
    return f"-D{round(seconds * 1000)}ms"


def call(endpoint: str, method: str, request: bytes) -> bytes:
    with grpc.insecure_channel(endpoint, [("grpc.max_receive_message_length", -1)]) as channel:
        send: Callable[..., bytes] = channel.unary_unary(f"/etcdserverpb.{method}")
        return send(request, timeout=TIMEOUT_S)


def revision(endpoint: str) -> int:
    return kv_pb2.RangeResponse.FromString(call(endpoint, "KV/Range", RANGE)).header.revision


def lease_count(endpoint: str) -> int:
    return len(lease_pb2.LeaseLeasesResponse.FromString(call(endpoint, "Lease/LeaseLeases", b"")).leases)


def settled(count: Callable[[str], int], endpoint: str) -> int:
    """Returns a count once it stands still. A timed load ends with writes in flight."""
    earlier = None
    while (latest := count(endpoint)) != earlier:
        earlier = latest
        time.sleep(0.05)
    return latest


def write_load(
    method: str, request: bytes, count: Callable[[str], int], endpoint: str, *options: str
) -> Load:
    """Runs a load of writes. Raises RuntimeError unless each successful call has increased ``count`` by one."""
    before = settled(count, endpoint)
    load = h2load(endpoint, method, request, *options)
    written = count(endpoint) - before
    if not load.succeeded <= written <= load.started:
        raise RuntimeError(f"{load.succeeded:,} writes succeeded, but the store has executed {written:,}")
    return load


def range_load(request: bytes, endpoint: str, *options: str) -> Load:
    """Runs a load of linearizable reads. Raises RuntimeError if the answers are too short to contain the values."""
    answer_bytes = 5 + len(call(endpoint, "KV/Range", request))
    load = h2load(endpoint, "KV/Range", request, *options)
    if load.body_bytes < load.succeeded * answer_bytes:
        raise RuntimeError(
            f"{load.succeeded:,} reads had {load.body_bytes:,} bytes, not {answer_bytes} bytes each"
        )
    return load


LOADS: dict[str, Callable[..., Load]] = {
    "put": partial(write_load, "KV/Put", PUT, revision),
    "transaction": partial(write_load, "KV/Txn", update(VALUE), revision),
    "read": partial(range_load, RANGE),
}

THROUGHPUTS: list[tuple[str, int, Callable[..., Load]]] = [
    *((kind, 64, load) for kind, load in LOADS.items()),
    ("500 keys of 1 kB each, page", 4, partial(range_load, PAGE)),
    ("4 kB value, transaction", 64, partial(write_load, "KV/Txn", update(b"v" * 4000), revision)),
    ("10 puts each, transaction", 64, partial(write_load, "KV/Txn", puts(KEY, 10, VALUE), revision)),
    ("lease grant", 64, partial(write_load, "Lease/LeaseGrant", GRANT, lease_count)),
]
"""The kind of call, the number in flight, and the load. Those that leave much data behind come last."""


def latencies_ms(log: str) -> list[float]:
    """Returns the latencies in a log of ``h2load``, in ascending order. Raises RuntimeError if a call failed."""
    calls = [tuple(map(int, line.split("\t")[:3])) for line in log.splitlines()]
    if failed := sum(status != 200 for _, status, _ in calls):
        raise RuntimeError(f"{failed} of {len(calls)} calls failed")
    return sorted(took_us / 1000 for _, _, took_us in calls)


def timed(kind: str, endpoint: str, *options: str) -> list[float]:
    with tempfile.TemporaryDirectory(prefix="h2load-") as directory:
        log = Path(directory, "log")
        LOADS[kind](endpoint, *options, f"--log-file={log}")
        return latencies_ms(log.read_text(encoding="ascii"))


def latency(store: Store, seconds: float) -> dict[str, float]:
    leader = store.leader()
    found = {
        f"sequential {kind}, p50, ms": percentile(timed(kind, leader, "-m1", lasting(seconds)), 50)
        for kind in LOADS
    }
    # Each put is sent on time, even if earlier ones have not been answered.
    paced = timed("put", leader, "--rps=100", "-m100", f"-n{round(100 * seconds)}")
    return found | {
        f"100 puts per second, p{percent}, ms": percentile(paced, percent) for percent in (50, 99)
    }


def throughput(
    kind: str, in_flight: int, load: Callable[..., Load], store: Store, seconds: float
) -> dict[str, float]:
    leader = store.leader()
    before_s = cpu_s(*store.pids.values())
    result = load(leader, f"-m{in_flight}", lasting(seconds))
    used_s = cpu_s(*store.pids.values()) - before_s
    found = {f"{in_flight} in flight, {kind}s/s": result.calls_per_s}
    if kind == "put":
        found[f"{in_flight} in flight, servers' CPU time per put, µs"] = used_s / result.succeeded * 1e6
    return found


def call_rows(rounds: int, seconds: float, beside: Sequence[Path]) -> Iterator[Row]:
    with all_stores(beside) as stores:
        for store in stores:
            for batch in range(10):
                call(store.leader(), "KV/Txn", puts(b"page/%d/" % batch, 100, b"v" * 1000))
            LOADS["put"](store.leader(), "-m8", lasting(WARM_UP_S))
        # Throughput comes last, because it fills the logs and starts snapshots.
        parts: list[Callable[[Store, float], dict[str, float]]] = [latency]
        parts += [partial(throughput, *each) for each in THROUGHPUTS]
        for measure in parts:
            measures = {store.name: partial(measure, store, seconds) for store in stores}
            for figure, samples in take_turns(rounds, measures).items():
                yield Row(figure, samples, figure.endswith("/s"))
