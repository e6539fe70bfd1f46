"""``undelete``: brings back the keys of a prefix from the history of the store. `undeletion.py` does the work."""

import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from paxos_rsm.cli.connect import run
from paxos_rsm.cli.data.arguments import all_option
from paxos_rsm.cli.data.kv import complete_key
from paxos_rsm.cli.data.undeletion import BATCH_KEYS_MAX, Deletion, KeyOutcome, OldKey, Undeletion
from paxos_rsm.cli.failures import Failure, describe
from paxos_rsm.cli.go_strings import go_size
from paxos_rsm.cli.options import GlobalOptions, option, subcommand
from paxos_rsm.cli.output import escaped, print_json, text_of
from paxos_rsm.cli.value_types import WholeRange
from paxos_rsm.errors import ClientError, Compacted
from paxos_rsm.util.os.system import with_own_command
from paxos_rsm.util.structs import record

if TYPE_CHECKING:
    from paxos_rsm.client import AsyncClient

REVISION = WholeRange(1, 2**63 - 2)
KEYS_SHOWN = 10
DELETIONS_SHOWN = 20
"""Maximum numbers of lines for each outcome, and for deletions. ``-w json`` has all."""

HEADINGS = {
    KeyOutcome.RESTORE: "to bring back",
    KeyOutcome.RESTORED: "brought back",
    KeyOutcome.UNCHANGED: "already there",
    KeyOutcome.WRITTEN_SINCE: "kept as written since (see --overwritten)",
    KeyOutcome.RUN_RECORD: "kept, looks like the last run of a schedule",
    KeyOutcome.DELETED_SINCE: "left out, deleted by a later change (see --until)",
    KeyOutcome.LEASED: "left out, had a lease (see --leased)",
    KeyOutcome.LEASE_ENDED: "left out, the lease has ended",
    KeyOutcome.TOO_LARGE: "too large",
}
COPY_FROM_A_BACKUP = (
    "Start a separate server on it (`paxos-rsm snapshot restore`) and copy them from there; restoring the cluster "
    "itself would lose all later writes"
)
ONLY_IN_A_BACKUP = f"Keys that were deleted before are only in a backup. {COPY_FROM_A_BACKUP}"


@record
class _Request:
    prefix: bytes
    revision: int | None
    until: int | None
    overwritten: bool
    leased: bool
    yes: bool


@subcommand("undelete")
@click.argument("prefix", required=False, shell_complete=complete_key)
@all_option("Restore keys with any prefix.")
@option(
    "--rev N",
    "Restore the keys that existed at this revision. [default: the one before the deletion]",
    REVISION,
    name="revision",
)
@option(
    "--until N",
    "With --rev, the last revision whose changes are undone. Keys deleted later stay deleted.",
    REVISION,
)
@option("--overwritten", "Also revert values that were overwritten between --rev and --until.")
@option(
    "--leased",
    "Also restore keys whose lease still exists, and reattach them to it. Do not use this for locks.",
)
@option("-y --yes", "Write the keys. Without this flag, the command only shows what it would do.")
def undelete(settings: GlobalOptions, /, prefix: str | None, select_all: bool, **flags: Any) -> None:
    """Restore deleted keys that start with PREFIX, without undoing later writes.

    The command finds the deletion in the history, which reaches back to the last compaction. If there are several
    deletions, the command lists them. Restored keys have their old values and new revisions. They are written in
    several transactions, and an interrupted run is safe to repeat.

    Examples:
      paxos-rsm undelete app/                         show what would come back
      paxos-rsm undelete app/ --yes
      paxos-rsm undelete app/ --rev 41 --yes          all keys of revision 41 that were deleted since
      paxos-rsm undelete app/ --rev 41 --until 57 --overwritten --yes
    """
    if select_all and prefix:
        raise click.UsageError("--all restores keys with any prefix: PREFIX cannot be given")
    if not select_all and not prefix:
        raise click.UsageError("PREFIX is missing or empty. To restore keys with any prefix, give --all")
    request = _Request(os.fsencode(prefix or ""), **flags)
    if request.overwritten and not (request.revision and request.until):
        raise click.UsageError(
            "--overwritten needs --rev and --until, the revision before the mistake and its last one; "
            "`get -w json` shows when a key was written, as mod_revision"
        )
    if request.until and not (request.revision and request.revision < request.until):
        raise click.UsageError("--until needs a --rev that is lower")
    run(settings, lambda client: _undelete(client, settings, request))


