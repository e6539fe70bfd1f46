"""Runs the loops of ``runner`` for Client: ``work`` runs in a thread, and ``lock.lost`` tells it to stop."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from paxos_rsm.client.background import Background
from paxos_rsm.client.blocking import Hold
from paxos_rsm.client.coordination.hold import AsyncHold
from paxos_rsm.client.coordination.runner import Ended, Loop, Runner, TaskWork, WrongKindOfWork
from paxos_rsm.client.core import ClientCore
from paxos_rsm.errors import Unavailable


class _CurrentWork(threading.local):
    work: "ThreadWork | None" = None


_current = _CurrentWork()


class ThreadWork(TaskWork):
    """Runs ``work`` in a thread, for a caller that blocks meanwhile."""

    def __init__(self, background: Background, work: Callable[..., Any], *parameters: str) -> None:
        super().__init__(work, *parameters)
        self._background = background
        self._closes_client = False
        """Whether ``work`` has called ``close``, which the caller then completes."""
        self._has_caller = True

    def _check(self, function: Callable[..., Any]) -> None:
        if inspect.iscoroutinefunction(function):
            raise self._wrong_kind()

    def _wrong_kind(self) -> WrongKindOfWork:
        return WrongKindOfWork(
            "Client cannot await a coroutine; give a plain function as work, or use AsyncClient"
        )

    def start(self, arguments: tuple[object, ...], lock: AsyncHold, ended: Ended) -> Callable[[], object]:
        given, loop = Hold(self._background, lock), asyncio.get_running_loop()

        def call() -> None:
            _current.work, error = self, None
            try:
                if inspect.iscoroutine(result := self._work(*arguments, given)):
                    result.close()
                    raise self._wrong_kind()
            except BaseException as raised:
                error = raised
            with suppress(RuntimeError):  # the client was closed after grace_s
                loop.call_soon_threadsafe(ended, error)

        # A daemon, so that work that never stops cannot keep the process alive.
        context = contextvars.copy_context()
        threading.Thread(target=context.run, args=(call,), name="paxos_rsm work", daemon=True).start()
        return lambda: None  # it sees ``lost``

    def run(self, runner: Runner, loop: Loop) -> None:
        """Blocks until the call has ended. After Ctrl-C it waits for ``work``, until the next Ctrl-C."""
        background = self._background
        background.may_stop = partial(_end_runners, background, runner.client._core)
        try:
            error = background.run(lambda: runner.outcome_of(loop))
        except BaseException:
            try:  # ``work`` is told to stop only in here, so any later Ctrl-C ends this wait
                with suppress(Unavailable):  # the client is closed
                    background.run(runner.end)
            finally:
                background.soon(runner.stop)  # the wait may have been interrupted before it began
                background.soon(runner.give_up)
            raise
        finally:
            self._has_caller = False
            if self._closes_client:
                background.stop()
        if error is not None:
            raise error


def _end_runners(background: Background, core: ClientCore) -> bool:
    """Ends the calls of a client that is being closed, while ``work`` can still use it. Returns whether it did."""
    if not core.runners:
        return True
    work = _current.work
    if work is not None and work._background is background:
        work._closes_client = True
        if work._has_caller:  # this thread cannot wait for its own end
            background.soon(core.stop_runners)
            return False
    with suppress(Unavailable):  # another thread has closed the client
        background.run(core.end_runners)
    return True
