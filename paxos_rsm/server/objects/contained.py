"""The executor of ``paxos-rsm server``: runs commands in a worker process, and limits their time and memory.

The worker is disposable. If it hangs or ends, the running call fails, and a new worker runs the round again.
"""

import asyncio
import json
import logging
import os
import signal
import socket
import time
from collections.abc import Callable, Collection, Hashable
from contextlib import suppress
from functools import partial
from itertools import chain
from types import FrameType
from typing import Any

import msgspec

from paxos_rsm.config import Tuning
from paxos_rsm.machines.effects import RoundStart
from paxos_rsm.objects.machine.calls import OutOfTime
from paxos_rsm.objects.machine.executor import WHOLE_BATCH, Executor, Job, Objects, Ran, separate, versions_of
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.objects.state.stack import LARGE_STACK
from paxos_rsm.server.objects import worker
from paxos_rsm.server.objects.worker import LENGTH, LOG_RECORD, NO_JOB, Machines, WorkerProgress, message
from paxos_rsm.util.memory_limit import memory_limit_bytes

REMEMBERED_S = 60.0
"""Seconds during which a call that ran out of time fails at once, because its caller may retry."""
IDLE_S = 10.0
"""Minimum seconds that a worker may be silent outside of a call, for example while it loads the objects."""
STARTS_MAX = 3
"""Number of workers that may end outside of a call, before the calls of the round fail."""
INTERRUPT_AGAIN_S = 0.1
"""Seconds after which a query that has caught its interruption is interrupted again."""
DECODE_OUTCOMES = msgspec.msgpack.Decoder(list[Ran]).decode

log = logging.getLogger(__name__)


