"""A load process of ``bench``: ``python -m paxos_rsm.cli.testing.load``. It reads and writes JSON lines.

::

    bench (parent)                              load (several processes)
      |-- a LoadJob, which may have a password ------>|
      |                                           | connects, writes its share of the keys
      |<------------ {"event": "ready"} ----------|
      |-- {"warm_up_s": 1, "duration_s": 5} ----->|  to all processes at once, so that they measure the same time
      |<------- {"event": "progress", ...} -------|  several times a second
      |<--------- {"event": "done", ...} ---------|  after the answer to the last operation
      |-- {"clean": true} ----------------------->|  to one of them
      |-- end of input -------------------------->|  the process ends, also if the parent died

An operation is measured if it *started* in the window, and always awaited to its end, so a late stall counts fully.
Operations per second are those *answered* within the window. With ``rate``, latencies count from the time at which an
operation was due. Otherwise a stall would delay few operations and look harmless ("coordinated omission").
"""

import asyncio
import contextlib
import gc
import itertools
import json
import os
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from time import perf_counter
from typing import Any

from paxos_rsm.cli.connect import connected
from paxos_rsm.cli.failures import describe, exit_code_of
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.cli.stdin import arriving_lines
from paxos_rsm.errors import ClientError

PROGRESS_INTERVAL_S = 0.25
PAUSE_AFTER_ERROR_S = 0.02
"""Seconds from an error to the next operation. Rapid retries would not be useful load."""
FILL_AT_ONCE = 256


@dataclass(frozen=True)
class LoadJob:
    """The task of one load process. ``in_flight`` and ``rate`` are its share, ``keys`` are common to all processes."""

    settings: Mapping[str, Any] = field(repr=False)
    """Fields of GlobalOptions."""
    kind: str
    """``write`` or ``read``."""
    in_flight: int
    rate: float
    """Operations per second; 0 means as fast as they are answered."""
    prefix: str
    keys: int
    first_key: int
    """Number of the first key to use. It differs between processes, so that they do not write the same keys in step."""
    fill: Sequence[int]
    """Start and step of the keys that this process writes before it is ready; empty if it writes none."""
    value_bytes: int
    serializable: bool

    def key(self, number: int) -> bytes:
        return b"%s%08d" % (self.prefix.encode(), number % self.keys)


@dataclass
class Measured:
    latencies_us: Counter[int] = field(default_factory=Counter)
    """Operations by latency. Counting them takes little time, and no more memory in a longer run."""
    answered: int = 0
    errors: int = 0
    first_error: str = ""
    total: int = 0
    """Answered operations including the warm-up, for the progress bar."""


async def measure(
    operate: Callable[[], Awaitable[Any]],
    measured: Measured,
    *,
    in_flight: int,
    rate: float,
    warm_up_s: float,
    duration_s: float,
) -> None:
    """Runs operations for the warm-up and then ``duration_s``: ``rate`` per second, or without pause if it is 0."""
    started = perf_counter()
    window_start = started + warm_up_s
    window_end = window_start + duration_s
    tickets = itertools.count()

    async def attempt(due: float) -> float:
        """Runs one operation and records its latency since ``due``. Returns the time at which it has ended."""
        try:
            await operate()
        except ClientError as error:
            if due >= window_start:
                measured.errors += 1
                measured.first_error = measured.first_error or f"{type(error).__name__}: {describe(error)}"
            await asyncio.sleep(PAUSE_AFTER_ERROR_S)
            return perf_counter()
        answered = perf_counter()
        measured.total += 1
        if due >= window_start:
            measured.latencies_us[int((answered - due) * 1e6)] += 1
        if window_start <= answered < window_end:
            measured.answered += 1
        return answered

    async def closed_loop() -> None:
        due = perf_counter()
        while due < window_end:
            due = await attempt(due)

    async def open_loop() -> None:
        while (due := started + next(tickets) / rate) < window_end:
            early_s = due - perf_counter()
            if early_s > 0:
                await asyncio.sleep(early_s)
            await attempt(due)

    async with asyncio.TaskGroup() as slots:
        for _ in range(in_flight):
            slots.create_task(open_loop() if rate else closed_loop())


def generate(job: LoadJob, client: Any) -> Callable[[], Awaitable[Any]]:
    """Returns a function that runs the operation of ``job`` on the next key at each call."""
    keys: Iterator[bytes] = itertools.cycle([job.key(job.first_key + number) for number in range(job.keys)])
    value = os.urandom(job.value_bytes)
    if job.kind == "write":
        return lambda: client.put(next(keys), value)
    return lambda: client.get(next(keys), serializable=job.serializable)


def _send(**message: Any) -> None:
    print(json.dumps(message), flush=True)


async def _fill(job: LoadJob, client: Any) -> None:
    value = os.urandom(job.value_bytes)
    numbers = range(job.fill[0], job.keys, job.fill[1]) if job.fill else range(0)  # fill is (start, step)
    for at in range(0, len(numbers), FILL_AT_ONCE):
        await asyncio.gather(*(client.put(job.key(n), value) for n in numbers[at : at + FILL_AT_ONCE]))


async def _report(measured: Measured) -> None:
    while True:
        await asyncio.sleep(PROGRESS_INTERVAL_S)
        _send(event="progress", total=measured.total)


async def serve(job: LoadJob, read_line: Callable[[], Awaitable[str]]) -> None:
    """Runs the protocol of a load process. ``read_line`` returns the next line of the parent, or "" at the end."""
    settings = GlobalOptions(**job.settings)
    settings.prepare_endpoints()
    async with connected(settings) as client:
        await _fill(job, client)
        operate = generate(job, client)
        await operate()  # fails at once if no server can be used
        _send(event="ready")
        line = await read_line()
        if not line:
            return
        window = json.loads(line)
        gc.collect()
        gc.freeze()  # keeps garbage collections during the measurement short
        measured = Measured()
        progress = asyncio.create_task(_report(measured))
        try:
            await measure(operate, measured, in_flight=job.in_flight, rate=job.rate, **window)
        finally:
            progress.cancel()
        _send(event="done", **vars(measured))
        if await read_line():
            await client.delete(prefix=job.prefix)


async def _main() -> None:
    """Serves the parent's job. Once standard input ends, the job has one command timeout left to finish."""
    lines: asyncio.Queue[str] = asyncio.Queue()

    async def listen() -> None:
        async for line in arriving_lines():
            await lines.put(line)
        # The parent has closed the pipe or died, so the results are no longer needed.
        await lines.put("")

    listening = asyncio.create_task(listen())
    job = LoadJob(**json.loads(await lines.get()))
    work = asyncio.create_task(serve(job, lines.get))
    await asyncio.wait({work, listening}, return_when=asyncio.FIRST_COMPLETED)
    if not work.done():
        await asyncio.wait({work}, timeout=job.settings["command_timeout_s"])
        work.cancel()
    listening.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await work


def main() -> None:
    try:
        asyncio.run(_main())
    except Exception as error:
        _send(event="failed", message=describe(error), exit_code=exit_code_of(error))
        sys.exit(1)


if __name__ == "__main__":
    main()
