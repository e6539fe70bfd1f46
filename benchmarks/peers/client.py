"""Compares the client libraries: AsyncClient with our servers, and ``grpc.aio`` with etcd.

Both use the loop of ``paxos-rsm bench``, each in a new process that does not import the rest of the benchmark.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from itertools import cycle
from multiprocessing import get_context
from time import perf_counter, process_time
from typing import Any, ParamSpec, TypeVar

import grpc

from benchmarks.peers.stores import Store, both_stores, take_turns
from benchmarks.peers.table import Samples, Settings
from paxos_rsm import AsyncClient
from paxos_rsm._proto import kv_pb2
from paxos_rsm.cli.lab.bench import summarize
from paxos_rsm.cli.lab.load import Measured, measure

__all__ = ["burst", "latency", "throughput"]

KINDS = ("put", "get")
KEYS = [b"client/%04d" % number for number in range(1_000)]
VALUE = b"v" * 200
WARM_UP_S = 0.5
TIMEOUT_S = 60.0
CANDIDATES = (64, 128, 256, 512)
"""Calls in flight that are tried to find the best rate of ``grpc.aio``."""
CANDIDATE_S = 1.0

P = ParamSpec("P")
T = TypeVar("T")


def in_new_process(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Runs a function in a process that inherits nothing from this one. Raises RuntimeError if it fails."""
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as executor:
        try:
            return executor.submit(function, *args, **kwargs).result()
        except Exception as error:
            raise RuntimeError(f"{function.__name__} failed in its client process: {error!r}") from error


class GrpcClient:
    """Puts and gets with ``grpc.aio`` and etcd's messages, as etcd's users in Python write them."""

    def __init__(self, endpoint: str) -> None:
        self._channel = grpc.aio.insecure_channel(endpoint)
        self._put: Any = self._channel.unary_unary(
            "/etcdserverpb.KV/Put",
            request_serializer=kv_pb2.PutRequest.SerializeToString,
            response_deserializer=kv_pb2.PutResponse.FromString,
        )
        self._range: Any = self._channel.unary_unary(
            "/etcdserverpb.KV/Range",
            request_serializer=kv_pb2.RangeRequest.SerializeToString,
            response_deserializer=kv_pb2.RangeResponse.FromString,
        )

    def put(self, key: bytes, value: bytes) -> Awaitable[Any]:
        call: Awaitable[Any] = self._put(kv_pb2.PutRequest(key=key, value=value), timeout=TIMEOUT_S)
        return call

    def get(self, key: bytes) -> Awaitable[Any]:
        call: Awaitable[Any] = self._range(kv_pb2.RangeRequest(key=key), timeout=TIMEOUT_S)
        return call

    async def close(self) -> None:
        await self._channel.close()


@dataclass(frozen=True)
class Load:
    calls_per_s: float
    median_ms: float
    cpu_us: float
    """Processor time of the client per call."""


async def drive(name: str, endpoint: str, kind: str, in_flight: int, seconds: float) -> Load:
    """Keeps ``in_flight`` calls going. Raises RuntimeError if one fails."""
    client: Any = AsyncClient(endpoint, timeout_s=TIMEOUT_S) if name == "paxos_rsm" else GrpcClient(endpoint)
    keys = cycle(KEYS)
    operations = {"put": lambda: client.put(next(keys), VALUE), "get": lambda: client.get(next(keys))}
    measured = Measured()
    try:
        await asyncio.gather(*(client.put(key, VALUE) for key in KEYS))
        before_s = process_time()
        await measure(
            operations[kind],
            measured,
            in_flight=in_flight,
            rate=0,
            warm_up_s=WARM_UP_S,
            duration_s=seconds,
        )
        cpu_s = process_time() - before_s
    finally:
        await client.close()
    if measured.errors:
        raise RuntimeError(f"{measured.errors} calls to {name} failed, the first with {measured.first_error}")
    median_ms = summarize(measured.latencies_us)["p50_ms"]
    if median_ms is None:
        raise RuntimeError(f"no call to {name} was answered within {seconds:g} s")
    return Load(measured.answered / seconds, median_ms, cpu_s / measured.total * 1e6)


def drive_alone(name: str, endpoint: str, kind: str, in_flight: int, seconds: float) -> Load:
    return asyncio.run(drive(name, endpoint, kind, in_flight, seconds))


def best_in_flight(store: Store, kind: str) -> int:
    endpoint = store.leader()
    return max(
        CANDIDATES,
        key=lambda in_flight: (
            in_new_process(drive_alone, store.name, endpoint, kind, in_flight, CANDIDATE_S).calls_per_s
        ),
    )


def throughput(in_flight: int, settings: Settings) -> dict[str, Samples]:
    """Measures calls per second: our library with ``in_flight`` calls, ``grpc.aio`` with its best number of calls."""
    with both_stores() as stores:
        counts = {(stores[0].name, kind): in_flight for kind in KINDS}
        counts |= {(store.name, kind): best_in_flight(store, kind) for store in stores[1:] for kind in KINDS}

        def sample(store: Store) -> dict[str, float]:
            found: dict[str, float] = {}
            for kind in KINDS:
                count = counts[store.name, kind]
                load = in_new_process(drive_alone, store.name, store.leader(), kind, count, settings.seconds)
                found |= {kind: load.calls_per_s, f"{kind}-cpu": load.cpu_us}
            return found

        found = take_turns(settings.rounds, stores, sample)
    for store in stores[1:]:
        for kind in KINDS:
            note = f"etcd's client is grpc.aio {grpc.__version__} with {counts[store.name, kind]} calls in flight"
            found[kind] = Samples(found[kind].ours, found[kind].theirs, note)
    return found


def latency(settings: Settings) -> dict[str, Samples]:
    """Measures the median latency in milliseconds, with one call at a time."""

    def sample(store: Store) -> dict[str, float]:
        leader = store.leader()
        return {
            kind: in_new_process(drive_alone, store.name, leader, kind, 1, settings.seconds).median_ms
            for kind in KINDS
        }

    with both_stores() as stores:
        return take_turns(settings.rounds, stores, sample)


def connect_at_once(endpoints: Sequence[str], clients: int) -> float:
    """Returns the seconds until ``clients`` new clients have all received the answer to their first put."""

    async def connect() -> float:
        made = [AsyncClient(endpoints, timeout_s=TIMEOUT_S) for _ in range(clients)]
        begun = perf_counter()
        await asyncio.gather(*(client.put(b"burst/%d" % number) for number, client in enumerate(made)))
        took_s = perf_counter() - begun
        await asyncio.gather(*(client.close() for client in made))
        return took_s

    return asyncio.run(connect())


def burst(clients: int, settings: Settings) -> dict[str, Samples]:
    with both_stores(compare=False) as (ours,):
        return take_turns(
            settings.rounds,
            [ours],
            lambda store: {"seconds": in_new_process(connect_at_once, list(store.pids), clients)},
        )
