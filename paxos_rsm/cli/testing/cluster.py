"""``paxos-rsm cluster``: runs several local servers in the foreground, each in its own process, until Ctrl-C.

A server that ends is reported but not restarted, so that users can try failures themselves.
"""

import shlex
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn

import click

from paxos_rsm.cli.admin.server import server_options
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import option, subcommand
from paxos_rsm.cli.output import print_table
from paxos_rsm.cli.testing.cluster_data import (
    SIZE_MAX,
    SUGGEST_FRESH,
    check_options,
    default_directory,
    delete_data,
    record_options,
)
from paxos_rsm.cli.testing.tracebacks import Tracebacks
from paxos_rsm.cli.value_types import UserPath, WholeRange
from paxos_rsm.config import OPTIONS, load_config
from paxos_rsm.net.addresses import is_secure
from paxos_rsm.server.bootstrap.code_file import accept_new_code
from paxos_rsm.slot_log.datadir.identity import IDENTITY_NAME
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.testing.local.cluster import LocalCluster, LocalServer
from paxos_rsm.testing.local.errors import LocalClusterError
from paxos_rsm.testing.local.states import STATES_DIFFER
from paxos_rsm.util.os.outputs import spooled_streams
from paxos_rsm.util.os.process import on_sigterm
from paxos_rsm.util.printable import printable

WATCH_INTERVAL_S = 0.2
LEADER_INTERVAL_S = 1.0
COMPARING_SHARE = 0.02
"""Maximum share of the time for comparing the members' states. A digest blocks its member for as long as a dump."""
START_TIMEOUT_S = 60.0
SLOW_STOP_S = 3.0
"""Seconds after which the user learns how to end a stop early."""
CLASS_LOGGER = "server.bootstrap.machine_loading"
"""The logger that warns of mistakes in a user's class. Its lines are also shown here, where the author reads them."""


class EndedBySignal(KeyboardInterrupt):
    """SIGINT, SIGTERM or SIGHUP arrived. A KeyboardInterrupt, because asyncio does not swallow that."""


@contextmanager
def raising_on_signals() -> Iterator[None]:
    """Raises EndedBySignal at the first signal. A second one aborts the shutdown; after SIGHUP it is ignored.

    A SIGTERM that is repeated at once counts as one.
    """

    def interrupt(number: int, frame: object = None) -> NoReturn:
        for each in watched if number == signal.SIGTERM else (*watched, signal.SIGTERM):
            signal.signal(each, signal.SIG_IGN if number == signal.SIGHUP else signal.default_int_handler)
        raise EndedBySignal

    watched = (signal.SIGINT, signal.SIGHUP)
    before = {each: signal.signal(each, interrupt) for each in watched}
    try:
        with on_sigterm(lambda: interrupt(signal.SIGTERM), again=lambda: signal.raise_signal(signal.SIGINT)):
            yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


