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
    "Show only the parts that contain TEXT, ignoring case. An expression such as len(self.items) is evaluated "
    "instead, which is quicker. Needs --machine.",
    str,
)
@option("--diff", "List differences instead of the state.")
@option("--at PATH", """Ask a running service for one part of its state, such as 'jobs["j1"]'.""", str)
@option(
    "--set JSON",
    "Give that part a new value. A record keeps the fields that you omit, but a dict is replaced.",
    str,
    name="value",
)
@option("--delete", "Delete that item of a dict, a list or a set, or cancel that pending call.")
@option(
    "--if TAG",
    "Make the change if it is still that of the dry run with this tag. `any` skips that check.",
    str,
    name="tag",
)
def state(
    settings: GlobalOptions,
    sources: Sequence[Path],
    machine: str | None,
    show: str | None,
    diff: bool,
    at: str | None,
    value: str | None,
    delete: bool,
    tag: str | None,
) -> None:
    """Show the state of a service or a raw state machine, or what new code makes of it.

    --at reads one value of a service from a member, and `--at self` gives an overview. With --set or --delete, it shows
    what would change, and prints a tag. Repeat the command with --if TAG to make that change on all members.

    SOURCE is a backup, - for standard input, or the data directory of a stopped server. Of a directory, the command
    reads the newest snapshot, and `replay --save` adds the log. Without SOURCE, the state comes from a follower, which
    needs the rights of a backup, and space in TMPDIR. Without --at, the command holds the whole state in memory.

    The output is the dump, or with --machine the attributes after any migrations. The class or one of its bases must
    have the name of the one that saved the state. An object appears once, and elsewhere as its path. A terminal gets
    only the beginning of a long output. The pending calls of a scheduled command or a task appear under its name, and
    none of them runs.

    --diff compares the dump before and after an upgrade to --machine, or two SOURCEs, or the members in --endpoints. It
    prints a path for jq that is lost, added, changed, renamed or reordered. Look out for "type changed", as when a
    migration stores a float in place of a Decimal. No command runs, so --diff cannot find a forgotten gate.

    Many similar changes share one line. To see them all, print the attributes with each version of the code, and
    compare the outputs. A moved value counts as lost and added, and changed items of a list may be paired wrongly.

    Members dump in pairs, so writes may wait meanwhile. If their dumps are slow, the command refuses. Set
    dump_in_child, or stop the writes and compare a backup of each member.

    Examples:
      paxos-rsm state --at 'accounts["ann"]'
      paxos-rsm state --at 'accounts["ann"].cents' --set 500
      paxos-rsm state | jq .state.accounts
      paxos-rsm state backup.db --machine bank:Bank --show ann
      paxos-rsm state --diff --machine bank:Bank      before you deploy this code
      paxos-rsm state --diff monday.db tuesday.db
      paxos-rsm state --diff                          where do the members differ?

    Exit codes: 1 the code fails on this state, --show or --at finds nothing, or a change is refused; 4 --diff cannot
    tell, as with dumps that are not JSON; 6 it has found differences, or with --machine lost or changed values. Added
    and renamed fields then give 0.
    """
    _check_change(at, value, delete, tag)
    if at is not None:
        from paxos_rsm.cli.state.editing import read_or_edit

        if sources or machine or show or diff:
            raise click.UsageError("--at asks a member, so it takes no SOURCE, --machine, --show or --diff")
        settings.prepare_endpoints()
        read_or_edit(settings, at, value, delete, tag)
        return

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


def _check_change(at: str | None, value: str | None, delete: bool, tag: str | None) -> None:
    if value is None and not delete and tag is None:
        return
    if at is None or delete == (value is not None):
        raise click.UsageError("a change needs --at, and either --set or --delete")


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
