"""The quota that fits a server's memory, and the one that a new cluster gets without ``--quota-backend-bytes``."""

from paxos_rsm.config.definitions import Tuning
from paxos_rsm.slot_log.replica.handle import PeersView
from paxos_rsm.util.os.memory_limit import memory_limit_bytes
from paxos_rsm.v1 import admin_pb2

OVERHEAD_BYTES = 512 << 20
"""Bytes for the interpreter, the clients, and the log of a small store."""
REPORT_TIMEOUT_S = 1.0


def fitting_quota_bytes(memory_bytes: int, objects_bytes: int = 0) -> int:
    """Returns the largest quota that is safe under a memory limit. The log and snapshots need as much as the store."""
    memory_bytes = max(memory_bytes - 2 * objects_bytes, 0)  # the leader's executor has a copy of the objects
    return max((memory_bytes - OVERHEAD_BYTES) // 2, memory_bytes // 8)


async def default_quota_bytes(peers: PeersView, state_bytes: int) -> int:
    """Returns etcd's default quota, or the smaller one that fits the member with the least memory."""
    answers = (await peers.reports(b"", REPORT_TIMEOUT_S)).values()
    reports = [admin_pb2.ServerOverview.FromString(each) for each in answers if isinstance(each, bytes)]
    limits = [each.memory_limit_bytes for each in reports if each.memory_limit_bytes]
    # The memory of a machine varies a little, for example with its kernel.
    fitting = fitting_quota_bytes(min([memory_limit_bytes(), *limits])) * 95 // 100
    usual = Tuning().quota_bytes
    # A restored backup must not start with a store that is nearly full.
    return min(fitting, usual) if 2 * state_bytes < fitting else usual
