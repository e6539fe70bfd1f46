"""``snapshot restore --tasks``: whether a restored service runs its tasks, which reach other systems.

The choice is written into the initial state. So every member that joins later gets it, and members that were restored
with different choices get different cluster IDs.
"""

from collections.abc import Callable

import click

from paxos_rsm.machines.slices import cut
from paxos_rsm.services.machine.snapshots import MAGIC, join_snapshot, split_snapshot
from paxos_rsm.services.state.declared.calls_type import TASK, methods_in
from paxos_rsm.services.state.declared.document import decode_document, is_declared_dump
from paxos_rsm.services.state.declared.problems import Unloadable
from paxos_rsm.slot_log.datadir.backup_format import Backup, read_slices, write_backup
from paxos_rsm.slot_log.datadir.restore import copy_backup
from paxos_rsm.slot_log.wal.files import File
from paxos_rsm.util.printable import printable

CHOOSE = (
    "Add `--tasks run` if the new cluster replaces the old one, or `--tasks hold` for a rehearsal or a copy"
)


def is_of_service(source: File, backup: Backup) -> bool:
    return next(read_slices(source, backup), b"").startswith(MAGIC)


def writer_with_choice(source: File, backup: Backup, choice: str | None) -> Callable[[File], None]:
    """Returns a function that writes the initial state. Raises UsageError if a necessary choice is missing."""
    head, dump = split_snapshot(read_slices(source, backup))
    if choice is None:
        _refuse_tasks(dump, are_held=head.holds_tasks)

    should_hold = choice == "hold"
    if head.holds_tasks == should_hold:
        return copy_backup(source)
    head.holds_tasks = should_hold
    return lambda file: write_backup(file, backup.head, cut(join_snapshot(head, dump)))


def _refuse_tasks(dump: bytes, *, are_held: bool) -> None:
    """A task without pending calls counts too, because a scheduled command may call it."""
    if are_held:
        raise click.UsageError(f"this is a backup of a cluster that holds its tasks. {CHOOSE}")
    if not is_declared_dump(dump):
        return
    try:
        names = methods_in(decode_document(dump).shape, [TASK])
    except Unloadable:
        raise click.UsageError(f"this release cannot tell whether the service has tasks. {CHOOSE}") from None
    if names:
        listed = printable(", ".join(names))
        raise click.UsageError(f"the service has tasks ({listed}), which reach other systems. {CHOOSE}")
