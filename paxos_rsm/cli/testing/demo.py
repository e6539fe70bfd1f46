"""``paxos-rsm demo``: kills a leader and shows that no acknowledged write is lost.

A thread writes continuously through all three servers, each time to a new key. At the end, all servers must have the
same digest, and every acknowledged key must exist with version 1. A write that was executed twice would have made it 2.
"""

import asyncio
import contextlib
import functools
import itertools
import threading
import time
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from typing import Any

import click
from rich.console import Console
from rich.markup import escape

from paxos_rsm.cli.diagnose.log import LogPager
from paxos_rsm.cli.diagnose.log_lines import entry_lines, heading
from paxos_rsm.cli.failures import Failure, describe
from paxos_rsm.cli.options import option, subcommand
from paxos_rsm.cli.testing.cluster import EndedBySignal, raising_on_signals
from paxos_rsm.client.transport.endpoints import ChannelFactory, parse_endpoints
from paxos_rsm.errors import ClientError, PaxosRsmError
from paxos_rsm.testing.chaos.gaps import longest_gap
from paxos_rsm.testing.local.cluster import LocalCluster
from paxos_rsm.testing.local.errors import LocalClusterError

SERVERS = 3
WRITES_PER_S = 500
IN_FLIGHT = 64
CLIENT_TIMEOUT_S = 10.0
STEP_TIMEOUT_S = 20.0
WRITES_BEFORE = 500
"""Acknowledged writes to wait for before each step: kill the leader, restart it, compare the servers."""
READ_AT_ONCE = 512
SLOTS_SHOWN = 3
"""Slots of the log to show on each side of the change of leader."""

Run = Callable[[Coroutine[Any, Any, None]], None]
"""Runs a coroutine to its end, like ``asyncio.run``."""


def key_of(number: int) -> bytes:
    return b"demo/%08d" % number


def value_of(number: int) -> bytes:
    return b"value of %d" % number


class SteadyWriter:
    """Writes at a constant rate in a separate thread, and records what was acknowledged."""

    def __init__(self, endpoints: Sequence[str], run: Run = asyncio.run) -> None:
        self.numbers: list[int] = []
        """Acknowledged writes."""
        self.times_ms: list[float] = []
        """Times of the acknowledgements by the monotonic clock, in order."""
        self.unknown = 0
        """Number of writes that failed. They may have been executed, so they prove nothing."""
        self._first_error = "none failed"
        self._endpoints = list(endpoints)
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(run,), name="writer", daemon=True)
        self._failure: BaseException | None = None
        self._cancel: Callable[[], object] | None = None
        self._thread.start()

    def finish(self) -> None:
        """Stops writing and waits for outstanding answers. Raises Failure if the thread failed."""
        self._ended.set()
        self._thread.join(CLIENT_TIMEOUT_S + STEP_TIMEOUT_S)
        self._raise_failure()

    def abandon(self) -> None:
        """Stops writing without waiting for answers. Does nothing if the thread has ended."""
        self._ended.set()
        if self._cancel is not None:
            with contextlib.suppress(RuntimeError):  # the loop may be closed by now
                self._cancel()
        self._thread.join(STEP_TIMEOUT_S)

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise Failure(f"the writer failed: {describe(self._failure)}") from self._failure

    def wait_for(self, count: int) -> None:
        """Waits until ``count`` more writes are acknowledged. Raises Failure if that takes too long."""
        wanted = len(self.times_ms) + count
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while len(self.times_ms) < wanted:
            self._raise_failure()
            if time.monotonic() > deadline:
                raise Failure(
                    f"too few writes were acknowledged within {STEP_TIMEOUT_S:g} s ({self._first_error})"
                )
            time.sleep(0.02)

    def _run(self, run: Run) -> None:
        try:
            run(self._write())
        except BaseException as error:  # raised again in the main thread
            self._failure = error

    async def _write(self) -> None:
        """Writes a new key at each tick of a fixed rate, with up to ``IN_FLIGHT`` writes in flight."""
        from paxos_rsm.client import AsyncClient

        task = asyncio.current_task()
        if task is not None:
            self._cancel = functools.partial(asyncio.get_running_loop().call_soon_threadsafe, task.cancel)
        started = time.monotonic()
        numbers = itertools.count()

        async def write_in_turn(client: Any) -> None:
            while not self._ended.is_set():
                number = next(numbers)
                await asyncio.sleep(max(0.0, started + number / WRITES_PER_S - time.monotonic()))
                try:
                    await client.put(key_of(number), value_of(number))
                except ClientError as error:
                    if not self.unknown:
                        self._first_error = describe(error)
                    self.unknown += 1
                else:
                    self.numbers.append(number)
                    self.times_ms.append(time.monotonic() * 1e3)

        async with AsyncClient(self._endpoints, timeout_s=CLIENT_TIMEOUT_S) as client:
            await asyncio.gather(*(write_in_turn(client) for _ in range(IN_FLIGHT)))


