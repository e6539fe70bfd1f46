"""Runs trials side by side. A trial measures one part for one system and link, in its own process and network."""

import asyncio
import ctypes
import multiprocessing
import signal
import sys
import tempfile
from collections.abc import Sequence
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass
from multiprocessing.connection import Connection
from multiprocessing.synchronize import Barrier
from pathlib import Path

from benchmarks.distances.members import FOUNDERS, DistantMember
from benchmarks.distances.network import DelayLine, DistantNetwork
from benchmarks.distances.parts import Part, Testbed
from benchmarks.distances.table import Link, Result

__all__ = ["Trial", "run_side_by_side"]

PR_SET_PDEATHSIG = 1


@dataclass(frozen=True)
class Trial:
    part: Part
    link: Link
    system: str
    program: Sequence[str]


def run_side_by_side(trials: Sequence[Trial]) -> list[list[Result]]:
    """Returns the results of each trial. Raises EOFError if its process fails, which has then printed the reason."""
    context = multiprocessing.get_context("fork")
    prepared = context.Barrier(len(trials))
    receivers = []
    with ExitStack() as stack:
        for trial in trials:
            directory = tempfile.TemporaryDirectory(prefix="distances-", ignore_cleanup_errors=True)
            path = Path(stack.enter_context(directory))
            receiver, sender = context.Pipe(duplex=False)
            receivers.append(stack.enter_context(receiver))
            with sender:
                process = context.Process(target=_run, args=(trial, path, prepared, sender))
                process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
        return [receiver.recv() for receiver in receivers]


def _run(trial: Trial, directory: Path, prepared: Barrier, sender: Connection) -> None:
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent ends this process
    try:
        network = DistantNetwork(DelayLine(trial.link.round_trip_ms, trial.link.loss_percent / 100))
        sender.send(asyncio.run(_measure(trial, network, directory, prepared)))
    except BaseException:
        prepared.abort()
        raise


async def _measure(trial: Trial, network: DistantNetwork, directory: Path, prepared: Barrier) -> list[Result]:
    async with AsyncExitStack() as stack:
        members = [DistantMember(number, trial.program, directory) for number in range(FOUNDERS + 1)]
        for member in members:
            stack.push_async_callback(member.close)
        testbed = Testbed(network, members[:FOUNDERS], members[FOUNDERS])
        failure = "no cluster"
        try:
            try:
                await trial.part.prepare(testbed)
            finally:
                await asyncio.to_thread(prepared.wait)
            failure = "no answer"
            return await trial.part.measure(testbed)
        except TimeoutError:
            pass
        except RuntimeError as error:
            print(f"{trial.system}, {trial.link}: {error!r}", file=sys.stderr)
            failure = "failed"
        return [Result(failure)] * len(trial.part.columns)
