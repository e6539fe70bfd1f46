"""``lease``: grant, revoke, timetolive, list, keep-alive. ``ttl`` looks up the lease of a key.

Changes of leases are commands of the client's session and go through the log. The lease ID is drawn here, so that a
repeated grant does not create a second lease. An acknowledged keep-alive is in the log. The remaining time comes from
the leader's clock; any server can ask for it.
"""

import asyncio
import os

import click

from paxos_rsm.cli.answers import print_values, show, show_or_print_lines
from paxos_rsm.cli.connect import connected
from paxos_rsm.cli.data.arguments import LEASE_ID
from paxos_rsm.cli.data.kv import complete_key
from paxos_rsm.cli.data.kv_requests import execute, run_with_header
from paxos_rsm.cli.direct import ask_any, complete_header
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.one_call import one_call
from paxos_rsm.cli.options import GlobalOptions, command_group, option, subcommand
from paxos_rsm.cli.output import Style, text_of
from paxos_rsm.cli.value_types import WholeRange
from paxos_rsm.errors import LeaseNotFound
from paxos_rsm.store.locking.lease_ids import with_lease_id

NOT_FOUND = "etcdserver: requested lease not found"
RENEWALS_PER_TTL = 3
"""The lease survives the loss of two renewals in a row."""


@command_group("lease")
def lease() -> None:
    """Create, renew and revoke leases. When a lease expires, its keys are deleted.

    Every command reads a lease ID as hexadecimal, but -w json and -w fields print it in decimal unless you add --hex.
    A long decimal number gets a warning. A short one, as from --id, cannot be told from a hexadecimal one.

    Examples:
      paxos-rsm lease grant 60                        prints the lease ID, in hexadecimal
      paxos-rsm put worker/7 up --lease 001d77aa9e38260f
      paxos-rsm lease timetolive 001d77aa9e38260f --keys
      paxos-rsm lease keep-alive 001d77aa9e38260f     renews it until Ctrl-C
      paxos-rsm lease revoke 001d77aa9e38260f         also deletes its keys
    """


one_call(lease, "list", "Lease/LeaseLeases", "List all leases.", is_read=True)


@subcommand("grant", lease)
@click.argument("ttl", type=WholeRange(1, unit="s"), metavar="TTL")
@option("--id", "Lease ID, in hexadecimal. [default: a random one]", LEASE_ID, name="number")
def grant(settings: GlobalOptions, ttl: int, number: int | None) -> None:
    """Create a lease with a time to live of TTL.

    TTL is a number of seconds, or a duration such as 5m or 7d. The server may grant a longer TTL.

    Examples:
      paxos-rsm lease grant 60
      id=$(paxos-rsm lease grant 60 | cut -d' ' -f2)
    """
    answer = run_with_header(
        settings,
        lambda client: with_lease_id(
            number or 0, lambda each: execute(client, "lease_grant", {"TTL": ttl, "ID": each})
        ),
    )
    show(settings, answer)


@subcommand("revoke", lease)
@click.argument("lease_ids", type=LEASE_ID, metavar="LEASE...", nargs=-1, required=True)
def revoke(settings: GlobalOptions, lease_ids: tuple[int, ...]) -> None:
    """Revoke each LEASE and delete its keys.

    Examples:
      paxos-rsm lease revoke 001d77aa9e38260f
      paxos-rsm lease revoke 001d77aa9e38260f 000b2c41f07d9a35

    If a lease does not exist, revokes the others and exits with 1.
    """
    if missing := asyncio.run(_revoke(settings, lease_ids)):
        listed = ", ".join(f"{each:016x}" for each in missing)
        raise Failure(f"{NOT_FOUND}: {listed}" if len(lease_ids) > 1 else NOT_FOUND)


