"""``history``: lists the changes of one key, newest first.

Each version of a key has the revision of its put, so a read just before that revision finds the previous version.
A read cannot tell when a missing key was deleted. A watch of the past revisions supplies that.
"""

import os
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from paxos_rsm.cli.answers import print_fields
from paxos_rsm.cli.connect import run
from paxos_rsm.cli.data.folders import folder_note
from paxos_rsm.cli.data.kv import complete_key
from paxos_rsm.cli.options import GlobalOptions, option, subcommand
from paxos_rsm.cli.output import escaped, one_line, print_json, print_lines, print_table, text_of
from paxos_rsm.cli.value_types import WholeRange
from paxos_rsm.errors import Compacted

if TYPE_CHECKING:
    from paxos_rsm.client import AsyncClient


class PastChange(NamedTuple):
    revision: int
    kind: str
    """``put`` or ``delete``."""
    value: bytes


@subcommand("history")
@click.argument("key", shell_complete=complete_key)
@option("--limit N", "Maximum number of changes; 0 for all.", WholeRange(0), default=20)
def history(settings: GlobalOptions, key: str, limit: int) -> None:
    """List the puts and deletions of KEY, newest first.

    Each line has the revision, the kind of change and the value, with control characters escaped. The history reaches
    back to the last compaction, even if KEY is deleted now. It requires only read permission for KEY.

    Examples:
      paxos-rsm history app/port
      paxos-rsm history app/port --limit 0 -w json    one list, with value and value_text as in `get`
    """
    changes, note = run(settings, lambda client: _latest(client, os.fsencode(key), limit))
    as_text = escaped if settings.hex else one_line
    rows = ((str(revision), kind, as_text(value)) for revision, kind, value in changes)
    if settings.write_out == "json":
        print_json(list(map(_as_json, changes)))
    elif settings.write_out == "fields":
        for change in changes:
            print_fields(change._asdict())
    elif settings.write_out == "table":
        print_table(PastChange._fields, rows, right=["revision"])
    else:
        print_lines(" ".join(filter(None, row)).encode() for row in rows)
    if not changes and (hint := folder_note(settings, os.fsencode(key))):
        note = f"{note}. {hint}" if note else hint
    if note:
        click.echo(f"Note: {note}", err=True)
    elif not changes and settings.write_out != "json":
        click.echo(f"Note: the key '{text_of(os.fsencode(key))}' has never been written", err=True)


def _as_json(change: PastChange) -> dict[str, Any]:
    from paxos_rsm.cli.answers.json import plain
    from paxos_rsm.v1.kv_pb2 import KeyValue

    shown = {"revision": change.revision, "kind": change.kind}
    if change.kind == "put":
        shown |= plain(KeyValue(value=change.value)) or {"value_text": ""}
    return shown


async def _latest(client: "AsyncClient", key: bytes, limit: int) -> tuple[list[PastChange], str | None]:
    """Returns up to ``limit`` changes, and the reason if the list may be incomplete."""
    changes: list[PastChange] = []
    try:
        async with aclosing(_newest_first(client, key, needs_all=not limit)) as found:
            async for change in found:
                if limit and len(changes) == limit:
                    return changes, "there are earlier changes; use --limit 0 to list all"
                changes.append(change)
    except Compacted:
        return changes, "any earlier changes were compacted"
    return changes, None


async def _newest_first(
    client: "AsyncClient", key: bytes, *, needs_all: bool
) -> AsyncGenerator[PastChange, None]:
    """Yields the key's changes. Raises Compacted after the last one if the store has discarded older revisions.

    With ``needs_all``, the watch also supplies the puts, which saves a round trip for each.
    """
    revision = (await client.range(key, count_only=True)).revision
    watched = await _watched(client, key, revision, with_puts=True) if needs_all else None
    while watched:
        yield (change := watched.pop())
        revision = change.revision - 1
    while revision:
        found = await client.get(key, revision=revision)
        if found.value is not None:
            change = PastChange(found.mod_revision, "put", found.value)
        else:
            if watched is None:
                watched = await _watched(client, key, revision, with_puts=False)
            while (
                watched and watched[-1].revision > revision
            ):  # a transaction deleted the key and put it again
                watched.pop()
            if not watched:
                await client.get(key, revision=1)  # raises Compacted unless the history is complete
                return
            change = watched.pop()
        yield change
        revision = change.revision - 1


async def _watched(client: "AsyncClient", key: bytes, until: int, *, with_puts: bool) -> list[PastChange]:
    """Returns the changes from the last compaction through the revision ``until``, oldest first."""
    from paxos_rsm.cli.data.undeletion import SILENCE_S

    start = 1
    while True:
        changes = []
        watch = client.watch(key, start_revision=start, leave_out=() if with_puts else "put", progress=True)
        try:
            async with watch:
                while watch.resume_revision <= until:
                    await watch.request_progress()
                    changes += [
                        PastChange(event.revision, event.kind, event.value)
                        for event in await watch.next_batch(timeout_s=SILENCE_S)
                        if event.kind != "progress" and event.revision <= until
                    ]
            return changes
        except Compacted as error:
            if error.compact_revision <= start:
                raise
            start = error.compact_revision
