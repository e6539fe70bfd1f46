"""Measures the lists and watches of a replicated gRPC service on three members.

    python -m benchmarks.service_streams --rounds 5 --seconds 5

All clients use the leader, through grpcio or through a ServiceChannel. A writer begins 100 commands per second, and
each concerns one watch. A watch's delay lasts from the start of that command until another process has the response.
"""

import argparse
import asyncio
import multiprocessing
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from importlib import import_module
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import grpc

from benchmarks.growth import Subject
from benchmarks.peers.stores import take_turns
from benchmarks.peers.table import cell
from paxos_rsm import AsyncClient
from paxos_rsm.grpcio import ServiceChannel
from paxos_rsm.testing.chaos.gaps import percentile
from paxos_rsm.testing.local.cluster import LocalCluster

WAYS = ("grpcio", "ServiceChannel")
WRITES_PER_S = 100
PROTO = """
syntax = "proto3";
service Feed {
  rpc Publish(Post) returns (Post);
  rpc List(Post) returns (stream Post);
  rpc Watch(Post) returns (stream Post);
}
message Post { uint32 number = 1; double sent_at = 2; bytes text = 3; }
"""
CODE = """
import json
from feed_pb2 import Post
from feed_pb2_grpc import FeedServicer
from paxos_rsm.grpcio import ServiceMachine, no_side_effects

class Feed(ServiceMachine, FeedServicer):
    def __init__(self):
        self.posts = []

    def Publish(self, request, context):
        self.posts.append([request.number, request.sent_at])
        return request

    @no_side_effects
    def List(self, request, context):
        for number in range(context.cursor or 0, request.number):
            yield Post(number=number, text=bytes(100))
            context.checkpoint(number + 1)

    @no_side_effects
    def Watch(self, request, context):
        if context.cursor is None:
            yield Post()
        else:
            yield from (Post(sent_at=at) for number, at in self.posts[context.cursor :] if number == request.number)
        context.checkpoint(len(self.posts))
        context.retry_on_change()

    def dump(self):
        return json.dumps(self.posts).encode()

    def load(self, state):
        self.posts = json.loads(state)
"""


def post(**fields: float) -> Any:
    return import_module("feed_pb2").Post(**fields)


@asynccontextmanager
async def stub_of(way: str, endpoint: str) -> AsyncIterator[Any]:
    stub = import_module("feed_pb2_grpc").FeedStub
    async with (
        grpc.aio.insecure_channel(endpoint) as channel,
        AsyncClient([endpoint], timeout_s=60) as client,
    ):
        yield stub(channel if way == "grpcio" else ServiceChannel(client))


def measure_list(way: str, server: Subject, count: int) -> dict[str, float]:
    async def read() -> float:
        async with stub_of(way, server.endpoint) as feed:
            began = time.monotonic()
            if [each.number async for each in feed.List(post(number=count))] != list(range(count)):
                raise RuntimeError("the list is wrong")
            return time.monotonic() - began

    Path(f"/proc/{server.pid}/clear_refs").write_text("5")  # resets the peak
    return {"seconds": asyncio.run(read()), "server's peak memory, MB": server.peak_mb()}


def watch(way: str, endpoint: str, count: int, writes: int, parent: Connection) -> None:
    """Reports that all watches have begun, and then the delay of each write."""

    async def follow(feed: Any, number: int, arrived: asyncio.Queue[float]) -> None:
        async for each in feed.Watch(post(number=number)):
            arrived.put_nowait(time.monotonic() - each.sent_at)

    async def run() -> None:
        arrived: asyncio.Queue[float] = asyncio.Queue()
        async with stub_of(way, endpoint) as feed, asyncio.TaskGroup() as group:
            tasks = [group.create_task(follow(feed, number, arrived)) for number in range(count)]
            for expected in (count, writes):
                parent.send([await arrived.get() for _ in range(expected)])
            for task in tasks:
                task.cancel()

    asyncio.run(run())


async def write(endpoint: str, watches: int, writes: int) -> list[float]:
    async def publish(feed: Any, number: int) -> float:
        await asyncio.sleep(number / WRITES_PER_S)
        began = time.monotonic()
        await feed.Publish(post(number=number % watches, sent_at=began))
        return time.monotonic() - began

    async with stub_of("grpcio", endpoint) as feed:
        await feed.Publish(post(number=watches))  # connects
        return await asyncio.gather(*(publish(feed, number) for number in range(writes)))


def measure_watches(way: str, endpoint: str, count: int, writes: int) -> dict[str, float]:
    ours, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(
        target=watch, args=(way, endpoint, count, writes, theirs)
    )
    process.start()
    theirs.close()
    ours.recv()
    seconds = {"write": asyncio.run(write(endpoint, count, writes)), "watch's delay": ours.recv()}
    process.join()
    # The leader pauses its watches after rerunning many of them. Wait, so that the next case starts without a pause.
    time.sleep(max(seconds["watch's delay"]))
    return {
        f"{name} p{percent}, ms": 1000 * percentile(sorted(values), percent)
        for name, values in seconds.items()
        for percent in (50, 99)
    }


def print_table(rounds: int, measures: Mapping[str, Callable[[], Mapping[str, float]]]) -> None:
    figures = take_turns(rounds, measures)
    print(f"\n| | {' | '.join(figures)} |\n|{'---|' * (len(figures) + 1)}")
    for name in measures:
        print(f"| {name} | {' | '.join(cell(each[name]) for each in figures.values())} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5, help="duration of the writes in each round")
    parser.add_argument(
        "--responses", type=int, nargs="+", default=[10_000, 100_000], help="lengths of lists"
    )
    parser.add_argument("--watches", type=int, nargs="+", default=[1, 1000], help="numbers of watches")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "feed.proto").write_text(PROTO)
        Path(folder, "feed.py").write_text(CODE)
        flags = ["-I.", "--python_out=.", "--grpc_python_out=."]
        subprocess.run(
            [sys.executable, "-m", "grpc_tools.protoc", *flags, "feed.proto"], cwd=folder, check=True
        )
        sys.path.insert(0, folder)  # the servers and the watching process inherit it
        with LocalCluster(3, machine="feed:Feed") as cluster:
            leader = cluster[cluster.wait_for_leader(everyone=True)]
            server, writes = (
                Subject(str(leader.endpoint), leader.pid or 0),
                round(options.seconds * WRITES_PER_S),
            )
            lists = {
                f"list of {count:,}, {way}": partial(measure_list, way, server, count)
                for way in WAYS
                for count in options.responses
            }
            print_table(options.rounds, lists)
            watches = {
                f"{count:,} watching, {way}": partial(measure_watches, way, server.endpoint, count, writes)
                for way in WAYS
                for count in options.watches
            }
            print_table(options.rounds, watches)


if __name__ == "__main__":
    main()