async def _undelete(client: "AsyncClient", settings: GlobalOptions, request: _Request) -> None:
    """Plans the restoration and prints the plan. With ``--yes``, also writes the keys."""
    newest = (await client.range(prefix=request.prefix, count_only=True)).revision
    revision, until = request.revision, request.until
    if (until or revision or 0) > newest:
        raise Failure(f"revision {until or revision} is in the future; the store is at revision {newest}")
    async with Undeletion.between(client, request.prefix, (revision or 1) - 1, newest) as undeletion:
        try:
            if revision is None:
                deletions = await undeletion.deletions(with_leases=request.leased)
                until = _only_deletion(deletions, undeletion.oldest, settings, request)
                revision = until - 1
            keys = await undeletion.plan(
                revision, until, overwritten=request.overwritten, with_leases=request.leased
            )
        except Compacted:
            if request.revision is None:
                raise Failure(f"the history has just been compacted. {ONLY_IN_A_BACKUP}") from None
            raise _unavailable(request.revision, undeletion.oldest) from None
        if not keys:
            raise Failure(f"no key started with '{text_of(request.prefix)}' at revision {revision}")
        problem = await _quota_problem(client, keys, revision)
        if request.yes and not problem:
            problem = await _restore(undeletion, keys)
    _show_keys(settings, keys, revision, until)
    if problem:
        raise Failure(problem)
    if settings.write_out != "json" and any(old.outcome is KeyOutcome.RESTORE for old in keys):
        revision_flags = "" if request.revision else f"--rev {revision} --until {until} "
        click.echo(f"Nothing was changed. To do this, add: {revision_flags}--yes")


def _unavailable(revision: int, next_available: int) -> Failure:
    """Returns the error for a ``--rev`` that cannot be read. Servers report a gap as they report a compaction."""
    problem = f"revision {revision} was compacted, or lost in a restore"
    if next_available > revision:
        problem += f". The next available revision is {next_available}"
    return Failure(f"{problem}. Give another --rev, or find a backup that has the keys. {COPY_FROM_A_BACKUP}")


def _only_deletion(
    deletions: Sequence[Deletion], oldest: int, settings: GlobalOptions, request: _Request
) -> int:
    """Returns the revision of the deletion to undo. Raises Failure if there is none, or after listing several."""
    compacted = f"The history before revision {oldest} is compacted. {ONLY_IN_A_BACKUP}" if oldest else ""
    if not deletions:
        raise Failure(
            f"the history has no deletion under '{text_of(request.prefix)}', not counting keys with leases. "
            + (compacted or "For those see --leased, and for wrong values --overwritten")
        )
    if compacted:
        click.echo(f"Note: {with_own_command(compacted)}", err=True)
    # If no key is missing, the newest deletion stands in.
    candidates = [each for each in deletions if each.missing] or deletions[-1:]
    if len(candidates) == 1:
        return candidates[0].revision
    _show_deletions(settings, candidates)
    raise Failure(
        f"{len(candidates)} deletions from revision {candidates[0].revision} to {candidates[-1].revision} left keys "
        "missing. Choose one with --rev and --until, or give only --rev for all keys that existed at that revision"
    )


