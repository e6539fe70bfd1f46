"""Finds a raw state machine whose dump loses ``cluster_version``. After a restart, it would skip its gated code."""

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import SimpleVersionedMachine
from paxos_rsm.machines.version_floor import FIRST_VERSION

OMITS_VERSION = (
    "the dump of {} omits cluster_version, so a restarted member would skip its gated code. Store it in `dump`, and "
    "set it in `load`, also for older dumps (docs/reference/raw-machines.md#change-the-code)"
)


def require_stored_version(machine: SimpleVersionedMachine) -> None:
    """Raises ConfigError if the last two versions give the same dump.

    It never calls ``load``, which may not expect an empty state.
    """
    version = machine.code_version
    if version <= FIRST_VERSION:
        return
    try:
        is_omitted = _dump_at(machine, version - 1) == _dump_at(machine, version)
    except Exception:  # `dump` may not expect it either. A snapshot reports an error that lasts
        return
    if is_omitted:
        raise ConfigError(OMITS_VERSION.format(type(machine).__qualname__))


def _dump_at(machine: SimpleVersionedMachine, version: int) -> bytes:
    """Leaves no new attribute behind, because a dump that enumerates them must equal those of the other members."""
    had_attribute = "cluster_version" in vars(machine)
    original = machine.cluster_version
    machine.cluster_version = version
    try:
        return b"".join(machine.snapshot())
    finally:
        machine.cluster_version = original
        if not had_attribute:
            vars(machine).pop("cluster_version", None)
