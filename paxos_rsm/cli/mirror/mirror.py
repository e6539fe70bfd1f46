"""``mirror``: copies every change of one cluster to another that was started from its backup (``mirroring.py``)."""

import asyncio
import contextlib
import signal

import click

from paxos_rsm.cli.options import GlobalOptions, option, subcommand
from paxos_rsm.cli.value_types import FILE, Parsed, parse_endpoints


@subcommand("mirror")
@click.argument("destination", type=Parsed("host:port,...", parse_endpoints))
@option(
    "--refuse-writes",
    "On Ctrl-C, first block writes to the source by raising the CORRUPT alarm. Clear it with `alarm disarm`.",
)
@option("--dest-user NAME:PASSWORD", "User to log in as at the destination. Must have the root role.", str)
@option("--dest-cacert FILE", "CA certificates for verifying the destination. Enables TLS.", FILE)
@option("--dest-cert FILE", "Client certificate for the destination.", FILE)
@option("--dest-key FILE", "Private key of --dest-cert.", FILE)
def mirror(
    settings: GlobalOptions,
    /,
    destination: tuple[str, ...],
    refuse_writes: bool,
    dest_user: str | None,
    dest_cacert: str | None,
    dest_cert: str | None,
    dest_key: str | None,
) -> None:
    """Copy every change of the cluster at --endpoints to DESTINATION, until Ctrl-C.

    Either cluster may run etcd or paxos_rsm. DESTINATION must start from a backup of the source, with the same
    revision (`snapshot restore --bump-revision 0`), and receive no other writes. It ends up with the same keys,
    revisions and leases. Start this command before you start DESTINATION, so that it can keep leases from expiring
    there. The source must not compact changes before they are copied.
    Changes to users and roles are not copied, so make them in both clusters.

    After Ctrl-C, the command exits once DESTINATION has every change made up to that point. The exit status is 0 only
    if both clusters have the same keys, users, roles and permissions. Passwords cannot be compared. With access
    control, both users need the root role.

    Examples:
      paxos-rsm mirror --endpoints 10.0.0.9:2379 10.0.0.1:2379,10.0.0.2:2379 --refuse-writes
    """
    from paxos_rsm.cli.mirror.mirroring import copy_changes

    target = GlobalOptions(
        endpoints=destination,
        command_timeout_s=settings.command_timeout_s,
        ca_file=dest_cacert or "",
        cert_file=dest_cert or "",
        key_file=dest_key or "",
        user=dest_user or "",
    )
    target.prepare_endpoints()

    async def until_interrupted() -> None:
        stopping = asyncio.Event()
        loop = asyncio.get_running_loop()

        def interrupted() -> None:
            stopping.set()
            loop.remove_signal_handler(signal.SIGINT)
            click.echo("copying the last changes; press Ctrl-C again to stop at once", err=True)

        with contextlib.suppress(NotImplementedError):  # on Windows, Ctrl-C ends the command at once
            loop.add_signal_handler(signal.SIGINT, interrupted)
        await copy_changes(settings, target, stopping, refuse_writes=refuse_writes)

    asyncio.run(until_interrupted())