class Story:
    """Prints the numbered steps of the demo."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._steps = itertools.count(1)

    @contextlib.contextmanager
    def step(self, title: str) -> Iterator[None]:
        self._console.print(f"\n[bold cyan]{next(self._steps)}[/] [bold]{escape(title)}[/]")
        with self._console.status("[dim]...[/]"):
            yield

    def print(self, text: str) -> None:
        self._console.print(f"  {text}", highlight=False)


def run_demo(story: Story, cluster: LocalCluster, run: Run, factory: ChannelFactory | None) -> None:
    endpoints = dict(zip(cluster.names, parse_endpoints(cluster.endpoints, factory=factory), strict=True))
    with story.step("start three servers, each a process with its own data directory"):
        cluster.start(timeout_s=STEP_TIMEOUT_S)
        leader = cluster.wait_for_leader(STEP_TIMEOUT_S)
        for server in cluster:
            role = " [green]leader[/]" if server.name == leader else ""
            story.print(f"{server.name}  {server.endpoint}  process {server.pid}{role}")
    followers = [name for name in cluster.names if name != leader]
    with story.step("write through one server, read through another"):
        run(_write_and_read(story, endpoints, *followers))
    writer = SteadyWriter(list(endpoints.values()), run)
    try:
        with story.step("write continuously through all three servers"):
            writer.wait_for(WRITES_BEFORE)
            story.print(f"{len(writer.times_ms):,} writes acknowledged")
        with story.step(f"kill -9 {cluster[leader].pid}: {leader}, the leader, dies"):
            successor = _kill_leader(story, cluster, leader, writer)
        with story.step(f"paxos-rsm log: {successor} continues the log with a higher ballot"):
            # The writer occupies the shared event loop, so this call uses the built-in transport.
            asyncio.run(_show_log(story, cluster[successor].endpoint))
        with story.step(f"restart {leader} with the data on its disk"):
            cluster[leader].start()
            cluster.wait_until(
                lambda: cluster.leader(everyone=True), "leader that all follow", STEP_TIMEOUT_S
            )
            writer.wait_for(WRITES_BEFORE)
            writer.finish()
            count = f"{len(writer.numbers):,}"
            story.print(f"{count} writes acknowledged in total, {writer.unknown} without an answer")
    finally:
        writer.abandon()
    with story.step("compare the states of the three servers"):
        slot, digest = cluster.wait_until(lambda: _same_state(cluster), "equal states", STEP_TIMEOUT_S)
        for name in cluster.names:
            story.print(f"{name}  applied slot {slot}  digest {digest}")
    with story.step(f"read every acknowledged write through {leader}"):
        run(_read_back(endpoints[leader], writer.numbers))
        story.print(f"{count} of {count} found, each executed once")


async def _write_and_read(story: Story, endpoints: Mapping[str, str], one: str, other: str) -> None:
    from paxos_rsm.client import AsyncClient

    async with AsyncClient([endpoints[one]], timeout_s=CLIENT_TIMEOUT_S) as client:
        await client.put("greeting", "hello")
        story.print(f"put greeting hello   through {one}, a follower   OK")
    async with AsyncClient([endpoints[other]], timeout_s=CLIENT_TIMEOUT_S) as client:
        found = (await client.get("greeting")).value
    if found != b"hello":
        raise Failure(f"{other} returned {found!r}, not what was written through {one} before")
    story.print(f"get greeting         through {other}, a follower   hello")


def _kill_leader(story: Story, cluster: LocalCluster, leader: str, writer: SteadyWriter) -> str:
    """Kills the leader, and returns its successor once that has acknowledged writes."""
    killed_at_ms = time.monotonic() * 1e3
    cluster[leader].kill()
    following = cluster.wait_for_leader(STEP_TIMEOUT_S)
    writer.wait_for(WRITES_BEFORE)
    gap_ms = longest_gap(writer.times_ms, killed_at_ms, writer.times_ms[-1])
    story.print(
        f"{following} is the new leader; writes were interrupted for at most [bold]{gap_ms:.0f} ms[/]"
    )
    story.print(f"{len(writer.times_ms):,} writes acknowledged")
    return following


async def _show_log(story: Story, endpoint: str) -> None:
    """Prints the slots around the first one with the highest ballot."""
    entries = [entry async for entry in LogPager([endpoint], CLIENT_TIMEOUT_S).since(0)]
    rounds = [entry.ballot.round for entry in entries]
    change, last_slot = rounds.index(max(rounds)), entries[-1].slot
    story.print(heading(last_slot))
    for entry in entries[max(0, change - SLOTS_SHOWN) : change + SLOTS_SHOWN]:
        first, *others = entry_lines(entry, last_slot)
        story.print(escape(first) + (f" and {len(others)} more" if others else ""))
    story.print("a resent command can appear in two slots, but it runs only once")


def _same_state(cluster: LocalCluster) -> tuple[int, str] | None:
    """Returns the applied slot and the digest if all servers report the same ones, and otherwise None."""
    answers = cluster.statuses(digest=True).values()
    held = {(answer.applied_slot, answer.digest.hex()) for answer in answers}
    return held.pop() if len(answers) == len(cluster) and len(held) == 1 else None


async def _read_back(endpoint: str, numbers: Sequence[int]) -> None:
    """Raises Failure unless each of these writes is in the store, and was executed once."""
    from paxos_rsm.client import AsyncClient

    async with AsyncClient([endpoint], timeout_s=CLIENT_TIMEOUT_S) as client:
        for at in range(0, len(numbers), READ_AT_ONCE):
            part = numbers[at : at + READ_AT_ONCE]
            answers = await asyncio.gather(*(client.get(key_of(number)) for number in part))
            for number, answer in zip(part, answers, strict=True):
                if answer.value != value_of(number):
                    held = "does not exist" if answer.value is None else f"has the value {answer.value!r}"
                    raise Failure(f"acknowledged write {number} was lost: its key {held}")
                if answer.version != 1:
                    raise Failure(f"write {number} was executed {answer.version} times")


@subcommand("demo", connects=False)
@option("--grpcio", "Run the peers and the client on grpcio.")
def demo(grpcio: bool) -> None:
    """Show that three servers survive the death of their leader.

    Starts three servers, writes and reads, kills the leader with SIGKILL during writes, and restarts it. Then checks
    that all servers have the same state and that no acknowledged write was lost.

    Examples:
      paxos-rsm demo                                  takes less than 30 seconds
    """
    console, started = Console(highlight=False), time.monotonic()
    factory = None
    if grpcio:
        import grpc

        factory = functools.partial(grpc.aio.insecure_channel, options=[("grpc.enable_http_proxy", 0)])
        console.print(f"the peers and the client use grpcio {grpc.__version__}")
    cluster = LocalCluster(SERVERS, options={"peer-transport": "grpcio"} if grpcio else None)
    try:
        # All clients share one event loop, because grpcio logs an error if a call ends after its loop has closed.
        with raising_on_signals(), asyncio.Runner() as runner:
            run_demo(Story(console), cluster, runner.run, factory)
    except EndedBySignal:
        raise click.Abort from None
    except (PaxosRsmError, Failure) as error:
        cluster.keep_directory()
        reason = error.headline if isinstance(error, LocalClusterError) else describe(error)
        raise Failure(f"{reason}; the servers' logs are in {cluster.directory}") from error
    finally:
        cluster.close()
    seconds = time.monotonic() - started
    console.print(f"\n[bold green]no acknowledged write was lost; finished in {seconds:.1f} s[/]")
