"""Refuses a state machine of another kind, or of an older version, than the one that wrote a data directory.

Such a machine would replay the log into a wrong state, and its next snapshot would make that permanent. The identity
records the kind and the version. Releases up to 0.5.0 drop both, and the next start of a later one records them again.
"""

import logging

from paxos_rsm.calls.hosting import Hosting
from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.kinds import RAW_KINDS, MachineKind, describe_kind
from paxos_rsm.machines.version_floor import FIRST_VERSION, VersionFloor
from paxos_rsm.server.bootstrap.code_file import NAME, recorded_raw_class
from paxos_rsm.server.bootstrap.machine_code import MachineCode
from paxos_rsm.slot_log.datadir.directory import DataDirectory

log = logging.getLogger(__name__)


def has_entries(directory: DataDirectory) -> bool:
    """Whether the log had entries when it was opened. Until it has, the kind may change."""
    return bool(directory.recovered.slots or directory.recovered.compacted_through)


def check_start(directory: DataDirectory, hosting: Hosting) -> None:
    """Raises ConfigError if the machine must not replay the log of this directory."""
    if has_entries(directory):
        _check_kind(directory, hosting)
        _check_version(directory, hosting)
    elif directory.identity.restored_from and hosting.kind is MachineKind.RAW:
        _check_version(directory, hosting)  # that of the backup


def _check_kind(directory: DataDirectory, hosting: Hosting) -> None:
    kind = directory.identity.machine_kind
    evidence = ""
    # With a snapshot, the record may come from a mistaken start that failed to load it.
    if not kind and directory.snapshots.newest() is None:
        name = recorded_raw_class(directory)
        if name:
            kind = MachineKind.RAW
            evidence = f". According to {directory.path}/{NAME}, that is {name}"
    if kind and kind != hosting.kind:
        raise ConfigError(
            f"the data directory {directory.path} belongs to {describe_kind(kind)}, but this server runs "
            f"{describe_kind(hosting.kind)}. Start it with the state machine that wrote the data{evidence}"
        )


def _check_version(directory: DataDirectory, hosting: Hosting) -> None:
    identity = directory.identity
    if hosting.code_version < identity.machine_version:
        raise ConfigError(
            f"the data directory {directory.path} needs version {identity.machine_version} of the state machine, but "
            f"{type(hosting.machine).__qualname__} is version {hosting.code_version}. Install the newer code. "
            "To go back without losing writes, give the older code a higher version and a reverse migration "
            "(docs/services/change.md#go-back). Otherwise restore a backup from before the upgrade"
        )


def check_rescue(directory: DataDirectory, hosting: Hosting) -> None:
    """Like :func:`check_start`, but a raw class must also have its recorded name, because a rescue deletes the log.

    The module may differ: a program that embeds its server may have defined the class in ``__main__``. After a crash,
    the code must be unchanged too.
    """
    recorded = recorded_raw_class(directory)
    name = type(hosting.machine).__name__
    is_recorded_raw = hosting.kind in RAW_KINDS and bool(recorded)
    if is_recorded_raw and recorded.rpartition(".")[2] != name:
        raise ConfigError(
            f"the state machine {recorded} wrote {directory.path}, but --machine names {name}. Correct --machine. "
            f"If the class was only renamed, delete {directory.path}/{NAME}"
        )
    check_start(directory, hosting)
    if is_recorded_raw:
        MachineCode(directory, directory.files, [hosting.machine]).check(may_have_moved=True)


def record_kind(directory: DataDirectory, kind: MachineKind) -> None:
    try:
        if directory.identity.machine_kind != kind:
            directory.change_identity(machine_kind=kind)
    except OSError as error:  # a full disk must not keep a server from starting
        log.warning("cannot record the kind of the state machine: %s", error)


def record_version(directory: DataDirectory, floor: VersionFloor) -> None:
    """Makes the floor durable. Runs on the threads of the log and of the snapshots. Raises OSError."""
    # A loop, because the other thread may have overwritten a newer value with an older one.
    while floor.version > max(FIRST_VERSION, directory.identity.machine_version):
        directory.change_identity(machine_version=floor.version)
