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
from itertools import takewhile
from types import FrameType
from typing import Any, NamedTuple

import msgspec

from paxos_rsm.config.definitions import Tuning
from paxos_rsm.machines.effects import RoundStart
from paxos_rsm.objects.codec.node import NotAgreed
from paxos_rsm.objects.hosting import worker
from paxos_rsm.objects.hosting.garbage import YoungCollections
from paxos_rsm.objects.hosting.worker import LENGTH, LOADING, LOG_RECORD, NO_JOB, WorkerProgress, message
from paxos_rsm.objects.machine.calls import OutOfTime
from paxos_rsm.objects.machine.copies import CopyFeed, Machines
from paxos_rsm.objects.machine.executor import (
    WHOLE_BATCH,
    Executor,
    Job,
    JobKind,
    Objects,
    Ran,
    as_exception,
    separate,
)
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.objects.state.stack import LARGE_STACK
from paxos_rsm.util.os.memory_limit import memory_limit_bytes
from paxos_rsm.util.tasks import start_task

REMEMBERED_S = 60.0
"""Seconds during which a call that ran out of time fails at once, because its caller may retry."""
IDLE_S = 10.0
"""Minimum seconds that an idle worker may take to begin a round."""
LOADING_S = 600.0
"""Minimum seconds that a worker may take to load objects or a dump."""
STARTS_MAX = 3
"""Number of workers that may end outside of a call, before the first call of the round fails."""
BACK_OFF_S, BACK_OFF_MAX_S = 1.0, 60.0
"""Seconds during which calls fail at once after their objects could not be loaded. The time doubles each time."""
INTERRUPT_AGAIN_S = 0.1
"""Seconds after which a query that has caught its interruption is interrupted again."""
DECODE_OUTCOMES = msgspec.msgpack.Decoder(list[Ran]).decode

log = logging.getLogger(__name__)


class FailedStart(NamedTuple):
    """Why no worker could load some objects, and when the next one may try."""

    why: str
    back_off_s: float
    until: float