@subcommand("cluster", connects=False)
@option("--size N", "Number of servers.", WholeRange(1, SIZE_MAX), default=3)
@option(
    "--base-port PORT",
    "First port. Clients use PORT, PORT+2, ..., peers PORT+1, PORT+3, ...",
    WholeRange(1, 65_535),
    default=2379,
)
@option(
    "--data-dir",
    "Directory for data and logs, reused by the next start. [default: paxos-rsm-cluster, with a numeric suffix if "
    "that cluster has different options]",
    UserPath(file_okay=False),
)
@option("--fresh", "First delete the servers' data and logs from that directory.", allow_from_autoenv=False)
@option("--tls", "Use TLS, with certificates generated in DATA_DIR/certs.")
@server_options(
    lambda option: (
        option.tuning or option.field in ("machine", "objects", "log_level", "log_format", "peer_transport")
    ),
    environment=True,
)
def cluster(
    size: int,
    base_port: int,
    data_dir: Path | None,
    fresh: bool,
    tls: bool,
    machine: str | None,
    **flags: str | None,
) -> None:
    """Run a local cluster in the foreground until Ctrl-C.

    Each server is a separate process. The servers use consecutive ports and keep data and logs in one directory. If a
    server dies, this is reported and the others continue. The traceback of an exception in your code is printed once.
    If you restart a server by hand, this command neither reports nor stops it.

    With --machine, it warns of each line where a command may not be deterministic, such as one that starts a thread or
    uses the network. It also warns if the members' states differ. It skips breakpoint(). To edit and debug a machine,
    use `paxos-rsm dev`.

    Examples:
      paxos-rsm cluster                               three servers, clients on ports 2379, 2381, 2383
      paxos-rsm cluster --fresh                       the same, without the data of earlier starts
      paxos-rsm cluster --size 5 --data-dir /tmp/five
      paxos-rsm cluster --object shop=shop:Inventory  your object next to the store
      paxos-rsm cluster --machine mypackage.counter:Counter    a state machine instead of the store
      paxos-rsm cluster --tls                         with TLS; prints the --cacert option for clients
      paxos-rsm cluster --election-timeout 300 --log-level debug

    \b
    In another terminal, paste the `export` line that this command prints. Then kill one server, and try:
      paxos-rsm put greeting hello
    """
    if base_port + 2 * size - 1 > 65_535:
        raise click.BadParameter(f"{size} servers need the ports up to {base_port + 2 * size - 1}")
    layout = {"size": size, "base_port": base_port, "machine": machine} | ({"tls": True} if tls else {})
    objects = flags["objects"]
    if data_dir is None:
        data_dir = default_directory(layout, objects)
    if fresh:
        _check_server_flags(flags | {"machine": machine})
        delete_data(data_dir, size)
    check_options(data_dir, layout, objects)
    for server in data_dir.glob("n*/"):
        accept_new_code(RealFiles(), str(server))
    names = {option.field: option.flag for option in OPTIONS}
    options = {names[field]: value for field, value in flags.items() if value is not None}
    servers = LocalCluster(
        size, directory=data_dir, base_port=base_port, machine=machine, options=options, tls=tls, checked=True
    )
    tracebacks = Tracebacks(servers)
    try:
        with spooled_streams(), raising_on_signals():
            try:
                _start(servers, has_users_code=bool(machine or objects))
                if objects:
                    record_options(data_dir, layout | {"object": objects})
                _watch(servers, tracebacks)
            except EndedBySignal:
                _end(servers)
            finally:
                tracebacks.print_new()  # also after a start that has failed in the user's code
    finally:
        servers.close()


def _check_server_flags(flags: dict[str, str | None]) -> None:
    """Raises ConfigError if the servers would refuse a setting, or could not load a class."""
    from paxos_rsm.server.app import choose_machine  # help does not need the server

    choose_machine(load_config(flags, environ={}, warn=lambda _: None))


def _start(servers: LocalCluster, *, has_users_code: bool) -> None:
    click.echo(f"starting {len(servers)} servers, data and logs in {servers.directory}")
    reused = [server for server in servers if (server.data_dir / IDENTITY_NAME).exists()]
    if reused:
        click.echo("reusing the data of an earlier start")
    first = next(iter(servers))
    earlier = len(first.log())
    try:
        servers.start(timeout_s=START_TIMEOUT_S)
    except LocalClusterError as error:
        if has_users_code and any(map(_failed_on_its_data, reused)):
            raise Failure(f"{error.headline}. {SUGGEST_FRESH}") from error
        raise Failure(error.headline) from error
    for line in first.log()[earlier:].splitlines():
        if CLASS_LOGGER in line:
            click.echo(line, err=True)
    rows = [
        (server.name, server.endpoint, str(server.peer_port), str(server.pid), str(server.data_dir))
        for server in servers
    ]
    print_table(("name", "clients", "peers", "pid", "data"), rows, right=("peers", "pid"))
    click.echo(f"endpoints: {','.join(servers.endpoints)}")
    click.echo(f"export PAXOS_RSM_ENDPOINTS={','.join(servers.endpoints)}")
    click.echo(f"web page: {'' if is_secure(first.endpoint) else 'http://'}{first.endpoint}/")
    if is_secure(first.endpoint):
        click.echo(f"certificates: connect with --cacert {servers.certificates / 'ca.crt'}")


