"""Keeps a program that restarts its failed embedded server from applying the log twice to one machine."""

from contextlib import suppress
from weakref import WeakValueDictionary

from paxos_rsm.core.datadir.directory import DataDirectory
from paxos_rsm.errors import ConfigError

_unsaved: WeakValueDictionary[int, object] = WeakValueDictionary()
"""Machines whose server stopped without a final snapshot. The key is ``id()``, because they may be unhashable."""


def note_unsaved(machine: object) -> None:
    with suppress(TypeError):  # a class with __slots__ may have no weak references
        _unsaved[id(machine)] = machine


def check_unused(directory: DataDirectory, machine: object) -> None:
    """Raises ConfigError if the machine has a failed server's state, and no snapshot or backup will replace it."""
    if id(machine) in _unsaved and not (directory.snapshots.newest() or directory.identity.restored_from):
        raise ConfigError(
            f"this {type(machine).__name__} still has the state of a failed server, so it would apply the log twice. "
            "Pass a new instance to each Server"
        )
