"""The checked arguments of a lock or an election."""

from dataclasses import dataclass, field

from paxos_rsm.client.kv.commands import checked_ttl, to_bytes
from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.client.methods.recipe_client import RecipeClient
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.errors import Busy, InvalidArgument
from paxos_rsm.store.locking.admission import FIRST, READING, Admission, unmarked
from paxos_rsm.store.locking.queue_entries import shown
from paxos_rsm.util.arguments import checked_wait, is_seconds
from paxos_rsm.util.os.process import process_name
from paxos_rsm.util.printable import printable


@dataclass(frozen=True, slots=True)
class HoldRequest:
    """The name and options of a lock or an election. All holds of one lock object share them, as ``claim``."""

    client: RecipeClient
    name: bytes
    ttl_s: int = 10
    lease: AsyncLease | None = None
    """The caller's lease. None: each hold has its own."""
    admission: Admission = FIRST
    max_hold_s: float | None = None
    origin: object = field(default_factory=object)
    """Identifies the lock object. The readers and writers of a read-write lock share it."""

    def __post_init__(self) -> None:
        if not self.name:
            raise InvalidArgument("a lock or an election has a name; this one is empty")
        if self.lease is not None and not isinstance(self.lease, AsyncLease):
            raise InvalidArgument(f"lease={self.lease!r} is not a lease; pass the result of client.lease()")
        if (limit := self.max_hold_s) is not None and not (is_seconds(limit) and limit > 0):
            raise InvalidArgument(
                f"max_hold_s={limit!r} is not a positive number of seconds; None means no limit"
            )
        checked_ttl(self.ttl_s)

    def __str__(self) -> str:
        return shown(self.name)

    def busy(self, value: bytes, waited_s: float = 0) -> Busy:
        """Returns the error for a caller that is kept out by the holder whose key has ``value``."""
        owner = unmarked(value)[0].decode(errors="replace")
        by = f"somebody else ({printable(owner)})" if owner else "somebody else"
        text = f"is still held by {by} after {waited_s:g} s" if waited_s else f"is held by {by}"
        return Busy(f"{self} {text}", self.name.decode(errors="replace"), owner)


def checked_lock_wait(timeout_s: float | None) -> float | None:
    """Checks the timeout of a lock. Rejects -1, which means no limit for a ``threading.Lock`` but not here."""
    if checked_wait(timeout_s) == -1:
        raise InvalidArgument("timeout_s=-1 is ambiguous; give None for no limit, or 0 not to wait")
    return timeout_s


def owner_value(owner: StrOrBytes | None) -> bytes:
    """Returns the value of a holder's key: ``owner``, or the host name and the id of this process."""
    value = to_bytes(process_name() if owner is None else owner, "an owner")
    if value.endswith(READING):
        raise InvalidArgument(f"owner={owner!r} ends with {READING!r}, which marks readers; rename it")
    return value
