"""Keeps a program that passes one machine to several embedded servers from applying a log to it twice."""

from contextlib import suppress
from weakref import WeakValueDictionary

from paxos_rsm.errors import ConfigError
from paxos_rsm.slot_log.datadir.directory import DataDirectory

# The keys are ``id()``, because machines may be unhashable.
_running: WeakValueDictionary[int, object] = WeakValueDictionary()
_changed: WeakValueDictionary[int, object] = WeakValueDictionary()


class MachineClaim:
    """One server's claim to the machine or replicated object that the program has passed to it, if any."""

    def __init__(self, machine: object) -> None:
        self._machine = machine
        self._is_taken = False

    def take(self) -> None:
        """Raises ConfigError if another server runs the machine. Must precede the wrapping, which alters an object."""
        if id(self._machine) in _running:
            self._refuse()
        with suppress(TypeError):  # None and some classes with __slots__ have no weak references
            _running[id(self._machine)] = self._machine
            self._is_taken = True

    def check_state(self, directory: DataDirectory) -> None:
        """Raises ConfigError if an earlier server has left a state in the machine that no snapshot will replace."""
        if id(self._machine) in _changed and not (
            directory.snapshots.newest() or directory.identity.restored_from
        ):
            self._refuse()

    def release(self, *, has_changed: bool) -> None:
        """Ends the claim. If the server has not changed the machine, the program can retry with it."""
        if self._is_taken:
            del _running[id(self._machine)]
            if has_changed:
                _changed[id(self._machine)] = self._machine

    def _refuse(self) -> None:
        raise ConfigError(
            f"another Server has used this {type(self._machine).__name__}, so its state would be wrong. "
            "Pass a new instance to each Server"
        )
