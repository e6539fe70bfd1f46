"""Runs commands of the user, for an event of a watch or while a lock is held."""

import asyncio
import contextlib
import os
import signal
import threading
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

import click

from paxos_rsm.cli.go_strings import quote
from paxos_rsm.cli.options import SectionCommand
from paxos_rsm.util.process import on_sigterm

GRACE_S = 5.0
"""Seconds between SIGTERM and SIGKILL."""


class ExecCommand(SectionCommand):
    """A command whose last argument, named ``command``, is another command line. ``--`` may separate the two."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--" not in args:
            options, rest = self._split(ctx, args)
            if rest:
                more, command = self._split(ctx, rest[1:])
                args = [*options, *more, "--", rest[0], *command]
        return super().parse_args(ctx, args)

    def _split(self, ctx: click.Context, args: list[str]) -> tuple[list[str], list[str]]:
        """Splits ``args`` into the options at the beginning and the rest."""
        parser = self.make_parser(ctx)
        parser.allow_interspersed_args = False
        found: dict[str, Any] = parser.parse_args(list(args))[0]
        names = {param.name: param.nargs for param in self.params if isinstance(param, click.Argument)}
        words = 0
        for name, nargs in names.items():
            value = found.get(name or "")
            words += len(value) if nargs == -1 and isinstance(value, tuple) else isinstance(value, str)
        at = len(args) - words
        return args[:at], args[at:]


def child_environment(what: str, values: Mapping[str, bytes | int]) -> dict[bytes, bytes]:
    """Returns our environment with ``values`` added as ``ETCD_<WHAT>_<NAME>`` and ``PAXOS_RSM_<WHAT>_<NAME>``.

    For a watch, etcdctl quotes keys and values, and so does the first variable. The second has the plain bytes, and is
    left out if they contain a zero byte.
    """
    made = dict(os.environb)
    for name, value in values.items():
        plain = value if isinstance(value, bytes) else str(value).encode()
        quoted = quote(value).encode() if what == "WATCH" and isinstance(value, bytes) else plain
        for prefix, shown in ((b"ETCD", quoted), (b"PAXOS_RSM", plain)):
            variable = b"_".join((prefix, what.encode(), name.encode()))
            made.pop(variable, None)
            if b"\0" not in shown:
                made[variable] = shown
    return made


async def run_command(command: Sequence[str], environment: Mapping[bytes, bytes]) -> int:
    """Runs a command until it ends. Returns its :func:`exit_status`. Raises OSError if it cannot be started."""
    process = await asyncio.create_subprocess_exec(*command, env=dict(environment))
    try:
        return exit_status(await process.wait())
    except asyncio.CancelledError:
        with contextlib.suppress(ProcessLookupError):
            process.send_signal(signal.SIGTERM)
        try:
            await asyncio.wait_for(process.wait(), GRACE_S)
        except TimeoutError:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        raise


def exit_status(returncode: int) -> int:
    """Returns the exit status as a shell reports it: 128 plus the signal's number if a signal ended the process."""
    return returncode if returncode >= 0 else 128 - returncode


@contextlib.asynccontextmanager
async def terminated_as_interrupted() -> AsyncIterator[None]:
    """Within this context SIGTERM acts like Ctrl-C, so that locks and leases are released before the exit.

    A second SIGTERM has no effect. It would release a lock while the user's command still runs.
    """
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    if task is None or threading.current_thread() is not threading.main_thread():
        yield
        return
    told = False

    def end() -> None:
        nonlocal told
        told = True
        loop.call_soon_threadsafe(task.cancel)

    try:
        with on_sigterm(end, again=lambda: None):
            yield
    except asyncio.CancelledError:
        if told:
            raise KeyboardInterrupt from None
        raise
