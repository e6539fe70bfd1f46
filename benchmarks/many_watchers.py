"""Measures what many watches of one key cost their server, ours and etcd's in turns.

    ETCD=path python -m benchmarks.many_watchers
    python -m benchmarks.many_watchers --only wait --rounds 3

All watches are at the leader of three servers. There are two measurements:

- the leader's processor time for each event, if 1,000 connections have one watch each. The key is put at a fixed rate.
  The cost of as many puts to a key without watches is subtracted.
- the longest wait of another client that puts one key after another, while 100,000 watches on 100 connections get one
  event.
"""

import argparse
import asyncio
import multiprocessing
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from multiprocessing.sharedctypes import Synchronized
from typing import TypeAlias

from benchmarks.peers.stores import Store, both_stores, take_turns
from benchmarks.run import cpu_s, spread
from paxos_rsm._proto import kv_pb2, watch_pb2
from paxos_rsm.wire.channel import Channel, ChannelCall
from paxos_rsm.wire.codes import RpcError

WATCHED, OTHER = b"watched", b"other"
VALUE = b"v" * 200
CONNECTIONS, WATCHES_EACH = 100, 1_000
"""For the measurement of the wait."""
WARM_UP_PUTS = 5
TIMEOUT_S = 60.0
POLL_S = 0.002

Count: TypeAlias = "Synchronized[int]"


# ---- the process with the watches ------------------------------------------------------------------------------


async def watch(endpoint: str, connections: int, each: int, created: Count, events: Count) -> None:
    """Creates watches, and counts what they get until this process is terminated."""
    request = watch_pb2.WatchRequest(create_request=watch_pb2.WatchCreateRequest(key=WATCHED))
    encoded = request.SerializeToString()

    def take(message: bytes) -> None:
        response = watch_pb2.WatchResponse.FromString(message)
        if response.canceled:
            sys.exit(f"a watch was canceled: {response.cancel_reason}")
        created.value += response.created
        events.value += len(response.events)

    def end(error: RpcError | None) -> None:
        sys.exit(f"a stream of watches has ended: {error}")

    calls: list[ChannelCall] = []
    for _ in range(connections):
        call = await Channel(endpoint).stream("/etcdserverpb.Watch/Watch", on_message=take, on_end=end)
        calls.append(call)
        for _ in range(each):
            await call.write(encoded)
    await asyncio.Event().wait()


def run_watches(endpoint: str, connections: int, each: int, created: Count, events: Count) -> None:
    asyncio.run(watch(endpoint, connections, each, created, events))


class Watches:
    """Watches of ``WATCHED`` in another process, so that its processor time does not delay the puts."""

    def __init__(self, endpoint: str, connections: int, each: int) -> None:
        context = multiprocessing.get_context("spawn")
        self.count = connections * each
        self._created: Count = context.Value("q", 0, lock=False)
        self._events: Count = context.Value("q", 0, lock=False)
        arguments = endpoint, connections, each, self._created, self._events
        self.process = context.Process(target=run_watches, args=arguments)
        self.process.start()

    async def created(self) -> None:
        await self._until(lambda: self._created.value == self.count)

    async def got(self, puts: int) -> None:
        """Waits until each watch has got this number of events. Raises RuntimeError if it gets more."""
        await self._until(lambda: self._events.value >= puts * self.count)
        if self._events.value > puts * self.count:
            raise RuntimeError(f"{self._events.value:,} events came, not {puts * self.count:,}")

    async def _until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            if not self.process.is_alive() or time.monotonic() > deadline:
                raise RuntimeError(
                    f"{self._created.value:,} of {self.count:,} watches got {self._events.value:,} events"
                )
            await asyncio.sleep(POLL_S)


@contextmanager
def watching(endpoint: str, connections: int, each: int) -> Iterator[Watches]:
    watches = Watches(endpoint, connections, each)
    try:
        yield watches
    finally:
        watches.process.terminate()
        watches.process.join()


# ---- measurements ----------------------------------------------------------------------------------------------


async def put(channel: Channel, key: bytes) -> None:
    request = kv_pb2.PutRequest(key=key, value=VALUE).SerializeToString()
    await channel.unary("/etcdserverpb.KV/Put", request, timeout_s=TIMEOUT_S)


async def put_at_rate(channel: Channel, key: bytes, puts: int, rate: float) -> None:
    begun = time.perf_counter()
    for number in range(puts):
        await asyncio.sleep(begun + number / rate - time.perf_counter())
        await put(channel, key)
    await asyncio.sleep(begun + puts / rate - time.perf_counter())


async def event_us(store: Store, watchers: int, puts: int, rate: float) -> Mapping[str, float]:
    """Returns the leader's microseconds of processor time for an event of one watcher."""
    leader = store.leader()
    pid = store.pids[leader]
    channel = Channel(leader)
    with watching(leader, watchers, 1) as watches:
        await watches.created()
        await put_at_rate(channel, WATCHED, WARM_UP_PUTS, rate)
        await watches.got(WARM_UP_PUTS)
        begun_s = cpu_s(pid)
        await put_at_rate(channel, OTHER, puts, rate)
        unwatched_s = cpu_s(pid) - begun_s
        begun_s = cpu_s(pid)
        await put_at_rate(channel, WATCHED, puts, rate)
        await watches.got(WARM_UP_PUTS + puts)
        used_s = cpu_s(pid) - begun_s - unwatched_s
    await channel.close()
    return {"event": used_s / puts / watchers * 1e6}


async def longest_wait_ms(store: Store) -> Mapping[str, float]:
    """Returns the longest wait for a put, from a write to the watched key until all watches have its event."""
    leader = store.leader()
    writer, other = Channel(leader), Channel(leader)
    waits_s: list[float] = []
    is_done = False

    async def put_on() -> None:
        while not is_done:
            begun = time.perf_counter()
            await put(other, OTHER)
            waits_s.append(time.perf_counter() - begun)

    with watching(leader, CONNECTIONS, WATCHES_EACH) as watches:
        await watches.created()
        await put(writer, WATCHED)
        await watches.got(1)
        putting = asyncio.create_task(put_on())
        begun = time.perf_counter()
        await put(writer, WATCHED)
        await watches.got(2)
        took_s = time.perf_counter() - begun
        is_done = True
        await putting
    for channel in (writer, other):
        await channel.close()
    return {"wait": max(waits_s) * 1e3, "last event": took_s * 1e3}


FIGURES = {
    "event": "leader's processor time for an event of one watcher, µs",
    "wait": "longest wait of another client, ms",
    "last event": "time until the last watch had the event, ms",
}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--watchers", type=int, default=1_000, help="connections with one watch each")
    parser.add_argument("--puts", type=int, default=50)
    parser.add_argument("--rate", type=float, default=10.0, help="puts a second")
    parser.add_argument("--only", choices=["event", "wait"], help="make one of the measurements")
    given = parser.parse_args()
    measurements: dict[str, Callable[[Store], Mapping[str, float]]] = {
        "event": lambda store: asyncio.run(event_us(store, given.watchers, given.puts, given.rate)),
        "wait": lambda store: asyncio.run(longest_wait_ms(store)),
    }
    with both_stores() as stores:
        for name, measure in measurements.items():
            if given.only in (None, name):
                found = take_turns(given.rounds, stores, measure)
                for figure, samples in found.items():
                    print(f"{FIGURES[figure]}: ours {spread(samples.ours)}, etcd {_spread(samples.theirs)}")


def _spread(values: Sequence[float]) -> str:
    return spread(list(values)) if values else "not installed"


if __name__ == "__main__":
    main()
