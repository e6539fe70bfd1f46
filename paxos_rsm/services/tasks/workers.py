"""Runs the attempts of one task in threads, which it keeps for later ones.

A ThreadPoolExecutor would not do. Python waits for its threads at the exit, so one that hangs would keep the member
from stopping.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from threading import Thread
from typing import Protocol, TypeAlias

from paxos_rsm.services.tasks.attempt import TaskAttempt
from paxos_rsm.util.contexts import ThreadContexts

Ended: TypeAlias = Callable[[TaskAttempt, bytes], None]
"""Gets an attempt and the command with its outcome."""


class TaskWorkers(Protocol):
    """The simulator has its own, because its attempts take simulated time."""

    def run(self, attempt: TaskAttempt, ended: Ended) -> None:
        """Begins an attempt. Later it calls ``ended`` once on the event loop, unless the attempt never returns."""

    def close(self) -> None: ...


class WorkerThreads:
    """Invariant: each job in the queue has a thread that is free for it, so no attempt waits behind another."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._jobs: SimpleQueue[tuple[TaskAttempt, Ended] | None] = SimpleQueue()
        self._contexts = ThreadContexts()
        self._threads = 0
        self._free_threads = 0

    def run(self, attempt: TaskAttempt, ended: Ended) -> None:
        if self._free_threads:
            self._free_threads -= 1
        else:
            try:
                Thread(target=self._work, name=attempt.task.method.name, daemon=True).start()
            except RuntimeError as error:  # a limit of the operating system
                self._loop.call_soon(ended, attempt, attempt.failure(error))
                return
            self._threads += 1
        self._jobs.put((attempt, ended))

    def close(self) -> None:
        """Each thread ends once it is free."""
        for _ in range(self._threads):
            self._jobs.put(None)

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            self._run_job(*job)
            del job  # or an idle thread would keep the arguments

    def _run_job(self, attempt: TaskAttempt, ended: Ended) -> None:
        try:
            command = self._contexts.new().run(attempt.run)
        except BaseException as error:  # such as asyncio's CancelledError
            command = attempt.failure(error)
        attempt.error = (
            None  # only a tester reads it, and its traceback keeps the method's variables in a cycle
        )
        with suppress(RuntimeError):  # the member has stopped
            self._loop.call_soon_threadsafe(self._job_ended, attempt, ended, command)

    def _job_ended(self, attempt: TaskAttempt, ended: Ended, command: bytes) -> None:
        self._free_threads += 1
        ended(attempt, command)
