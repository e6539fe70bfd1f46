"""Runs the loops of ``runner`` for Client: ``work`` runs in a thread, and ``lock.lost`` tells it to stop."""

import _thread
import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from paxos_rsm.client.background import Background
from paxos_rsm.client.blocking import Hold
from paxos_rsm.client.coordination.hold import HoldAttempt
from paxos_rsm.client.coordination.runner import Ended, Loop, Runner, WrongKindOfWork
from paxos_rsm.errors import Unavailable

_current = threading.local()
"""In a thread of ``work``, ``runner`` is its ThreadRunner."""


class ThreadRunner(Runner):
    """Runs ``work`` in a thread, for a caller that blocks meanwhile."""

    WRONG_KIND = "Client cannot await a coroutine; give a plain function as work, or use AsyncClient"

    def __init__(self, background: Background, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.background = background
        self.closes_client = False
        """Whether ``work`` has called ``close``, which the caller then completes."""
        self.has_caller = True
        self._starting = threading.Lock()
        """Starts one thread at a time. Busy threads then slow down the start of more, and the loop can keep up."""

    def _is_wrong_kind(self, function: Callable[..., Any]) -> bool:
        return inspect.iscoroutinefunction(function)

    def _start(self, arguments: tuple[object, ...], lock: HoldAttempt, ended: Ended) -> Callable[[], object]:
        """Starts ``work`` in a new thread, which reports its outcome to ``ended`` on the event loop."""
        hold, loop = Hold(self.background, lock), asyncio.get_running_loop()

        def report(error: BaseException | None) -> None:
            try:
                loop.call_soon_threadsafe(ended, error)
            except RuntimeError:  # the client was closed after grace_s
                self._log_late(error)

        def call() -> None:
            _current.runner, error = self, None
            try:
                if inspect.iscoroutine(result := self._call_work(lock, *arguments, hold)):
                    result.close()
                    raise WrongKindOfWork(self.WRONG_KIND)
            except BaseException as raised:
                error = raised
            report(error)

        def start() -> None:
            try:
                with self._starting:
                    if hold.lost.is_set():  # it was told to stop while it waited for its turn
                        report(None)
                    else:
                        thread.start()
            except RuntimeError as error:  # too many threads
                report(error)

        # A daemon, so that work that never stops cannot keep the process alive.
        context = contextvars.copy_context()
        thread = threading.Thread(target=context.run, args=(call,), name="paxos_rsm work", daemon=True)
        # Thread.start waits until the new thread has had the interpreter lock. Among busy threads that takes tenths
        # of a second for each partition, during which this loop would not renew the lease.
        _thread.start_new_thread(start, ())
        return lambda: None  # a thread cannot be cancelled; ``work`` checks ``lost``

    def block(self, loop: Loop) -> None:
        """Runs ``loop``, and blocks until it ends. After Ctrl-C, waits for ``work`` until the next Ctrl-C."""
        background = self.background
        background.may_stop = self._end_runners
        try:
            error = background.run(lambda: self.outcome_of(loop))
        except BaseException:
            try:  # ``work`` is told to stop only in here, so any later Ctrl-C ends this wait
                with suppress(Unavailable):  # the client is closed
                    background.run(self.end)
            finally:
                background.soon(self.stop)  # the wait may have been interrupted before it began
                background.soon(self.give_up)
            raise
        finally:
            self.has_caller = False
            if self.closes_client:
                background.stop()
        if error is not None:
            raise error

    def _end_runners(self) -> bool:
        """Ends all runners of a closing client, while ``work`` can still use it. Returns False if it cannot wait."""
        background, core = self.background, self.client.core
        if not core.runners:
            return True
        runner: ThreadRunner | None = getattr(_current, "runner", None)
        if runner is not None and runner.background is background:  # ``work`` has called ``close``
            runner.closes_client = True
            if runner.has_caller:  # this thread cannot wait for its own end
                background.soon(core.stop_runners)
                return False
        with suppress(Unavailable):  # another thread has closed the client
            background.run(core.end_runners)
        return True
