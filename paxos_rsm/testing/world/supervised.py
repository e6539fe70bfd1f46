"""Processes that are restarted after they were killed, as by systemd or Kubernetes."""

import asyncio
import importlib.util
import sys
from collections.abc import Callable, Coroutine, Generator
from contextvars import Context
from types import ModuleType
from typing import Any

from paxos_rsm.errors import ClientError, ConfigError
from paxos_rsm.testing.engine.loop import Process
from paxos_rsm.testing.engine.machine import Machine
from paxos_rsm.testing.world.base import WorldBase

RESTART_S = 1.0
"""Seconds until a failed process is started again."""

Main = Callable[..., Coroutine[Any, Any, Any]]


class Supervised:
    """A main coroutine on its own machine. Await this object for the coroutine's result.

    The process may be killed and restarted with the same arguments. It is also restarted if it ends with a ClientError
    or an OSError, which may be a consequence of faults. Any other exception is raised where this object is awaited.
    """

    def __init__(
        self, world: WorldBase, machine: Machine, main: Main | str, arguments: tuple[Any, ...]
    ) -> None:
        self.name = machine.name
        self.machine = machine
        self.process: Process
        self.on_error: Callable[[BaseException], None] | None = None
        self.is_server = machine.cluster is not None
        self.has_met_fault = False
        """Whether it was killed or frozen, or a random fault has hit its connections."""
        self._world = world
        self._main = main
        self._arguments = arguments
        self._outcome: asyncio.Future[Any] = world.loop.create_future()
        self.start()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._outcome.__await__()

    @property
    def is_done(self) -> bool:
        """Whether the coroutine has ended permanently, so that awaiting this object returns or raises at once."""
        return self._outcome.done()

    @property
    def is_running(self) -> bool:
        """Whether the process exists. It may be frozen."""
        return self.process.is_alive and not self.is_done

    def start(self) -> None:
        """Starts the process. Does nothing if it runs or if the coroutine has returned."""
        if hasattr(self, "process"):
            if self.process.is_alive or self.is_done:
                return
            self._world.note(self.name, "starts again")
        self.machine.is_up = True
        self.process = process = Process(self._world.loop, self.name, self.machine)
        task = process.run(self._run())
        task.add_done_callback(self._ended, context=Context())

    def kill(self) -> None:
        """Kills the process like SIGKILL. No ``finally`` block runs, and its connections are closed."""
        if self.is_running:
            self._world.note(self.name, "killed")
            self.has_met_fault = True
            self.process.kill()

    def lose_power(self) -> None:
        """Switches the machine off. Unsynced data may be lost, and peers are not notified."""
        if self.is_running:
            self._world.note(self.name, "loses its power")
            self.has_met_fault = True
            self.machine.is_up = False
            self.process.kill(silently=True)
            self.machine.disk.lose_power()

    def freeze(self) -> None:
        """Stops the process like SIGSTOP. Its connections stay open."""
        if self.is_running and not self.process.is_frozen:
            self._world.note(self.name, "frozen")
            self.has_met_fault = True
            self.process.freeze()

    def thaw(self) -> None:
        """Continues the process like SIGCONT."""
        if self.process.is_frozen:
            self._world.note(self.name, "continues")
            self.process.thaw()

    async def _run(self) -> Any:
        main = self._main if callable(self._main) else _import_afresh(self._main)
        return await main(*self._arguments)

    def _ended(self, task: "asyncio.Task[Any]") -> None:
        """Ends the process with its main task. Restarts it after an error that faults can cause, or sets the result."""
        error = task.exception() if not task.cancelled() else asyncio.CancelledError()
        how = "returned" if error is None else f"ended by {type(error).__name__}: {error}"
        self._world.note(self.name, how)
        self.process.kill()
        if isinstance(error, ClientError | OSError):
            self._world.loop.after(RESTART_S, self.start)
        elif error is not None:
            self._outcome.set_exception(error)
            if self.on_error is not None:
                self.on_error(error)
        else:
            self._outcome.set_result(task.result())


def _import_afresh(name: str) -> Main:
    """Imports a module again, with new global variables, and returns its function ``module:function``."""
    module_name, _, function = name.partition(":")
    spec = importlib.util.find_spec(module_name)
    if spec is None or spec.loader is None or not function:
        raise ConfigError(f"{name!r} is not a main coroutine: write package.module:function")
    module: ModuleType = importlib.util.module_from_spec(spec)
    before = sys.modules.get(module_name)
    sys.modules[module_name] = module
    try:
        spec.loader.exec_module(module)
    finally:
        if before is not None:
            sys.modules[module_name] = before
    main: Main = getattr(module, function)
    return main
