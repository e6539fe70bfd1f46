"""The features that a run of the bank combines."""

from enum import StrEnum, auto
from importlib.util import find_spec
from random import Random

HAS_OBJECTS = find_spec("msgspec") is not None
"""Whether the optional package that replicated objects need is installed."""


class Feature(StrEnum):
    TRANSFERS = auto()
    """Transactions have several calls, on one account or on several."""
    FOLDERS = auto()
    """There are accounts in a folder, besides the vault."""
    DUPLICATE_KEYS = auto()
    """Some transactions reuse a recent idempotency key."""
    PIPELINING = auto()
    """Clients send many orders without waiting for the answers."""
    FAILURES = auto()
    """Some commands raise an exception after they have changed the state."""
    TIMERS = auto()
    LEASES = auto()
    LARGE_EFFECTS = auto()
    """Some effects need several frames."""
    LOCKS = auto()
    """Some transactions depend on a key that all clients take and release."""
    LARGE_INITIAL_VALUES = auto()
    """The random initial values of the vault are large."""
    FULL_STORE = auto()
    """The quota is just above the size of the store. Only in the simulator."""
    DEPLOYMENT = auto()
    """The servers get classes with another attribute, and are then rolled back. Only in the simulator."""


COSTLY = frozenset({Feature.LARGE_INITIAL_VALUES, Feature.FULL_STORE, Feature.DEPLOYMENT})
"""Features that are drawn less often, because they make a run longer or let fewer orders succeed."""


def draw_features(rnd: Random) -> frozenset[Feature]:
    return frozenset(each for each in Feature if rnd.random() < (0.25 if each in COSTLY else 0.6))
