"""``log-level``: changes what running servers log."""

import click

from paxos_rsm.cli.admin.endpoint import call_each_endpoint, cluster_option
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import GlobalOptions, option, subcommand
from paxos_rsm.cli.value_types import DURATION

USUAL = "usual"


@subcommand("log-level")
@click.argument(
    "level", type=click.Choice(["debug", "info", "warning", "error", USUAL], case_sensitive=False)
)
@option(
    "--for",
    "Time until the server returns to its configured level.",
    DURATION,
    name="duration_s",
    default="10m",
)
@cluster_option
def log_level(settings: GlobalOptions, level: str, duration_s: float) -> None:
    """Temporarily change the log level of running servers.

    LEVEL is the lowest level that is logged. `usual` restores the configured level immediately. Restart the server with
    --log-level to change it permanently. With access control, this command requires the root role.

    Examples:
      paxos-rsm log-level debug --for 5m --endpoints 127.0.0.1:2381
      paxos-rsm log-level usual --cluster
    """
    wanted = "" if level == USUAL else level
    seconds = max(1, round(duration_s)) if wanted else 0
    errors = call_each_endpoint(settings, "Admin/SetLogLevel", level=wanted, seconds=seconds)
    for name, error in errors.items():
        if not error and settings.write_out != "json":
            click.echo(f"{name}: {f'{level} for {duration_s:g} s' if wanted else 'the usual level'}")
    if any(errors.values()):
        named = (error if name in error else f"{name}: {error}" for name, error in errors.items() if error)
        raise Failure("; ".join(named))
