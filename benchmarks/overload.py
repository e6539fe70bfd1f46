"""Measures how paxos_rsm and etcd recover from a burst of puts, and prints a Markdown table.

    ETCD=path python -m benchmarks.overload
    python -m benchmarks.overload --only links --rounds 1 --peer-transport grpcio

links  Links of 10 Mbit/s carry a steady load of 30 %. The burst is 5 MB at once, in values of 50 kB.
cpu    The steady load is 50 % of the system's own throughput with values of 200 bytes. For 5 s it rises to 400 %.

Each run has a new cluster of three servers. Puts go to its first leader through etcd's API, on a fixed schedule. They
time out after 5 s and are not retried. The recovery lasts from the end of the burst to the last put that was due and
then failed or took 2 s. "inf" means that it took over 20 s. If the load generator was late by seconds, the machine is
too small or too busy, and the burst was weaker than stated.

A bystander in another process holds a default lock. With etcd, it renews a lease of 10 s after a third of that time.
"""

import argparse
import asyncio
import gc
import os
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import cycle, islice
from math import inf
from multiprocessing import get_context
from multiprocessing.connection import Connection

import grpc

from benchmarks.peers.narrow_links import HOST, narrow_link
from benchmarks.peers.stores import SERVERS, Store, take_turns
from benchmarks.peers.table import ETCD, OURS
from benchmarks.peers.unary import KEY, PUT, call
from benchmarks.run import spread
from paxos_rsm import Client
from paxos_rsm.net.builtin.channel import Channel, ChannelCall
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.builtin.rpc_stream import prefixed
from paxos_rsm.testing.local.cluster import LocalCluster
from paxos_rsm.v1 import kv_pb2
from tests.etcd.real_etcd import HOW_TO_INSTALL, RealEtcd, etcd_path, etcd_version

PUT_METHOD = "/etcdserverpb.KV/Put"
LINK_BYTES_PER_S = 1_250_000
LINK_LOAD, LINK_VALUE_BYTES, LINK_BURST_PUTS = 0.3, 50_000, 100
CPU_LOAD, CPU_BURST_LOAD, CPU_BURST_S = 0.5, 4.0, 5.0
CALIBRATION_IN_FLIGHT, CALIBRATION_S = 256, 1.5
CONNECTIONS = 8
PAUSE_S = 0.005
"""Seconds between two batches of the load generator."""
TIMEOUT_S = 5.0
LATENCY_MAX_S = 2.0
WARM_UP_S = 2.0
STABLE_S = 5.0
"""Seconds for which a recovery must last."""
RECOVERY_MAX_S = 20.0
LOCK_TTL_S = 10
FAILED, LOCK_KEPT = "failed puts", "bystander kept its lock"


