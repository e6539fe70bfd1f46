"""Which programs of a raw state machine may execute one log.

A program whose ``oldest_compatible_version`` is below its ``code_version`` promises that it has gated its changes.
"""

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.user_code.programs.format import CODE_VERSION, parts_of, short_hash
from paxos_rsm.util.structs import record

ANY_VERSION = 0
"""The oldest compatible version of a program that ran with release 0.13.0, where every new version promised a gate."""


@record
class GatePromise:
    """A version of the code, and the oldest version whose commands keep their results under it."""

    version: int
    oldest: int


def promise_of(program: bytes, oldest: int) -> GatePromise:
    """A program that names no version has version 1."""
    version = parts_of(program).get(CODE_VERSION, "")
    return GatePromise(int(version) if version.isdecimal() else 1, oldest)


def is_gated(first: GatePromise, second: GatePromise) -> bool:
    """Whether the versions differ, and the later one promises the results of the earlier one."""
    earlier, later = sorted((first, second), key=lambda each: each.version)
    return later.oldest <= earlier.version < later.version


class Gates:
    """The promise of this server's program.

    A promise from release 0.13.0 belongs to the program, not to the member that ran it. Members therefore collect such
    programs from their record and from their peers, so that a gated upgrade from that release can be finished.
    """

    def __init__(self, machine: object, program: bytes) -> None:
        """Raises ConfigError if the machine's ``oldest_compatible_version`` is invalid."""
        self._program = program
        version = promise_of(program, ANY_VERSION).version
        self._declared: int = getattr(machine, "oldest_compatible_version", version)
        if type(self._declared) is not int or self._declared < 1:
            raise ConfigError(
                f"{type(machine).__qualname__}.oldest_compatible_version must be a positive integer"
            )
        self.inherited: frozenset[str] = frozenset()
        """Hashes of the programs that ran with release 0.13.0. The event loop replaces it, and a thread reads it."""

    @property
    def promise(self) -> GatePromise:
        is_inherited = short_hash(self._program) in self.inherited
        return promise_of(self._program, ANY_VERSION if is_inherited else self._declared)

    def learn(self, program: bytes, oldest: int) -> None:
        """Notes the promise in a peer's Hello or in this member's record."""
        if oldest == ANY_VERSION:
            self.inherited |= {short_hash(program)}