async def _revoke(settings: GlobalOptions, lease_ids: tuple[int, ...]) -> list[int]:
    """Revokes the leases in order, and prints each result. Returns the IDs that were not found."""
    from paxos_rsm.v1 import kv_pb2 as pb

    header, missing = pb.ResponseHeader(), []
    async with connected(settings) as client:
        for lease_id in dict.fromkeys(lease_ids):
            try:
                answer = await execute(client, "lease_revoke", {"ID": lease_id})
            except LeaseNotFound:
                missing.append(lease_id)
                continue
            await complete_header(settings, header)
            answer.header.MergeFrom(header)
            show_or_print_lines(settings, answer, f"lease {lease_id:016x} revoked")
    return missing


@subcommand("timetolive", lease)
@click.argument("lease_id", type=LEASE_ID, metavar="LEASE")
@option("--keys", "Also print the keys that are attached to the lease.")
def time_to_live(settings: GlobalOptions, lease_id: int, keys: bool) -> None:
    """Print the remaining time of LEASE. An expired lease is not an error.

    Examples:
      paxos-rsm lease timetolive 001d77aa9e38260f
      paxos-rsm lease timetolive 001d77aa9e38260f --keys
    """
    answer = ask_any(settings, "Lease/LeaseTimeToLive", ID=lease_id, keys=keys)
    show(settings, answer, Style(hex=settings.hex, with_keys=keys))


@subcommand("ttl")
@click.argument("key", shell_complete=complete_key)
def key_ttl(settings: GlobalOptions, key: str) -> None:
    """Print the seconds until KEY expires, or `permanent`. Exits with 1 if KEY does not exist.

    Examples:
      paxos-rsm ttl maintenance
      paxos-rsm ttl maintenance -w json               ttl is null for a permanent key
    """
    ttl_s = asyncio.run(_remaining_s(settings, os.fsencode(key)))
    if not print_values(settings, {"ttl": ttl_s}):
        click.echo("permanent" if ttl_s is None else ttl_s)


async def _remaining_s(settings: GlobalOptions, key: bytes) -> int | None:
    async with connected(settings) as client:
        # If the lease ends between the requests, the key is gone or has been written again.
        for _ in range(2):
            if not (found := await client.get(key)):
                raise Failure(f"the key '{text_of(key)}' does not exist")
            if not found.lease:
                return None
            if remaining := await client.time_to_live(found.lease):
                return remaining.ttl_s
    return 0


@subcommand("keep-alive", lease)
@click.argument("lease_id", type=LEASE_ID, metavar="LEASE")
@option("--once", "Renew the lease once and exit.")
def keep_alive(settings: GlobalOptions, lease_id: int, once: bool) -> None:
    """Renew LEASE repeatedly. Prints a line for each renewal.

    Examples:
      paxos-rsm lease keep-alive 001d77aa9e38260f           until Ctrl-C or until the lease ends
      paxos-rsm lease keep-alive 001d77aa9e38260f --once

    Exits with 0 when the lease expires or is revoked. With --once, exits with 1 if the lease does not exist.
    """
    asyncio.run(_keep_alive(settings, lease_id, once))


async def _keep_alive(settings: GlobalOptions, lease_id: int, once: bool) -> None:
    from paxos_rsm.v1 import kv_pb2 as pb

    header = pb.ResponseHeader()
    timeout_s = settings.command_timeout_s
    async with connected(settings) as client:
        await complete_header(settings, header)
        while True:
            answer = await execute(client, "lease_keep_alive", {"ID": lease_id}, timeout_s=timeout_s)
            if answer.TTL <= 0:
                if once:
                    raise Failure(NOT_FOUND)
                click.echo(f"lease {lease_id:016x} expired or revoked.")
                return
            header.revision = answer.header.revision
            answer.header.CopyFrom(header)
            show(settings, answer)
            if once:
                return
            await asyncio.sleep(answer.TTL / RENEWALS_PER_TTL)
            # Keeps trying until the lease must have expired.
            timeout_s = max(settings.command_timeout_s, answer.TTL * (1 - 1 / RENEWALS_PER_TTL))