class ContainedExecutor(Executor):
    """An Executor with limits. Use it on the main thread's event loop, and create it before the objects have state."""

    def __init__(
        self, objects: Machines, tuning: Tuning, kept: Collection[int], on_failed: Callable[[Exception], None]
    ) -> None:
        """``kept``: the descriptors that the users' modules have opened. ``on_failed`` must stop the server."""
        self._objects = objects
        self._timeout_s = tuning.object_timeout_ms / 1000
        self._too_slow = f"took longer than {self._timeout_s:g} s (--object-timeout)"
        self.memory_bytes = tuning.object_memory_bytes or memory_limit_bytes() // 2
        self._kept = kept
        self._on_failed = on_failed
        self._timed_out: dict[Hashable, float] = {}
        """The calls that ran out of time, and until when they fail at once."""
        self._failed_starts: dict[Hashable, FailedStart] = {}
        """By :meth:`_objects_of`."""
        self._feed = CopyFeed(objects)
        self.around_query = YoungCollections()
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
        self._round = start_task(self._run(jobs, start, done))

    async def _run(self, jobs: list[Job], start: RoundStart, done: Callable[[list[Ran]], None]) -> None:
        try:
            done(await self._outcomes(jobs, start))
        except (asyncio.CancelledError, GeneratorExit):
            raise
        except BaseException as error:
            self._on_failed(as_exception(error))

    async def _outcomes(self, jobs: list[Job], start: RoundStart) -> list[Ran]:
        """Runs a round. If the worker hangs or ends, marks the job at fault as stopped and tries a new worker."""
        names = self._objects_of(jobs[0])
        failed = self._failed_starts.get(names)
        if failed and time.monotonic() < failed.until:
            return self._fail_first_job(jobs, start, failed.why)
        if self._failed_starts:  # those objects must not end the worker of other calls
            jobs = [
                jobs[0],
                *takewhile(lambda job: self._objects_of(job) not in self._failed_starts, jobs[1:]),
            ]
        starts, was_killed = 0, False
        while starts < STARTS_MAX:
            try:
                outcomes = await self._ask_worker(jobs, start)
                self._failed_starts.pop(names, None)
                return outcomes
            except (OSError, EOFError, msgspec.DecodeError) as error:
                state, is_late = self._progress.read(), isinstance(error, TimeoutError)
            except (Exception, NotAgreed) as error:
                log.exception("an object cannot be copied to the executor")
                self._stop_worker()
                starts, jobs, why = starts + 1, jobs[:1], f"raised {type(error).__name__}"
                continue
            self._stop_worker()
            why = self._too_slow if is_late else self._cause(state)
            is_killed = not is_late and -state.exit_code in (signal.SIGKILL, signal.SIGTERM)
            self.restarts += 1
            if state.job == WHOLE_BATCH:  # any call of the batch may be the cause
                separate(jobs)
            elif not 0 <= state.job < len(jobs) or jobs[state.job].stopped:
                starts, jobs = starts + 1, jobs[:1]  # no job is at fault, but one of their objects may be
            elif is_killed and not was_killed:
                was_killed = True  # perhaps by an operator, so the call gets another attempt
            else:
                jobs[state.job].stopped = why
                if is_late:
                    self._remember_timeout(tuple(jobs[state.job].calls))
        why = f"was not run, because loading its object {why}"
        back_off_s = min(2 * failed.back_off_s, BACK_OFF_MAX_S) if failed else BACK_OFF_S
        self._failed_starts[names] = FailedStart(why, back_off_s, time.monotonic() + back_off_s)
        return self._fail_first_job(jobs, start, why)

    def _objects_of(self, job: Job) -> Hashable:
        """Identifies the objects of a job. After a deletion or a new form, they count as other ones."""
        return frozenset((name, self._objects[name].changed_form_at) for name, _ in job.calls)

    def _cause(self, state: worker.WorkerState) -> str:
        """Says why the worker has ended, for the error message of its call."""
        if state.lacks_memory:
            return f"needed more than {self.memory_bytes >> 20} MiB (--object-memory-bytes)"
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

        Raises TimeoutError if the worker hangs, DecodeError if its answer is garbled, and another OSError or EOFError
        if it has ended.
        """
        if self._feed.is_outdated:
            self._stop_worker()
        reader, writer = self._streams or await self._start_worker()
        messages = self._feed.messages(jobs, start)
        writer.write(message(next(messages)))
        async with asyncio.timeout(None) as deadline:
            self._watch(deadline, time.monotonic(), jobs[0].kind)
            try:
                for part in messages:
                    writer.write(message(part))
                    await writer.drain()
                    await asyncio.sleep(0)  # lets the server do other work
                while (data := await _receive(reader)).startswith(LOG_RECORD):
                    _forward(data[1:])
            finally:
                self._watching.cancel()
        outcomes = DECODE_OUTCOMES(memoryview(data)[1:])
        if not 0 < len(outcomes) <= len(jobs):
            raise msgspec.DecodeError(f"{len(outcomes)} outcomes for {len(jobs)} jobs")
        if data.startswith(worker.LAST_OUTCOMES):  # a failed command may have left processes behind
            self._stop_worker()
        return outcomes

    def _watch(self, deadline: asyncio.Timeout, asked_at: float, kind: JobKind) -> None:
        """Lets the deadline pass once the worker has spent too long on one job, or outside of jobs."""
        state, limit_s = self._progress.read(), self._timeout_s
        if state.job == NO_JOB:
            limit_s = max(limit_s, IDLE_S)
        elif state.job == LOADING or kind is JobKind.LOAD:
            limit_s = max(limit_s, LOADING_S)
        if (left_s := max(state.since, asked_at) + limit_s - time.monotonic()) <= 0:
            deadline.reschedule(0)
        else:
            again = partial(self._watch, deadline, asked_at, kind)
            self._watching = asyncio.get_running_loop().call_later(min(left_s, self._timeout_s), again)

    # ---- the processes -------------------------------------------------------------------------------------

    def _start_supervisor(self) -> None:
        self._progress = WorkerProgress()
        self._control, theirs = socket.socketpair()
        with theirs:
            arguments = theirs, self._objects, self._progress, self.memory_bytes, self._kept
            self._supervisor = worker.fork(partial(worker.supervise, *arguments))

    async def _start_worker(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        ours, theirs = socket.socketpair()
        with theirs:
            try:
                socket.send_fds(self._control, [b"+"], [theirs.fileno()])
            except OSError:  # the supervisor was killed
                self._end_supervisor()
                self._start_supervisor()
                socket.send_fds(self._control, [b"+"], [theirs.fileno()])
        self._streams = await asyncio.open_unix_connection(sock=ours)
        return self._streams

    def _stop_worker(self) -> None:
        """Drops the connection to the worker, and asks the supervisor to kill it."""
        self._feed.close()
        if self._streams is not None:
            self._streams[1].transport.abort()
            self._streams = None
            try:
                self._control.send(b"-")
            except OSError:  # the supervisor was killed
                self._kill_processes()

    def _kill_processes(self) -> None:
        worker.kill_group(self._supervisor)
        worker.kill_group(self._progress.read().group)
        self._progress.write(worker.STARTING)

    def _end_supervisor(self) -> None:
        self._control.close()
        self._kill_processes()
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


async def _receive(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(*LENGTH.unpack(await reader.readexactly(LENGTH.size)))


def _forward(record: bytes) -> None:
    """Logs a record of the worker. Users' code has chosen its fields, so an error must not stop the server."""
    try:
        logging.getLogger().handle(logging.makeLogRecord(json.loads(record)))
    except Exception as error:
        log.warning("a log record of a command was dropped", extra={"error": type(error).__name__})
