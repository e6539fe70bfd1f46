"""`paxos-rsm cert`: a CA and certificates for a cluster."""

from pathlib import Path

import click

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import option, subcommand
from paxos_rsm.cli.value_types import UserPath, WholeRange
from paxos_rsm.net.tls.certificates import AUTHORITY, check_names, issue, make_authority

users_option = option(
    "--user NAME",
    "Also create a client certificate for this user. May be given several times.",
    str,
    name="users",
    multiple=True,
)


@subcommand("cert", connects=False)
@click.argument("hosts", nargs=-1, metavar="[HOST]...")
@users_option
@option(
    "--to DIR",
    "Directory for the files. If it already contains a CA, that CA signs the new certificates.",
    UserPath(file_okay=False),
    name="directory",
    default=Path("certs"),
)
@option(
    "--days N",
    "Days until the certificates expire. The CA lasts ten times as long.",
    WholeRange(1),
    default=825,
)
def cert(hosts: tuple[str, ...], users: tuple[str, ...], directory: Path, days: int) -> None:
    """Create a CA, and a certificate for the server on each HOST.

    A server uses its certificate for clients and for its peers. HOST is the host name or IP address in the server's
    URLs. If a server has several names, join them with commas. Keep ca.key off the servers, because it can sign
    certificates for new members.

    Examples:
      paxos-rsm cert db1 db2 db3                 certs/ca.crt, certs/db1.crt, certs/db1.key, ...
      paxos-rsm cert 127.0.0.1,localhost         a cluster on this machine
      paxos-rsm cert --user root --user app      certificates for two users
    """
    if not hosts and not users:
        raise click.UsageError("give the host of at least one server, or a --user")
    # A server's files are named after its first host, without IPv6 brackets or a wildcard.
    hosts_by_file = {host.split(",")[0].strip("[]*."): list(filter(None, host.split(","))) for host in hosts}
    collisions = {AUTHORITY} & {*hosts_by_file, *users} or set(hosts_by_file) & set(users)
    if collisions:
        raise Failure(f"the name {min(collisions)!r} would stand for two files; rename one of them")
    hosts_by_name = {**hosts_by_file, **{user: [] for user in users}}
    for name, host_names in hosts_by_name.items():
        check_names(name, host_names)
    if make_authority(directory, 10 * days):
        click.echo(directory / f"{AUTHORITY}.crt")
    for name, host_names in hosts_by_name.items():
        issue(directory, name, host_names, days)
        click.echo(directory / f"{name}.crt")
