"""Keeps a program that passes one machine to several embedded servers from applying a log to it twice."""

from contextlib import suppress
from weakref import WeakValueDictionary

from paxos_rsm.core.datadir.directory import DataDirectory
from paxos_rsm.errors import ConfigError

# The keys are ``id()``, because machines may be unhashable.
_running: WeakValueDictionary[int, object] = WeakValueDictionary()
_changed: WeakValueDictionary[int, object] = WeakValueDictionary()


class MachineClaim:
    """One server's claim to the machine or replicated object that the program has passed to it, if any."""

    def __init__(self, machine: object) -> None:
        self._machine = machine
        self._is_taken = False

    def take(self, directory: DataDirectory) -> None:
        """Raises ConfigError if another server runs the machine, or has left a state that no snapshot will replace."""
        key = id(self._machine)
        if key in _running or (
            key in _changed and not (directory.snapshots.newest() or directory.identity.restored_from)
        ):
            raise ConfigError(
                f"another Server has used this {type(self._machine).__name__}, so its state would be wrong. "
                "Pass a new instance to each Server"
            )
        with suppress(TypeError):  # None and some classes with __slots__ have no weak references
            _running[key] = self._machine
            self._is_taken = True

    def release(self, *, has_changed: bool) -> None:
        """Ends the claim. If the server has not changed the machine, the program can retry with it."""
        if self._is_taken:
            del _running[id(self._machine)]
            if has_changed:
                _changed[id(self._machine)] = self._machine
