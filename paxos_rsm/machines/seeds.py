"""How a notice carries the *seed*: the secret from which the commands of a service derive their random values."""

from abc import abstractmethod
from collections.abc import Sequence

from paxos_rsm.machines.optional import Timeout

SEED = -(10**18) - 2
"""The timer of the last two timeouts of a notice, whose armings are the halves of a seed."""
SEED_BYTES = 16
HALF_BYTES = SEED_BYTES // 2


class SecretSeed(bytes):
    """Keeps a seed out of tracebacks that show the values of variables, as those of loguru and Sentry do."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "<seed>"


class SeededStateMachine:
    """A machine that needs seeds in its notices."""

    @property
    @abstractmethod
    def _rsm_seed(self) -> bytes | None:
        """The latest seed, or None while the machine ignores seeds. A public name could collide with the user's."""


def seed_of(machine: SeededStateMachine) -> bytes | None:
    return machine._rsm_seed  # noqa: SLF001


def seed_timeouts(seed: bytes) -> list[Timeout]:
    """Encodes a seed for the end of a notice."""
    halves = seed[:HALF_BYTES], seed[HALF_BYTES:]
    return [Timeout(SEED, int.from_bytes(half)) for half in halves]


def seed_in(timeouts: Sequence[Timeout]) -> bytes | None:
    """Returns the seed at the end of a notice, if it has one."""
    if not timeouts or timeouts[-1].timer != SEED:
        return None
    return SecretSeed(b"".join(each.armed.to_bytes(HALF_BYTES) for each in timeouts[-2:]))
