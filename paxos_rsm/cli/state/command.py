"""The options of ``paxos-rsm state``. The help imports this module, so the other ones are imported only for a call."""

from collections.abc import Sequence
from pathlib import Path

import click

from paxos_rsm.cli.files import InputPath
from paxos_rsm.cli.options import GlobalOptions, option, subcommand


@subcommand("state", logs_in=False)
@click.argument("sources", metavar="[SOURCE]...", nargs=-1, type=InputPath(dir_okay=True))
@option("--machine MODULE:CLASS", "Load the state with this class, on this computer.", str)
@option(
    "--show TEXT",
    "Show only the parts that contain TEXT, or the value of an expression such as len(self.items). Needs --machine.",
    str,
)
@option("--diff", "List differences instead of the state.")
def state(
    settings: GlobalOptions, sources: Sequence[Path], machine: str | None, show: str | None, diff: bool
) -> None:
    """Show the state of a service or a raw state machine, or what new code makes of it.

    SOURCE is a backup, or the data directory of a stopped server. Without one, the state comes from the cluster, which
    needs the rights of a backup. The output is the dump, or with --machine the attributes. A terminal gets only the
    beginning of a long output.

    --diff compares the dump before and after an upgrade to --machine, or two SOURCEs, or the members in --endpoints.

    Examples:
      paxos-rsm state | jq .state.cents
      paxos-rsm state backup.db --machine bank:Bank --show ann
      paxos-rsm state --diff --machine bank:Bank      before you deploy this code
      paxos-rsm state --diff monday.db tuesday.db
      paxos-rsm state --diff                          where do the members differ?

    Exit codes: 1 the code fails on this state; 4 --diff cannot tell; 6 it has found differences, or with --machine lost
    or changed values.
    """
    from paxos_rsm.cli.state import comparing, showing

    _check_usage(sources, machine, show, diff)
    if not sources:
        settings.prepare_endpoints()
    source = sources[0] if sources else None

    if not diff:
        if machine is None:
            showing.show_dump(settings, source)
        else:
            showing.show_attributes(settings, source, machine, show or "")
        return
    if machine is not None:
        exit_code = comparing.compare_with_upgrade(settings, source, machine)
    elif sources:
        exit_code = comparing.compare_sources(settings, *sources)
    else:
        exit_code = comparing.compare_members(settings)
    click.get_current_context().exit(exit_code)


def _check_usage(sources: Sequence[Path], machine: str | None, show: str | None, diff: bool) -> None:
    if show is not None and diff:
        raise click.UsageError("--show does not work with --diff")
    if show is not None and machine is None:
        raise click.UsageError("--show needs --machine, with the class that loads the state")
    if diff and machine is None:
        if len(sources) not in (0, 2):
            raise click.UsageError(
                "--diff needs two SOURCEs, or --machine, or no SOURCE to compare the members"
            )
    elif len(sources) > 1:
        raise click.UsageError("give one SOURCE or none. Only --diff without --machine takes two")
