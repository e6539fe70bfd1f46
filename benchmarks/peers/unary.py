"""Measures unary puts and linearizable reads of one key, with ``h2load`` as the client.

Like etcd's Go client, ``h2load`` sends all calls over one connection. But it ignores ``grpc-status`` and counts failed
calls as successes. So each load is verified afterwards: puts by the store's revision, and reads by the number of bytes
in the answers.
"""

import re
import subprocess
import tempfile
from dataclasses import dataclass
from shutil import which

from benchmarks.peers.stores import TIMEOUT_S, Store, both_stores, take_turns
from benchmarks.peers.table import Samples, Settings
from benchmarks.run import cpu_s
from paxos_rsm._proto import kv_pb2

__all__ = ["follower_puts", "put_load", "unary_calls"]

KEY = b"bench/key"
VALUE = b"v" * 200
PUT = kv_pb2.PutRequest(key=KEY, value=VALUE).SerializeToString()
RANGE = kv_pb2.RangeRequest(key=KEY).SerializeToString()
WARM_UP_S = 0.5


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


def h2load(endpoint: str, method: str, request: bytes, *options: str, scheme: str = "http") -> Load:
    """Repeats a request over one connection. Raises RuntimeError if ``h2load`` is missing or fails."""
    if which("h2load") is None:
        raise RuntimeError("h2load is not installed; on Debian and Ubuntu: apt-get install -y nghttp2-client")
    with tempfile.NamedTemporaryFile(prefix="h2load-") as body:
        body.write(b"\0" + len(request).to_bytes(4, "big") + request)
        body.flush()
        headers = ("-H", "content-type: application/grpc", "-H", "te: trailers")
        url = f"{scheme}://{endpoint}/etcdserverpb.KV/{method}"
        command = ["h2load", "--npn-list=h2", *options, *headers, "-d", body.name, url]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"h2load failed: {done.stdout[-1000:]}{done.stderr[-1000:]}")
    return parse(done.stdout)


def lasting(seconds: float) -> str:
    """Returns the option of ``h2load`` for a duration. It only accepts integers."""
    return f"-D{round(seconds * 1000)}ms"


def read_key(store: Store, endpoint: str) -> kv_pb2.RangeResponse:
    """Reads the key. The header of the response has the store's revision."""
    with store.channel(endpoint) as channel:
        read = channel.unary_unary(
            "/etcdserverpb.KV/Range",
            request_serializer=kv_pb2.RangeRequest.SerializeToString,
            response_deserializer=kv_pb2.RangeResponse.FromString,
        )
        answer: kv_pb2.RangeResponse = read(kv_pb2.RangeRequest(key=KEY), timeout=TIMEOUT_S)
    return answer


def put_load(store: Store, endpoint: str, *options: str) -> Load:
    """Runs a load of puts. Raises RuntimeError if the revision does not match the number of successful puts."""
    before = read_key(store, endpoint).header.revision
    load = h2load(endpoint, "Put", PUT, *options, scheme=store.scheme)
    after = read_key(store, endpoint)
    if not load.succeeded <= after.header.revision - before <= load.started:
        raise RuntimeError(
            f"{load.succeeded:,} puts succeeded, but the revision increased by {after.header.revision - before:,}"
        )
    if after.kvs[0].value != VALUE:
        raise RuntimeError("the key does not have the value that was put")
    return load


def range_load(store: Store, endpoint: str, *options: str) -> Load:
    """Runs a load of linearizable reads. Raises RuntimeError if the answers are too short to contain the value."""
    answer_bytes = 5 + read_key(store, endpoint).ByteSize()
    load = h2load(endpoint, "Range", RANGE, *options, scheme=store.scheme)
    if load.body_bytes < load.succeeded * answer_bytes:
        raise RuntimeError(
            f"{load.succeeded:,} reads had {load.body_bytes:,} bytes, not {answer_bytes} bytes each"
        )
    return load


LOADS = {"put": put_load, "range": range_load}


def unary_calls(in_flight: int, tls: bool, settings: Settings) -> dict[str, Samples]:
    """Measures calls per second at the leader, and its processor time per call in µs."""
    streams = f"-m{in_flight}"

    def measure(store: Store) -> dict[str, float]:
        leader = store.leader()
        pid = store.pids[leader]
        found = {}
        for kind, load in LOADS.items():
            before_s = cpu_s(pid)
            result = load(store, leader, streams, lasting(settings.seconds))
            found[kind] = result.calls_per_s
            found[f"{kind}-cpu"] = (cpu_s(pid) - before_s) / result.succeeded * 1e6
        return found

    with both_stores(tls=tls) as stores:
        for store in stores:
            put_load(store, store.leader(), streams, lasting(WARM_UP_S))
        return take_turns(settings.rounds, stores, measure)


def follower_puts(settings: Settings) -> dict[str, Samples]:
    """Measures puts per second at a follower, one at a time."""

    def measure(store: Store, seconds: float = settings.seconds) -> dict[str, float]:
        _, follower = store.leader_and_follower()
        return {"put": put_load(store, follower, "-m1", lasting(seconds)).calls_per_s}

    with both_stores() as stores:
        for store in stores:
            measure(store, WARM_UP_S)
        return take_turns(settings.rounds, stores, measure)