class ScheduledPuts:
    """An open-loop load. Latency counts from the time at which a put was due, even if it was sent later.

    It uses callbacks, because a task and a timer for each put would cost about as much CPU time as the leader needs.
    """

    def __init__(self, channels: list[Channel], request: bytes) -> None:
        self._channels, self._message = cycle(channels), prefixed(request)
        self._calls: deque[tuple[float, ChannelCall]] = deque()
        """The puts from the oldest unanswered one on, each with the time at which it was sent."""
        self._due_at = time.monotonic()
        self._slow_at = self._late_s = 0.0
        self._started = self._failed = 0

    async def _start(self) -> None:
        self._started += 1
        on_end = partial(self._on_end, self._due_at)
        put = await next(self._channels).stream(
            PUT_METHOD, timeout_s=TIMEOUT_S, on_message=lambda _: None, on_end=on_end
        )
        put.send_data(self._message, end=True)
        now = time.monotonic()
        self._calls.append((now, put))
        self._late_s = max(self._late_s, now - self._due_at)

    def _on_end(self, due_at: float, error: RpcError | None) -> None:
        self._failed += error is not None
        if error is not None or time.monotonic() - due_at >= LATENCY_MAX_S:
            self._slow_at = max(self._slow_at, due_at)

    async def _pause(self) -> None:
        """Lets answers arrive, and cancels the puts that have timed out."""
        await asyncio.sleep(PAUSE_S)
        while self._calls:
            sent_at, put = self._calls[0]
            if not put.is_over and time.monotonic() < sent_at + TIMEOUT_S:
                break
            put.cancel()
            self._calls.popleft()

    async def _send(self, count: float, per_s: float) -> None:
        now = time.monotonic()
        for _ in range(round(count)):
            self._due_at += 1 / per_s
            while now < self._due_at:
                await self._pause()
                now = time.monotonic()
            await self._start()
        await self._pause()

    def _is_stable(self, burst_ended_at: float) -> bool:
        is_overdue = self._calls and time.monotonic() - self._calls[0][0] >= LATENCY_MAX_S
        return not is_overdue and self._due_at >= max(burst_ended_at, self._slow_at) + STABLE_S

    async def measure(self, steady_per_s: float, burst_puts: float, burst_per_s: float) -> dict[str, float]:
        await self._send(WARM_UP_S * steady_per_s, steady_per_s)
        await self._send(burst_puts, burst_per_s)
        ended_at, is_stable = self._due_at, False
        while not is_stable and self._due_at < ended_at + RECOVERY_MAX_S + STABLE_S:
            await self._send(steady_per_s / 2, steady_per_s)
            is_stable = self._is_stable(ended_at)
        while self._calls:
            await self._pause()
        return {
            "steady load, puts/s": steady_per_s,
            "recovery, s": max(0, self._slow_at - ended_at) if is_stable else inf,
            FAILED: self._failed,
            "failed puts, %": 100 * self._failed / self._started,
            "longest delay in the load generator, s": self._late_s,
        }


async def puts_per_s(channels: list[Channel]) -> float:
    """Returns the throughput under a closed-loop load."""
    began, count = time.monotonic(), 0

    async def put(channel: Channel) -> None:
        nonlocal count
        while time.monotonic() < began + CALIBRATION_S:
            await channel.unary(PUT_METHOD, PUT, timeout_s=TIMEOUT_S)
            count += 1

    await asyncio.gather(*(put(each) for each in islice(cycle(channels), CALIBRATION_IN_FLIGHT)))
    return count / (time.monotonic() - began)


async def burst_on_links(channels: list[Channel]) -> dict[str, float]:
    request = kv_pb2.PutRequest(key=KEY, value=os.urandom(LINK_VALUE_BYTES)).SerializeToString()
    steady_per_s = LINK_LOAD * LINK_BYTES_PER_S / LINK_VALUE_BYTES
    return await ScheduledPuts(channels, request).measure(steady_per_s, LINK_BURST_PUTS, inf)


async def burst_on_cpu(channels: list[Channel]) -> dict[str, float]:
    capacity = await puts_per_s(channels)
    burst_per_s = CPU_BURST_LOAD * capacity
    return await ScheduledPuts(channels, PUT).measure(
        CPU_LOAD * capacity, CPU_BURST_S * burst_per_s, burst_per_s
    )


BURSTS = {"links": burst_on_links, "cpu": burst_on_cpu}


async def burst(case: str, endpoint: str) -> dict[str, float]:
    channels = [Channel(endpoint) for _ in range(CONNECTIONS)]
    gc.disable()  # with thousands of puts in flight, collections would stall the load generator
    try:
        return await BURSTS[case](channels)
    finally:
        gc.enable()
        await asyncio.gather(*(each.close() for each in channels))


def hold_lock(endpoints: list[str], parent: Connection) -> None:
    """Reports that it holds a lock. When the parent asks, reports whether it still does."""
    with Client(endpoints) as client:
        lock = client.lock("bystander")
        lock.acquire()
        parent.send(True)
        parent.recv()
        parent.send(lock.held)


