"""Does with a saved state what a member would do, on an instance that belongs to no cluster."""

from paxos_rsm.errors import ConfigError, MachineFailed
from paxos_rsm.machines.base import (
    VERSION,
    Position,
    SimpleVersionedMachine,
    StateMachine,
    Timeout,
)
from paxos_rsm.machines.failures import calling, guarded_slices
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.machines.pausing import logged_terms_of
from paxos_rsm.services.machine.service_machine import ServiceMachine, local_state_of
from paxos_rsm.testing.inspection.saved_state import SavedState


class OutdatedCode(MachineFailed):
    """The state is of a later version than the code, so a failure says nothing about the state."""


def check_same_class(machine: StateMachine, saved: SavedState) -> None:
    """Raises ConfigError unless the machine's class, or one of its bases, has the name of the one that saved the state.

    Modules do not count, because they may change between versions.
    """
    saved_name = saved.machine.replace(":", ".").rpartition(".")[2]
    names = [cls.__name__ for cls in type(machine).__mro__]
    if saved_name and saved_name not in names:
        raise ConfigError(f"the class {saved.machine} saved this state, not {names[0]}")


def load_saved(machine: StateMachine, saved: SavedState) -> None:
    """Restores the state. Raises ConfigError for another class, and MachineFailed with any exception as its cause."""
    check_same_class(machine, saved)
    try:
        with calling(machine, "restore", saved.slot):
            machine.restore(iter(saved.slices))
    except MachineFailed:
        if isinstance(machine, SimpleVersionedMachine) and machine.cluster_version > machine.code_version:
            raise OutdatedCode(
                f"the state is of version {machine.cluster_version}, but this code is version {machine.code_version}"
            ) from None
        raise


def upgraded_state(machine: StateMachine, saved: SavedState) -> SavedState:
    """Loads the state, raises the version as the end of an upgrade does, and takes a snapshot. The time stands still.

    Raises as :func:`load_saved` does.
    """
    load_saved(machine, saved)
    slot = saved.slot + 1
    with calling(machine, "time_out", slot):
        _raise_version(machine, Position(slot, 0))
    with calling(machine, "snapshot", slot):
        slices = list(guarded_slices(machine, slot, machine.snapshot()))
    return SavedState(saved.machine, slot, slices)


def _raise_version(machine: StateMachine, at: Position) -> None:
    """Gives the machine the notice that a leader logs once all members run this code."""
    interfaces = interfaces_of(machine)
    if isinstance(machine, ServiceMachine):
        local_state_of(machine).retries_with_new_code = False  # or their times would count as changed values
        if machine.awaits_own_version:  # another program of the same version begins only in a pause
            machine.time_out([logged_terms_of(machine).pausing_timeout()], at)
        machine.time_out(machine.announcements(machine.versions, None), at)
    elif interfaces.timed is not None and VERSION in interfaces.versions:
        interfaces.timed.time_out([Timeout(VERSION, interfaces.versions[VERSION])], at)