def _failed_on_its_data(server: LocalServer) -> bool:
    """Whether the server ended after it had locked its directory. A wrong flag or a failed import ends it earlier."""
    lock = server.data_dir / "LOCK"
    return not server.running and lock.exists() and lock.read_bytes().strip() == str(server.pid).encode()


def _hash_quickly(servers: LocalCluster) -> bool:
    return not any(each.not_compared or each.digest_is_slow for each in servers.statuses().values())


def _watch(servers: LocalCluster, tracebacks: Tracebacks) -> NoReturn:
    """Reports changes until a signal arrives. Raises Failure if no server is left."""
    tracebacks.has_headings = True
    leader, polled_at, alive = "", -LEADER_INTERVAL_S, {server.name for server in servers}
    shown: set[str] = set()
    compare_at = 0.0
    while True:
        began = time.monotonic()
        is_due = began >= compare_at and _hash_quickly(servers)
        for finding in servers.findings(compare=is_due):
            if finding not in shown:
                shown.add(finding)
                advice = ". After a fix, delete the old states with --fresh" * (finding == STATES_DIFFER)
                click.echo(f"warning: {printable(finding)}{advice}", err=True)
        if began >= compare_at:
            compare_at = began + max(LEADER_INTERVAL_S, (time.monotonic() - began) / COMPARING_SHARE)
        ended = [server for server in servers if server.name in alive and not server.running]
        tracebacks.print_new()
        for server in ended:
            alive.discard(server.name)
            _report_end(server, servers, tracebacks.messages)
        if not alive:
            raise Failure(f"all servers have ended; see their logs in {servers.directory}/n*.log")
        if time.monotonic() - polled_at >= LEADER_INTERVAL_S:
            polled_at = time.monotonic()
            current = servers.leader() or "none"
            if current != leader:
                leader = current
                where = "" if leader == "none" else f" at {servers[leader].endpoint}"
                click.echo(f"leader: {leader}{where}")
        time.sleep(WATCH_INTERVAL_S)


def _report_end(server: LocalServer, servers: LocalCluster, printed: set[str]) -> None:
    """Reports that a server has ended. Includes its error message, unless that is in ``printed`` already."""
    last_line = ""
    if server.returncode is not None and server.returncode > 0:
        for line in server.log().splitlines()[-1:]:
            message = line.removeprefix("Error: ")
            last_line = ", for the reason above" if message in printed else f": {line}"
            printed.add(message)
    click.echo(f"{server.name} (pid {server.pid}) {server.describe_end()}{last_line}", err=True)
    click.echo(f"  log: {server.log_path}", err=True)
    flags = ["--endpoints", ",".join(servers.endpoints)]
    if is_secure(server.endpoint):
        flags += ["--cacert", str(servers.certificates / "ca.crt")]
    click.echo(f"  check the cluster with: paxos-rsm status {shlex.join(flags)}", err=True)
    click.echo(f"  restart it with: paxos-rsm server {shlex.join(server.command_line())}", err=True)


def _end(servers: LocalCluster) -> None:
    click.echo("stopping the servers")
    hint = threading.Timer(SLOW_STOP_S, click.echo, ["still stopping; a second Ctrl-C kills the servers"])
    hint.start()
    try:
        codes = servers.terminate(timeout_s=600)  # a large state needs time, and a stalled server ends itself
    except LocalClusterError as error:
        raise Failure(error.headline) from error
    finally:
        hint.cancel()
    bad = ", ".join(f"{name} {servers[name].describe_end()}" for name, code in codes.items() if code)
    if bad:
        raise Failure(f"{bad}; see the logs in {servers.directory}")
    click.echo(f"stopped; the data stays in {servers.directory} for the next start")
