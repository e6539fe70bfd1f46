"""Finds the user's part in a snapshot."""

from collections.abc import Iterable

from paxos_rsm.services.machine.snapshots import MAGIC, split_snapshot
from paxos_rsm.util.structs import record


@record
class UsersDump:
    data: bytes
    """What a service's ``dump`` has returned. For a raw state machine, it is the whole snapshot."""
    cluster_version: int | None
    """None for a raw state machine, whose version only its own code can read."""


def dump_in(slices: Iterable[bytes]) -> UsersDump:
    """Raises MachineFailed if the snapshot of a service is damaged."""
    snapshot = b"".join(slices)
    if not snapshot.startswith(MAGIC):
        return UsersDump(snapshot, cluster_version=None)
    head, dump = split_snapshot([snapshot])
    return UsersDump(dump, head.cluster_version)