async def _quota_problem(client: "AsyncClient", keys: Sequence[OldKey], revision: int) -> str:
    """Returns why the keys must not be written, or "". A store at its quota refuses the writes of all clients."""
    from paxos_rsm.store.machine.records import RECORD_BYTES

    wanted = [old.kv for old in keys if old.outcome is KeyOutcome.RESTORE]
    needed = sum(len(kv.key) + len(kv.value) + RECORD_BYTES for kv in wanted)
    servers = (await client.overview()).servers if wanted else ()
    free = min((each.quota_bytes - each.state_bytes for each in servers if each.quota_bytes), default=None)
    if free is None or needed < free:
        return ""
    problem = (
        f"the keys need {go_size(needed)}, and the quota has {go_size(max(free, 0))} left, so nothing was changed. "
        "Raise --quota-backend-bytes, or choose a longer prefix"
    )
    other_history = max(each.old_bytes for each in servers) - needed
    if needed < free + other_history:
        problem += f". `paxos-rsm compaction {revision}` may also free enough; a later revision would destroy the keys"
    return problem


async def _restore(undeletion: Undeletion, keys: Sequence[OldKey]) -> str:
    """Writes the keys. Returns why some are still missing, or ""."""
    total = sum(old.outcome is KeyOutcome.RESTORE for old in keys)
    try:
        if total > BATCH_KEYS_MAX and sys.stderr.isatty():
            with click.progressbar(length=total, label="Restoring", show_pos=True, file=sys.stderr) as bar:
                await undeletion.restore(keys, bar.update)
        else:
            await undeletion.restore(keys)
    except ClientError as error:
        return f"{describe(error).rstrip('.')}. Not all keys are back; the same command continues from here"
    if any(old.outcome is KeyOutcome.TOO_LARGE for old in keys):
        return (
            "some keys are too large for a transaction. Raise --max-request-bytes of the servers and repeat the "
            "command, or copy them with `get --rev` and `put`"
        )
    return ""


def _show_deletions(settings: GlobalOptions, deletions: Sequence[Deletion]) -> None:
    if settings.write_out == "json":
        rows = [
            {"rev": each.revision - 1, "until": each.revision, "keys": list(map(_key_json, each.missing))}
            for each in deletions
        ]
        print_json({"deletions": rows})
        return
    largest = sorted(deletions, key=lambda each: len(each.missing))[-DELETIONS_SHOWN:]
    for each in sorted(largest, key=lambda each: each.revision):
        count, first = len(each.missing), _key_text(settings, min(each.missing))
        keys = f"1 key: {first}" if count == 1 else f"{count:,} keys: {first}, ..."
        click.echo(f"--rev {each.revision - 1} --until {each.revision}   {keys}")
    if len(deletions) > len(largest):
        click.echo(f"and {len(deletions) - len(largest):,} that are no larger; -w json lists all")


def _show_keys(settings: GlobalOptions, keys: Sequence[OldKey], revision: int, until: int | None) -> None:
    groups = {outcome: [old.kv.key for old in keys if old.outcome is outcome] for outcome in KeyOutcome}
    if settings.write_out == "json":
        lists = {outcome.name.lower(): list(map(_key_json, group)) for outcome, group in groups.items()}
        print_json({"rev": revision, "until": until, **lists})
        return
    click.echo(f"Keys at revision {revision}: {len(keys):,}")
    for outcome, group in groups.items():
        if group:
            click.echo(f"{HEADINGS[outcome]}: {len(group):,}")
        if outcome is not KeyOutcome.UNCHANGED:
            for key in group[:KEYS_SHOWN]:
                click.echo(f"  {_key_text(settings, key)}")
            if len(group) > KEYS_SHOWN:
                click.echo(f"  and {len(group) - KEYS_SHOWN:,} more; -w json lists all")


def _key_text(settings: GlobalOptions, key: bytes) -> str:
    return escaped(key) if settings.hex else text_of(key, 200)


def _key_json(key: bytes) -> dict[str, Any]:
    from paxos_rsm.cli.answers.json import plain
    from paxos_rsm.v1.kv_pb2 import KeyValue

    return plain(KeyValue(key=key))
