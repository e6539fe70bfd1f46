"""IDs for new leases. The client or server that asks for a lease draws its ID, so the log alone determines the state.

Random IDs need no counter that servers share, or that a restore could set back. The store refuses an ID that is in use.
"""

from random import SystemRandom

NEW_ID_MAX = 2**53 - 1
"""Largest ID of a new lease. jq and JavaScript round larger numbers. An ID that a caller chooses may have 63 bits."""

_RANDOM = SystemRandom()


def new_lease_id() -> int:
    """Returns a random ID other than 0, which means no lease."""
    return _RANDOM.randint(1, NEW_ID_MAX)