class ContainedExecutor(Executor):
    """An Executor with limits. Use it on the main thread's event loop, and create it before the objects have state."""

    def __init__(
        self, objects: Machines, tuning: Tuning, kept: Collection[int], on_failed: Callable[[Exception], None]
    ) -> None:
        """``kept``: the descriptors that the users' modules have opened. ``on_failed`` must stop the server."""
        self._objects = objects
        self._timeout_s = tuning.object_timeout_ms / 1000
        self._too_slow = f"took longer than {self._timeout_s:g} s (--object-timeout)"
        self._memory_bytes = tuning.object_memory_bytes or memory_limit_bytes() // 2
        self._kept = kept
        self._on_failed = on_failed
        self._timed_out: dict[Hashable, float] = {}
        """The calls that ran out of time, and until when they fail at once."""
        self._round: asyncio.Task[None] | None = None
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        """To the worker, if there is one."""
        self._query_began: float | None = None
        self._is_alarm_set = False
        self._start_supervisor()
        signal.signal(signal.SIGALRM, self._interrupt_query)

    # ---- commands ------------------------------------------------------------------------------------------

    def run(
        self, _objects: Objects, jobs: list[Job], start: RoundStart, done: Callable[[list[Ran]], None]
    ) -> None:
        """Starts a round in the worker. A job that recently ran out of time fails at once."""
        for job in jobs if self._timed_out else ():
            if self._has_timed_out(tuple(job.calls)):
                job.stopped = self._too_slow
        self._round = asyncio.create_task(self._run(jobs, start, done))

    async def _run(self, jobs: list[Job], start: RoundStart, done: Callable[[list[Ran]], None]) -> None:
        try:
            done(await self._outcomes(jobs, start))
        except Exception as error:
            self._on_failed(error)

    async def _outcomes(self, jobs: list[Job], start: RoundStart) -> list[Ran]:
        """Runs a round. If the worker hangs or ends, marks the job at fault as stopped and tries a new worker."""
        starts, was_killed = 0, False
        while starts < STARTS_MAX:
            try:
                return await self._ask_worker(jobs, start)
            except (OSError, EOFError) as error:
                state, is_late = self._progress.read(), isinstance(error, TimeoutError)
            self._stop_worker()
            why = self._too_slow if is_late else self._cause(state)
            is_killed = not is_late and state.exit_code == -signal.SIGKILL
            self.restarts += is_late or state.job != NO_JOB or state.lacks_memory or state.exit_code != 0
            if state.job == WHOLE_BATCH:  # any call of the batch may be the cause
                separate(jobs)
            elif not 0 <= state.job < len(jobs) or jobs[state.job].stopped:
                starts += 1  # no job is at fault, so the worker has failed to start
            elif is_killed and not was_killed:
                was_killed = True  # perhaps by an operator, so the call gets another attempt
            else:
                jobs[state.job].stopped = why
                if is_late:
                    self._remember_timeout(tuple(jobs[state.job].calls))
        return self._fail_first_job(jobs, start, f"was not run, because loading the objects {why}")

    def _cause(self, state: worker.WorkerState) -> str:
        """Says why the worker has ended, for the error message of its call."""
        if state.lacks_memory:
            return f"needed more than {self._memory_bytes >> 20} MiB (--object-memory-bytes)"
        if state.exit_code < 0:
            # The kernel kills a process if memory runs out, and some libraries crash then.
            name = signal.strsignal(-state.exit_code)
            return f"crashed the executor ({name}), by a bug or for lack of memory (--object-memory-bytes)"
        return f"ended the executor with the exit code {state.exit_code}"

    def _fail_first_job(self, jobs: list[Job], start: RoundStart, why: str) -> list[Ran]:
        """Fails the first job without a worker. A timer stays pending instead, because it is not the cause."""
        if not isinstance(jobs[0].calls[0][1], bytes):  # (object name, call or timeout)
            log.error("a timer stays pending: it %s", why)
            return [Ran(b"", Outcome.FAILED, 0.0)]
        outcomes: list[Ran] = []
        super().run(self._objects, [msgspec.structs.replace(jobs[0], stopped=why)], start, outcomes.extend)
        return outcomes

    async def _ask_worker(self, jobs: list[Job], start: RoundStart) -> list[Ran]:
        """Sends a round to the worker, and returns its outcomes. Meanwhile it forwards the worker's log records.

        Raises TimeoutError if the worker hangs, and another OSError or EOFError if it has ended.
        """
        versions = versions_of(self._objects)
        reader, writer = self._streams or await self._start_worker()
        writer.write(message(msgspec.msgpack.encode((versions, jobs, start))))
        self._watch(reader, time.monotonic())
        try:
            while True:
                data = await reader.readexactly(*LENGTH.unpack(await reader.readexactly(LENGTH.size)))
                if not data.startswith(LOG_RECORD):
                    return DECODE_OUTCOMES(memoryview(data)[1:])
                _forward(data[1:])
        finally:
            self._watching.cancel()

    def _watch(self, reader: asyncio.StreamReader, asked_at: float) -> None:
        """Fails the reader once the worker has spent too long on one job, or outside of jobs."""
        state = self._progress.read()
        limit_s = max(self._timeout_s, IDLE_S) if state.job == NO_JOB else self._timeout_s
        if (left_s := max(state.since, asked_at) + limit_s - time.monotonic()) <= 0:
            reader.set_exception(TimeoutError())
        loop = asyncio.get_running_loop()
        self._watching = loop.call_later(min(left_s, self._timeout_s), self._watch, reader, asked_at)

    # ---- the processes -------------------------------------------------------------------------------------

    def _start_supervisor(self) -> None:
        self._progress = WorkerProgress()
        self._control, theirs = socket.socketpair()
        with theirs:
            arguments = theirs, self._objects, self._progress, self._memory_bytes, self._kept
            self._supervisor = worker.fork(partial(worker.supervise, *arguments))

    async def _start_worker(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Starts a worker, and sends it the objects as they are at this call."""
        snapshots = [each.snapshot() if each.has_effects else None for each in self._objects.values()]
        ours, theirs = socket.socketpair()
        with theirs:
            try:
                socket.send_fds(self._control, [b"+"], [theirs.fileno()])
            except OSError:  # the supervisor was killed
                self._end_supervisor()
                self._start_supervisor()
                socket.send_fds(self._control, [b"+"], [theirs.fileno()])
        _, writer = self._streams = await asyncio.open_unix_connection(sock=ours)
        for parts in snapshots:
            writer.write(message(b"" if parts is None else b"+"))
            for part in () if parts is None else chain(filter(None, parts), [b""]):
                writer.write(message(part))
                async with asyncio.timeout(max(self._timeout_s, IDLE_S)):
                    await writer.drain()
                await asyncio.sleep(0)  # lets the server do other work
        return self._streams

    def _stop_worker(self) -> None:
        """Drops the connection to the worker, and asks the supervisor to kill it."""
        if self._streams is not None:
            self._streams[1].transport.abort()
            self._streams = None
            try:
                self._control.send(b"-")
            except OSError:  # the supervisor was killed
                self._kill_group()

    def _kill_group(self) -> None:
        with suppress(OSError):
            os.killpg(self._supervisor, signal.SIGKILL)

    def _end_supervisor(self) -> None:
        self._control.close()
        self._kill_group()
        with suppress(ChildProcessError):  # the program ignores SIGCHLD
            os.waitpid(self._supervisor, 0)

    def stop(self) -> None:
        """See Executor."""
        if self._round is not None:
            self._round.cancel()
        self._stop_worker()

    def close(self) -> None:
        """Ends the processes."""
        self.stop()
        self._end_supervisor()
        signal.setitimer(signal.ITIMER_REAL, 0)

    # ---- queries -------------------------------------------------------------------------------------------

    def limit_query(self, run: Callable[..., bytes], replicated: Any, arguments: bytes, waits: bool) -> bytes:
        """Runs a query, and raises OutOfTime if it is too slow. It changes nothing, so a signal can interrupt it."""
        if self._timed_out and self._has_timed_out((run, id(replicated), arguments)):
            raise OutOfTime(self._too_slow)
        try:
            self._query_began = time.monotonic()
            if not self._is_alarm_set:  # one alarm serves many queries, which saves system calls
                self._set_alarm(self._timeout_s)
            return run(replicated, arguments, waits=waits)
        except OutOfTime:
            self._query_began = None
            self._remember_timeout((run, id(replicated), arguments))
            raise
        finally:
            self._query_began = None

    def _set_alarm(self, seconds: float) -> None:
        self._is_alarm_set = True
        signal.setitimer(signal.ITIMER_REAL, seconds)

    def _interrupt_query(self, _signal: int, _frame: FrameType | None) -> None:
        """The handler of SIGALRM. Interrupts a query that is past its deadline, and sets the next alarm."""
        self._is_alarm_set = False
        if (began := self._query_began) is not None:
            left_s = began + self._timeout_s - time.monotonic()
            self._set_alarm(left_s if left_s > 0 else INTERRUPT_AGAIN_S)
            if left_s <= 0 and not LARGE_STACK.uses % 2:  # a query on the large stack would keep running
                raise OutOfTime(self._too_slow)

    # ---- calls that ran out of time ------------------------------------------------------------------------

    def _remember_timeout(self, call: Hashable) -> None:
        self._timed_out[call] = time.monotonic() + REMEMBERED_S

    def _has_timed_out(self, call: Hashable) -> bool:
        now = time.monotonic()
        self._timed_out = {each: until for each, until in self._timed_out.items() if until > now}
        return call in self._timed_out


def _forward(record: bytes) -> None:
    """Logs a record of the worker. Users' code has chosen its fields, so an error must not stop the server."""
    try:
        logging.getLogger().handle(logging.makeLogRecord(json.loads(record)))
    except Exception as error:
        log.warning("a log record of a command was dropped", extra={"error": type(error).__name__})
