"""``paxos-rsm top``: the overview of the cluster on a terminal, until a key ends it.

It continues while servers fail: after the first answer, the client knows the addresses of all members.
"""

import asyncio
import os
import signal
import sys
from base64 import b64encode
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from functools import partial
from io import TextIOWrapper
from typing import TYPE_CHECKING

from rich.console import Console, Group
from rich.live import Live

from paxos_rsm.cli.answers import with_id_format
from paxos_rsm.cli.connect import connected, run
from paxos_rsm.cli.diagnose.top_screen import draw
from paxos_rsm.cli.failures import describe
from paxos_rsm.cli.local_endpoints import default_to_local_service
from paxos_rsm.cli.options import GlobalOptions, option, subcommand
from paxos_rsm.cli.output import TABLE_WIDTH_PIPED, print_json
from paxos_rsm.cli.value_types import DURATION
from paxos_rsm.errors import DeadlineExceeded, Unavailable

if TYPE_CHECKING:
    from paxos_rsm.client import AsyncClient, Overview

KEYS = "q: end, m: member"


@subcommand("top")
@option("--once", "Print the overview once. This is the default without a terminal.")
@option(
    "--interval",
    "Time between updates. [default: 1s]",
    DURATION,
    name="interval_s",
    default=1.0,
    show_default=False,
)
def top(settings: GlobalOptions, once: bool, interval_s: float) -> None:
    """Show cluster problems, the load on each member, and lock waiters.

    The column `behind` counts decided slots that a member has not yet applied. `write p99` is the latency from a
    command's arrival to its execution. `hears` shows whether a member hears from all running members. An entry such as
    `not n2` on only one side indicates a one-way partition. Each column of a plot covers five seconds. `sessions`
    includes eight internal sessions per server.

    Lock holders are shown by their key's value, or else by address and user. The busiest keys and clients are estimated
    from a 1% sample of the last minute's requests.

    Examples:
      paxos-rsm top                                   q ends it, m shows the next member, s sorts slow requests by time
      paxos-rsm top --once                            for a log or a script
      paxos-rsm top -w json | jq '.problems[].text'

    Colours follow the terminal; NO_COLOR=1 switches them off.
    """
    default_to_local_service(settings)
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="replace")  # the terminal's encoding may lack the bars
    console = Console(markup=False, highlight=False)
    if not console.is_terminal:
        console.width = TABLE_WIDTH_PIPED
    if settings.write_out == "json" or once or not console.is_terminal or console.is_dumb_terminal:
        overview = run(settings, lambda client: _overview(settings, client))
        if settings.write_out == "json":
            print_json(with_id_format(settings, _plain(asdict(overview))))
        else:
            console.print(draw(console, overview))
        return
    with suppress(KeyboardInterrupt):
        asyncio.run(_show(settings, console, interval_s))


async def _overview(settings: GlobalOptions, client: "AsyncClient") -> "Overview":
    """Asks for the overview. A login needs a leader, so without a leader it returns the public status."""
    try:
        return await client.overview()
    except (Unavailable, DeadlineExceeded) as error:
        if not settings.user:
            raise
        from paxos_rsm.cli.diagnose.cluster_check import ask_without_user
        from paxos_rsm.client.cluster.overview import overview_of

        report = await ask_without_user(settings.endpoints, [error], settings.dial_timeout_s)
        if not report.overview.servers:
            raise
        return overview_of(report.overview, settings.endpoints)


def _plain(value: object) -> object:
    """Replaces bytes by base64, as in the JSON of other commands."""
    if isinstance(value, bytes):
        return b64encode(value).decode()
    if isinstance(value, dict):
        return {name: _plain(each) for name, each in value.items()}
    return [_plain(each) for each in value] if isinstance(value, list | tuple) else value


async def _show(settings: GlobalOptions, console: Console, interval_s: float) -> None:
    async with connected(settings) as client:
        screen = _Screen(console, await _overview(settings, client))
        with _pressed_keys(screen.press), Live(console=console, screen=True, auto_refresh=False) as live:
            polling = asyncio.create_task(screen.poll(partial(_overview, settings, client), interval_s))
            polling.add_done_callback(lambda _: screen.changed.set())
            try:
                while not (screen.has_ended or polling.done()):
                    live.update(screen.draw(), refresh=True)
                    screen.changed.clear()
                    await screen.changed.wait()
            finally:
                polling.cancel()
        if polling.done():
            polling.result()


class _Screen:
    """The latest overview, and the user's display choices."""

    def __init__(self, console: Console, overview: "Overview") -> None:
        self._console = console
        self._overview = overview
        self._error = ""
        self._member = ""
        self._slowest_first = False
        self.has_ended = False
        self.changed = asyncio.Event()

    def draw(self) -> Group:
        return draw(
            self._console,
            self._overview,
            lines_max=self._console.height,
            member=self._member,
            trouble=self._error,
            keys=KEYS,
            slowest_first=self._slowest_first,
        )

    def press(self, key: str) -> None:
        if key == "q":
            self.has_ended = True
        elif key == "m":
            names = ["", *(server.status.name for server in self._overview.servers), ""]
            self._member = names[names.index(self._member) + 1] if self._member in names else ""
        elif key == "s":
            self._slowest_first = not self._slowest_first
        self.changed.set()

    async def poll(self, ask: "Callable[[], Awaitable[Overview]]", interval_s: float) -> None:
        """Updates the overview until it is cancelled. Raises ClientError if a server refuses it."""
        while True:
            await asyncio.sleep(interval_s)
            try:
                self._overview = await ask()
                self._error = ""
            except (Unavailable, DeadlineExceeded) as error:
                self._error = f"this overview is old: {describe(error)}"
            self.changed.set()


@contextmanager
def _pressed_keys(press: Callable[[str], None]) -> Iterator[None]:
    """Calls ``press`` with each key, and with ``q`` for a signal that ends or stops this process.

    A stopped process could not restore the terminal. On Windows, only Ctrl-C works.
    """
    if sys.platform == "win32":
        yield
        return
    import termios
    import tty

    loop, signals = asyncio.get_running_loop(), (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGTSTP)
    before = None

    def read() -> None:
        pressed = os.read(keyboard, 64)
        if not pressed:
            loop.remove_reader(keyboard)
        for key in pressed.decode("latin-1"):
            press(key)

    for number in signals:
        loop.add_signal_handler(number, press, "q")
    if sys.stdin.isatty():
        keyboard = sys.stdin.fileno()
        before = termios.tcgetattr(keyboard)
        tty.setcbreak(keyboard)
        loop.add_reader(keyboard, read)
    try:
        yield
    finally:
        for number in signals:
            loop.remove_signal_handler(number)
        if before is not None:
            loop.remove_reader(keyboard)
            termios.tcsetattr(keyboard, termios.TCSADRAIN, before)
