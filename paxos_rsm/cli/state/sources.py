"""Reads the state from a backup, a data directory or the cluster, and says on standard error which state it is."""

from contextlib import closing
from pathlib import Path

import click

from paxos_rsm.cli.admin.snapshot import opened
from paxos_rsm.cli.failures import BadInput, Failure
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.cli.output import warn
from paxos_rsm.cli.state.members import fetch_from_any
from paxos_rsm.cli.state.progress import progress
from paxos_rsm.errors import DirectoryLocked, DirectoryUnusable, LogDamaged, SnapshotDamaged
from paxos_rsm.machines.version_floor import FIRST_VERSION
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.testing.inspection.dumps import dump_in
from paxos_rsm.testing.inspection.saved_state import SavedState, read_backup
from paxos_rsm.util.printable import printable
from paxos_rsm.util.units import human_bytes


def read_state(settings: GlobalOptions, source: Path | None, shown_by: object = None) -> SavedState:
    """Without a ``source``, the state comes from the member that a backup would choose.

    ``shown_by`` is the machine whose attributes the command prints in place of the dump.
    """
    if source is None:
        with progress("fetching the state"):
            origin, saved = fetch_from_any(settings)
    elif source.is_dir():
        origin = str(source)
        with progress("reading the directory"):
            saved = _read_directory(source)
    else:
        origin = str(source)
        with opened(source) as file:
            saved = read_backup(file, origin)
    click.echo(printable(f"{origin}: {_summary(saved, shown_by)}"), err=True)
    return saved


def _summary(saved: SavedState, shown_by: object) -> str:
    dump = dump_in(saved.slices)
    parts = [saved.machine] if saved.machine else []
    if dump.cluster_version is not None:
        parts.append(f"version {dump.cluster_version}")
        saved_version = max(dump.cluster_version, FIRST_VERSION)
        if isinstance(shown_by, ServiceMachine) and saved_version < shown_by.oldest_compatible_version:
            parts.append(f"shown as migrated to version {shown_by.code_version}")
    parts += [f"slot {saved.slot}", human_bytes(len(dump.data))]
    return ", ".join(parts)


def _read_directory(path: Path) -> SavedState:
    """Replaces the advice in a directory's errors, which is meant for a server."""
    # These load the server, which other sources do not need.
    from paxos_rsm.server.bootstrap.stored_log import open_unchanged
    from paxos_rsm.testing.inspection.data_directory import read_directory

    try:
        with closing(open_unchanged(path)) as directory:
            saved = read_directory(directory)
            last_slot = max(directory.recovered.slots, default=0)
    except DirectoryLocked:
        raise BadInput(
            f"{path} is in use by a server. Ask that server with --endpoints, or give a copy"
        ) from None
    except DirectoryUnusable as error:
        raise BadInput(str(error)) from None
    except (LogDamaged, SnapshotDamaged) as error:
        first_sentence = str(error).partition(". ")[0]
        raise Failure(f"{first_sentence}. Copy the directory again, or use another member's") from None
    if last_slot > saved.slot:
        warn(
            f"this is the newest snapshot, but the log goes on to slot {last_slot}. `paxos-rsm replay --save` makes a "
            "backup that includes it"
        )
    return saved
