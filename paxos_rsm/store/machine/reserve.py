"""The reserve above the quota, which lets clients overwrite existing keys in a full store.

A command may take only a part of what is left. So large writes stop first, and writers that never pause cannot empty
the reserve. The rest is for the compactor of Kubernetes, which must write its key before it compacts. Each compaction
gives the bytes that it frees back to the reserve.
"""

from paxos_rsm.store.machine.records import RECORD_BYTES, VALUE
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.txn import planned_puts
from paxos_rsm.store.machine.types import Command, Put, Txn

COMPACTOR_KEY = b"compact_rev_key"
"""The key of Kubernetes' compactor. It may be created, and may take all that is left. Part of the replicated rules."""
RESERVE_PARTS = 16
"""Other commands may take one of this many parts of what is left. Part of the replicated rules."""


def is_of_compactor(store: MultiVersionStore, revision: int) -> bool:
    """Whether Kubernetes' compactor has announced a compaction at this revision."""
    record = store.get(COMPACTOR_KEY)
    return record is not None and record[VALUE] == b"%d" % revision


def bytes_from_reserve(store: MultiVersionStore, command: Command) -> int | None:
    """Returns the bytes that a command takes from the reserve of a full store, or None if it must be refused."""
    if not isinstance(command, Put | Txn):
        return None
    needed, parts = 0, 1
    for put in planned_puts(store, command) if isinstance(command, Txn) else (command,):
        old = store.get(put.key)
        if put.key != COMPACTOR_KEY:  # an ordinary key must exist, and gets only a part of the reserve
            if old is None:
                return None
            parts = RESERVE_PARTS
        value = old[VALUE] if put.ignore_value and old is not None else put.value
        needed += len(put.key) + len(value) + RECORD_BYTES
    return needed if needed * parts <= store.reserve_left else None
