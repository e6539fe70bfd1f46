"""What a server provides for the comparison of a declared state, in addition to the machine's ``digest``."""

from typing import NamedTuple, Protocol


class ChildHashes(NamedTuple):
    digest: bytes
    """The result of the machine's ``digest``."""
    values: bytes
    """The hash of the values. Empty unless it was requested."""
    cpu_s: float


class HashingChild(Protocol):
    """A process that hashes the state as it was at the start of that process."""

    def poll(self) -> ChildHashes | None:
        """Returns None until the child has ended, and does not wait. Raises if the child has failed."""

    def close(self) -> None: ...


class StateHasher(Protocol):
    has_children: bool
    """Whether :meth:`start_child` works."""

    def hash_values(self) -> bytes:
        """Returns 16 bytes that differ only between states that are certainly unequal. Empty if it cannot tell."""

    def start_child(self, *, with_values: bool) -> HashingChild: ...
