"""The bounds of each search. This module imports nothing of the product, so that a bug can be planted after it."""

from typing import NamedTuple


class Scope(NamedTuple):
    """What may happen in a cluster of three members whose genesis entry is decided."""

    elections: int = 2
    commands: int = 2
    last_slot: int = 3
    """The last slot for a command or a removal. Slot 1 has the genesis entry, and slot 2 the first leader's no-op."""
    crashes: int = 0
    reads: bool = False
    """Whether one linearizable read starts, at any member and any time."""
    removals: bool = False
    """Whether a leader removes one member, which may be any of the three."""
    lost: tuple[str, ...] = ("CatchUp", "Nack")
    """Kinds of messages that never arrive."""


SCOPES = {
    "votes": Scope(),
    "crash": Scope(crashes=1),
    "read": Scope(commands=0, reads=True),
    "removal": Scope(commands=0, removals=True),
    "all-messages": Scope(commands=0, lost=()),
}
