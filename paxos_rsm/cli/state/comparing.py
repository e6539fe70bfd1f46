"""The three comparisons of ``paxos-rsm state --diff``. Each returns the command's exit code."""

import asyncio
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from paxos_rsm.cli.admin.snapshot import SlotMissed
from paxos_rsm.cli.connect import run_for_large_result
from paxos_rsm.cli.failures import EXIT_UNDECIDED, EXIT_WARNINGS, describe
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.cli.output import warn
from paxos_rsm.cli.state.members import answering_statuses, fetch_at_one_slot, followers_first
from paxos_rsm.cli.state.progress import progress
from paxos_rsm.cli.state.sources import read_state
from paxos_rsm.cli.state.users_code import new_machine, running_users_code
from paxos_rsm.errors import ClientError
from paxos_rsm.machines.user_code.states.dump_text import change_lines
from paxos_rsm.machines.user_code.states.dumps import DumpChange, DumpChangeKind, compare_dumps
from paxos_rsm.services.state.declared.document import is_declared_dump
from paxos_rsm.services.state.declared.records import UNSET
from paxos_rsm.testing.inspection.dumps import dump_in
from paxos_rsm.testing.inspection.trial import load_saved, upgraded_state
from paxos_rsm.v1.admin_pb2 import StatusResponse

TERMINAL_CHANGES_MAX = 20
CHECK_WITH_SHOW = "Check the result with --show in place of --diff"

# ---- two states ------------------------------------------------------------------------------------------


def compare_sources(settings: GlobalOptions, one: Path, other: Path) -> int:
    one_dump = dump_in(read_state(settings, one).slices).data
    other_dump = dump_in(read_state(settings, other).slices).data
    return _expect_equal(one_dump, other_dump)


def compare_members(settings: GlobalOptions) -> int:
    """Compares one follower with each other member. Differences count for more than a pair that has failed."""
    if len(settings.endpoints) < 2:
        raise click.UsageError("--diff needs --machine, two SOURCEs, or at least two members in --endpoints")
    first, *others = asyncio.run(followers_first(settings))
    statuses = answering_statuses(settings)
    exit_code = max(_compare_pair(first, other, settings.command_timeout_s) for other in others)
    _mention_pending_migration(statuses)
    return exit_code


def _compare_pair(one: str, other: str, timeout_s: float) -> int:
    try:
        with progress(f"fetching the states of {one} and {other}"):
            one_state, other_state = run_for_large_result(fetch_at_one_slot(one, other, timeout_s))
    except SlotMissed:
        warn(
            f"{one} and {other} were not compared, because they never dumped at one slot. Retry with less load"
        )
        return EXIT_UNDECIDED
    except ClientError as error:
        warn(f"{one} and {other} were not compared: {describe(error)}")
        return EXIT_UNDECIDED
    click.echo(f"{one} -> {other}, at slot {one_state.slot}:")
    return _expect_equal(dump_in(one_state.slices).data, dump_in(other_state.slices).data)


def _expect_equal(one: bytes, other: bytes) -> int:
    """Any difference counts, because only the user knows whether an order is part of the state."""
    changes = _list_changes(one, other)
    return EXIT_WARNINGS if changes else 0


def _mention_pending_migration(statuses: Sequence[StatusResponse]) -> None:
    if any(each.awaits_own_version for each in statuses):
        click.echo(
            "Note: the new code has not begun, so this compares the state from before the migration. To see the "
            "result of a member's migration, run `paxos-rsm state --diff --machine` with that member's code",
            err=True,
        )


# ---- a state and its upgrade -----------------------------------------------------------------------------


def compare_with_upgrade(settings: GlobalOptions, source: Path | None, machine_name: str) -> int:
    """Does what a member does: it loads the state, sees the version rise, takes a snapshot, and starts again."""
    machine = new_machine(machine_name)  # first, so that a wrong name costs no download
    saved = read_state(settings, source)
    with running_users_code("loading and dumping the state"):
        upgraded = upgraded_state(machine, saved)
    machine = new_machine(machine_name)
    with running_users_code("loading the new dump"):
        load_saved(machine, upgraded)
    del machine  # the comparison needs the memory

    return _compare_upgraded(dump_in(saved.slices).data, dump_in(upgraded.slices).data)


def _compare_upgraded(old_dump: bytes, new_dump: bytes) -> int:
    is_declared = is_declared_dump(new_dump)
    if is_declared != is_declared_dump(old_dump):
        warn(
            f"the state loads, but only one of the dumps is declared, so they are not compared. {CHECK_WITH_SHOW}"
        )
        return EXIT_UNDECIDED
    changes = _list_changes(old_dump, new_dump, hides_new_unset=is_declared)
    if is_declared:  # its shape has annotations, which are not values
        changes = [change for change in changes if change.path[:1] != ("shape",)]
    return _verdict_on_upgrade(changes)


def _verdict_on_upgrade(changes: Sequence[DumpChange]) -> int:
    kinds = {change.kind for change in changes}
    if DumpChangeKind.NOT_JSON in kinds:
        warn(f"the state loads, but only JSON shows whether values are lost. {CHECK_WITH_SHOW}")
        return EXIT_UNDECIDED
    if DumpChangeKind.LOST in kinds or DumpChangeKind.CHANGED in kinds:
        return EXIT_WARNINGS
    return 0


# ---- the output ------------------------------------------------------------------------------------------


def _list_changes(old: bytes, new: bytes, hides_new_unset: bool = False) -> list[DumpChange]:
    """Prints the changes, and returns them."""
    with progress("comparing the dumps"):
        changes = compare_dumps(old, new)
        if hides_new_unset:
            changes = [change for change in changes if not _is_new_unset(change)]
        most = TERMINAL_CHANGES_MAX if sys.stdout.isatty() else len(changes)
        lines = change_lines(changes, most)
    click.echo("\n".join(lines) or "no differences")
    return changes


def _is_new_unset(change: DumpChange) -> bool:
    """Whether a pydantic model only notes that a field has its default. A user's key would be ``$$unset``."""
    return change.kind is DumpChangeKind.ADDED and UNSET in change.path
