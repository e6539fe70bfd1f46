"""Keeps a program that passes one machine to several embedded servers from applying a log to it twice."""

from contextlib import suppress
from weakref import WeakValueDictionary

from paxos_rsm.core.datadir.directory import DataDirectory
from paxos_rsm.errors import ConfigError

_claimed: WeakValueDictionary[int, object] = WeakValueDictionary()
"""Machines that a server runs or has changed. The key is ``id()``, because they may be unhashable."""


class MachineClaim:
    """One server's claim to the machine or replicated object that the program has passed to it, if any."""

    def __init__(self, machine: object) -> None:
        self._machine = machine
        self._is_first = False

    def take(self, directory: DataDirectory) -> None:
        """Raises ConfigError if another server has used the machine, and no snapshot will replace its state."""
        if id(self._machine) not in _claimed:
            with suppress(TypeError):  # None and some classes with __slots__ have no weak references
                _claimed[id(self._machine)] = self._machine
                self._is_first = True
        elif not (directory.snapshots.newest() or directory.identity.restored_from):
            raise ConfigError(
                f"another Server has used this {type(self._machine).__name__}, so its state would be wrong. "
                "Pass a new instance to each Server"
            )

    def withdraw(self) -> None:
        """Lets the program retry with the same machine. Call this only if the server has applied nothing."""
        if self._is_first:
            del _claimed[id(self._machine)]
