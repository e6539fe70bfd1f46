"""IDs for new leases. The client or server that asks for a lease draws its ID, so the log alone determines the state.

Random IDs need no counter that servers share, or that a restore could set back. The store refuses an ID that is in use.
A server avoids such IDs, and a client draws again.
"""

from collections.abc import Awaitable, Callable
from random import SystemRandom
from typing import TypeVar

from paxos_rsm.net.failures import LeaseExists

T = TypeVar("T")

NEW_ID_MAX = 2**53 - 1
"""Largest ID of a new lease. jq and JavaScript round larger numbers. An ID that a caller chooses may have 63 bits."""

_RANDOM = SystemRandom()


def new_lease_id(is_taken: Callable[[int], bool] = lambda number: False) -> int:
    """Returns a random ID other than 0, which means no lease."""
    while True:
        number = _RANDOM.randint(1, NEW_ID_MAX)
        if not is_taken(number):
            return number


async def with_lease_id(chosen: int, grant: Callable[[int], Awaitable[T]]) -> T:
    """Calls ``grant`` with the ID ``chosen``. If that is 0, calls it with new IDs until the store accepts one."""
    while True:
        try:
            return await grant(chosen or new_lease_id())
        except LeaseExists:
            if chosen:
                raise
