"""``export``: prints keys and values as JSON, one key per line, so that versions of the file compare well."""

from typing import TYPE_CHECKING

import click

from paxos_rsm.cli.connect import run
from paxos_rsm.cli.data.export_format import entry_text
from paxos_rsm.cli.data.kv import complete_key, prefix_bytes
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import GlobalOptions, option, subcommand
from paxos_rsm.cli.output import warn
from paxos_rsm.errors import Compacted

if TYPE_CHECKING:
    from paxos_rsm.client import AsyncClient


@subcommand("export")
@click.argument("prefix", default="", shell_complete=complete_key)
@option("--relative", "Omit PREFIX from the keys. It must end with a slash.")
def export(settings: GlobalOptions, prefix: str, relative: bool) -> None:
    """Print the keys that start with PREFIX as a JSON object, for `import`.

    All keys are read at one revision. Keys with a lease are left out. A value that is not UTF-8 is written as
    {"base64": "..."}.

    Examples:
      paxos-rsm export app/ > app.json
      paxos-rsm export                                all keys
      paxos-rsm export app/ --relative | paxos-rsm import - --prefix copy/

    In a key, a byte that is not UTF-8 becomes a JSON escape. `import` restores that byte, but tools such as jq replace
    it. In Windows PowerShell, save the output with `Out-File -Encoding utf8`, because > writes UTF-16.

    If the export fails, its output is not valid JSON. An export is not a backup; use `snapshot save` for that.
    """
    if relative and not prefix.endswith("/"):
        raise click.UsageError("--relative needs a PREFIX that ends with a slash, such as app/")
    try:
        run(settings, lambda client: _print_keys(client, prefix_bytes(prefix), relative))
    except Compacted:
        raise Failure("the export is incomplete, because its revision was compacted; run it again") from None


async def _print_keys(client: "AsyncClient", prefix: bytes, relative: bool) -> None:
    """Prints each page as it arrives. The closing brace follows only after the last page."""
    scan = client.scan(prefix=prefix)
    omitted = len(prefix) if relative else 0
    printed = leased = 0
    while page := await scan.next_page():
        lines = [f"\n  {entry_text(kv.key[omitted:], kv.value)}" for kv in page if not kv.lease]
        if lines:
            text = ("," if printed else "{") + ",".join(lines)
            click.echo(text.encode(), nl=False)
        printed += len(lines)
        leased += len(page) - len(lines)
    click.echo(b"\n}" if printed else b"{}")
    if leased:
        warn(f"left out {leased:,} key{'s' * (leased > 1)} with a lease")