def hold_lease(endpoints: list[str], parent: Connection) -> None:
    """Like :func:`hold_lock`, for etcd. The lease is lost if it expires, or if no answer arrives within its TTL."""
    granted = call(
        endpoints[0], "Lease/LeaseGrant", kv_pb2.LeaseGrantRequest(TTL=LOCK_TTL_S).SerializeToString()
    )
    renewal = kv_pb2.LeaseKeepAliveRequest(ID=kv_pb2.LeaseGrantResponse.FromString(granted).ID)
    expires_at = time.monotonic() + LOCK_TTL_S
    parent.send(True)
    with grpc.insecure_channel(endpoints[0]) as channel:
        keep_alive = channel.stream_stream(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            request_serializer=kv_pb2.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=kv_pb2.LeaseKeepAliveResponse.FromString,
        )
        while not parent.poll(0.5):
            left_s = expires_at - time.monotonic()
            if 0 < left_s < LOCK_TTL_S * 2 / 3:
                with suppress(grpc.RpcError):
                    for answer in keep_alive(iter([renewal]), timeout=left_s):
                        expires_at = time.monotonic() + answer.TTL
    parent.recv()
    parent.send(time.monotonic() < expires_at)


@contextmanager
def bystander(store: Store) -> Iterator[Callable[[], bool]]:
    """Holds a lock at the leader. Yields a function that tells, once, whether the lock is still held."""
    leader, context = store.leader(), get_context("spawn")
    endpoints = sorted(store.pids, key=lambda endpoint: endpoint != leader)
    ours, theirs = context.Pipe()
    process = context.Process(
        target=hold_lock if store.name == OURS else hold_lease, args=(endpoints, theirs)
    )
    with theirs:
        process.start()

    def is_held() -> bool:
        ours.send(None)
        return bool(ours.recv())

    try:
        ours.recv()
        yield is_held
    finally:
        process.kill()
        process.join()
        ours.close()


@contextmanager
def running(system: str, peer_transport: str, *, is_narrow: bool) -> Iterator[Store]:
    with ExitStack() as proxies:

        def dialed_port(port: int) -> int:
            return proxies.enter_context(narrow_link(port, LINK_BYTES_PER_S)) if is_narrow else port

        if system == ETCD:
            with RealEtcd(SERVERS, start_new_session=True, dialed_port=dialed_port) as etcd:
                yield Store.of_etcd(etcd)
                etcd.kill()
            return
        cluster = LocalCluster(SERVERS, options={"peer-transport": peer_transport})
        urls = {each.name: f"http://{HOST}:{dialed_port(each.peer_port)}" for each in cluster}
        for server in cluster:
            others = ",".join(f"{name}={url}" for name, url in urls.items() if name != server.name)
            server.flags = [*server.flags, "--peer-dial-urls", others]
        with cluster:
            cluster.wait_for_leader(everyone=True)
            yield Store.of_cluster(cluster)


def measure(case: str, system: str, peer_transport: str) -> dict[str, float]:
    with running(system, peer_transport, is_narrow=case == "links") as store, bystander(store) as is_held:
        held_at = time.monotonic()
        figures = asyncio.run(burst(case, store.leader()))
        time.sleep(max(0, held_at + LOCK_TTL_S - time.monotonic()))  # no lock can be lost earlier
        return figures | {LOCK_KEPT: is_held()}


def cell(title: str, values: list[float]) -> str:
    return (
        f"{sum(values)} of {len(values)}"
        if title == LOCK_KEPT
        else spread(values, ",.0f" if title == FAILED else ",.1f")
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, help="runs per case and system (default: 3)")
    parser.add_argument("--only", choices=BURSTS, help="measure one case")
    parser.add_argument("--peer-transport", choices=("builtin", "grpcio"), default="builtin")
    given = parser.parse_args()
    if given.rounds < 1:
        parser.error("--rounds must be at least 1")
    if etcd_path() is None:
        sys.exit(f"etcd is not installed; {HOW_TO_INSTALL}")
    version = ".".join(map(str, etcd_version()))
    print(f"| median (range) | {OURS}, {given.peer_transport} | {ETCD} {version} |\n|---|---|---|")
    for case in [given.only] if given.only else BURSTS:
        measures = {system: partial(measure, case, system, given.peer_transport) for system in (OURS, ETCD)}
        for title, samples in take_turns(given.rounds, measures).items():
            print(
                f"| {case}: {title} | {cell(title, samples[OURS])} | {cell(title, samples[ETCD])} |",
                flush=True,
            )


if __name__ == "__main__":
    main()
