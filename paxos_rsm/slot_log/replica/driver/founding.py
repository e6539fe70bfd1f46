"""Makes a node from a data directory, and restores the state that the cluster was founded with.

That state (slot_log/datadir/initial.py) is needed before slot 1 is applied, unless there is a newer snapshot. If it is
damaged, the server waits for another member's snapshot. But if it has never taken part in the cluster, perhaps no
member has the state, so it stops with an error.
"""

import logging
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TypeAlias

from paxos_rsm.errors import ConfigError, MachineFailed, RefusedByCluster, SnapshotDamaged
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.failures import describe_failure
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.machines.slices import preloaded
from paxos_rsm.paxos.membership import Base
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.slot_log.datadir.backup_format import STORE, STORE_WITH_OBJECTS
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.initial import InitialState
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import newest_valid_snapshot

log = logging.getLogger(__name__)

Defer: TypeAlias = Callable[[Callable[[], None]], None]
"""Takes the call of the machine's ``restore``, to run it later on another thread. That call reads no file."""


def recovered_node(
    directory: DataDirectory,
    machine: StateMachine,
    settings: Settings,
    random: Random,
    defer: Defer | None = None,
) -> Node:
    """Returns a node with the state of the log and the newest valid snapshot.

    Raises like :func:`restore_initial`, and RefusedByCluster if a peer has refused the directory as a copy.
    """
    recovered, identity = directory.recovered, directory.identity
    if identity.refusal:
        raise RefusedByCluster(f"the cluster has refused {directory.path} before: {identity.refusal}")
    base = newest_valid_snapshot(directory.snapshots, recovered.compacted_through)
    if base is None and recovered.compacted_through:
        log.error(
            "no snapshot covers the compacted part of the log; this server waits for one of another member",
            extra={"data_dir": directory.path, "compacted_slot": recovered.compacted_through},
        )
    return Node(
        identity.incarnation,
        settings,
        random,
        promised=recovered.promised,
        votes=recovered.slots,
        decided_through=recovered.decided_through,
        compacted_through=recovered.compacted_through,
        unreadable=recovered.unreadable,
        base=Base(base.slot, base.changed_in, base.configuration) if base is not None else None,
        restored=bool(identity.restored_from),
        missing=base is None and not restore_initial(directory, machine, defer),
        earlier_hold_us=directory.earlier_hold_us,
    )


def restore_initial(directory: DataDirectory, machine: StateMachine, defer: Defer | None = None) -> bool:
    """Restores the state that the cluster was founded with, if any. Returns False if another member must provide it.

    Raises SnapshotDamaged if this server has never taken part in the cluster, ConfigError if another state machine
    saved the state, MachineFailed, and StorageError.
    """
    try:
        initial = directory.initial()
    except SnapshotDamaged as error:
        if directory.recovered.is_empty:
            raise
        log.error("%s; this server waits for a snapshot of another member", error)
        return False
    if initial is None:
        return True
    machine_name = initial.backup.head.machine
    # Compare only the name of the class: its module may change between versions.
    if machine_name.rpartition(":")[2].rpartition(".")[2] != type(machine).__qualname__.rpartition(".")[2]:
        flags = {STORE: "no --machine or --object", STORE_WITH_OBJECTS: "the same --object as before"}
        raise ConfigError(
            f"the state in {directory.path} was saved by the state machine {machine_name}, but this server runs "
            f"{type(machine).__module__}:{type(machine).__qualname__}; "
            f"start it with {flags.get(machine_name, f'--machine {machine_name}')}"
        )
    if defer is None:
        _restore(machine, initial)
    else:
        defer(partial(_restore, machine, initial._replace(slices=preloaded(initial.slices))))
    return True


def _restore(machine: StateMachine, initial: InitialState) -> None:
    """Loads the backup from which the cluster was founded into the state machine, and verifies the whole file."""
    machine_name = initial.backup.head.machine
    try:
        machine.restore(initial.slices)
        for _ in initial.slices:  # reads the rest, which checks the file to its end
            pass
    except (MachineFailed, SnapshotDamaged, MemoryError):
        raise
    except Exception as error:
        raise MachineFailed(
            f"the state machine {machine_name} cannot restore the state in {initial.backup.path}: "
            f"{describe_failure(machine, 'restore', 0, error)}. Start a version that can, or restore another backup"
        ) from error
    jumping = interfaces_of(machine).jumping
    if initial.backup.head.must_jump and jumping is not None:
        jumping.mark_for_jump()
    log.info("restored the initial state", extra={"backup": initial.backup.sha256, "machine": machine_name})
