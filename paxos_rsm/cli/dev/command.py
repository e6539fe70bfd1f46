"""``paxos-rsm dev``: prepares the data directory and the port, and runs the reloader."""

import signal
import sys
from contextlib import closing, suppress
from ipaddress import IPv4Address

import click

from paxos_rsm.cli.dev.folder import DevFolder, FolderDeleted
from paxos_rsm.cli.dev.port import DevPort, PortUnavailable
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import option, subcommand
from paxos_rsm.cli.value_types import Parsed, WholeRange
from paxos_rsm.errors import DirectoryLocked
from paxos_rsm.net.addresses import DEFAULT_PORT
from paxos_rsm.slot_log.datadir.directory import lock_directory
from paxos_rsm.slot_log.wal.files import FileLock, RealFiles

EXPOSED = "warning: anyone who can reach {host}:{port} is an administrator, and can read and change all data"


def _parse_host(text: str) -> IPv4Address:
    try:
        return IPv4Address(text.strip())
    except ValueError:
        raise ValueError(f"write an IPv4 address, such as 127.0.0.1 or 0.0.0.0, not {text!r}") from None


@subcommand("dev", connects=False)
@click.argument("machine", metavar="MODULE:CLASS")
@option(
    "--generate COMMAND",
    "Shell command that generates your stubs. It runs at the start, and after each change of a proto.",
    str,
    default="",
)
@option(
    "--host ADDRESS",
    "IPv4 address for clients. In a container, use 0.0.0.0.",
    Parsed("address", _parse_host),
    default="127.0.0.1",
)
@option("--port PORT", "Port for clients.", WholeRange(1, 65_535), default=DEFAULT_PORT)
@option("--fresh", "First delete the calls of earlier runs.", allow_from_autoenv=False)
def dev(machine: str, generate: str, host: IPv4Address, port: int, fresh: bool) -> None:
    """Run your service or raw state machine on this computer, and reload it after each save.

    It generates the stubs of your protos, prints each call with the attributes that it has changed, and warns of code
    that would fail in a cluster. breakpoint() stops in this terminal.

    Enter shows the state. To see less, first type a text to search for, or an expression such as len(self.items).

    After a save, the earlier commands run again on the new code, so your test data stays. The commands that now answer
    differently are listed. Their requests are read with your current proto, so do not renumber or retype a field.
    The folder .paxos-rsm-dev keeps the calls of each class, with calls.txt and state.txt for you to read.

    It watches the .py and .proto files below the working directory. Without --generate, it creates the stubs of the
    protos that are directly in that directory, and renews those that lie beside their proto. A reload ends the
    processes that your code has started.

    The caller's deadline keeps running at a breakpoint, so give `paxos-rsm call` a long --command-timeout. In
    VS Code, debug the module paxos_rsm with the arguments dev and MODULE:CLASS.

    It runs one member and no migrations, so it does not replace tests. It has no passwords and no TLS: anyone who can
    reach its port is an administrator.

    Examples:
      paxos-rsm dev bank:Bank
      paxos-rsm dev bank:Bank --fresh     the same, without the data of earlier runs
      paxos-rsm dev bank.service:Bank --generate "make stubs"
    """
    from paxos_rsm.cli.dev.reloader import Reloader  # Windows lacks termios

    _check_name(machine)
    folder = DevFolder.create(machine)
    lock = _lock(folder, machine)
    _stop_on_signals()
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    try:
        with closing(lock), closing(DevPort(host, port)) as client_port, suppress(KeyboardInterrupt):
            client_port.open()  # first, so that a command that cannot serve deletes nothing
            if not host.is_loopback:
                print(EXPOSED.format(host=host, port=port))
            if fresh or not folder.can_resume():
                folder.delete_calls()
            with closing(Reloader(machine, folder, client_port, generate)) as reloader:
                reloader.run_forever()
    except (PortUnavailable, FolderDeleted) as error:
        raise Failure(str(error)) from None


def _check_name(machine: str) -> None:
    module, _, class_name = machine.partition(":")
    words = [*module.split("."), class_name]
    if module.endswith(".py") or not all(word.isidentifier() for word in words):
        raise click.BadParameter(f"write MODULE:CLASS, such as stock:Stock for stock.py, not {machine!r}")


def _lock(folder: DevFolder, machine: str) -> FileLock:
    try:
        return lock_directory(RealFiles(), str(folder.path))
    except DirectoryLocked:
        raise Failure(f"another `paxos-rsm dev` runs {machine} in this folder") from None


def _stop_on_signals() -> None:
    """Makes SIGTERM and SIGHUP act as Ctrl-C, unless they are ignored, as SIGHUP is under nohup."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
