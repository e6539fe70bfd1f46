"""The client library: AsyncClient for asyncio, and Client for threads.

Read ``async_client`` and ``methods`` first. ``kv`` encodes the calls for the key-value store, and ``transport`` sends
them and fails over. ``watches``, ``leases``, ``cluster`` and ``coordination`` implement the other calls. Client runs an
AsyncClient on an event loop in a ``background`` thread, and ``blocking`` wraps its objects.

Every name is imported at its first use. A program that only puts and gets does not load locks, watches or members.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from paxos_rsm.client.async_client import AsyncClient
    from paxos_rsm.client.blocking import Election, Hold, Lease, Lock, ReadWriteLock, Scan, Semaphore, Watch
    from paxos_rsm.client.client import Client
    from paxos_rsm.client.cluster.members import Ballot, Member, MemberStatus
    from paxos_rsm.client.cluster.overview import Overview, Problem, ServerOverview
    from paxos_rsm.client.coordination.barrier import AsyncBarrier, Barrier
    from paxos_rsm.client.coordination.elections import AsyncElection, Leader
    from paxos_rsm.client.coordination.group import AsyncGroup, Group
    from paxos_rsm.client.coordination.hold import AsyncHold
    from paxos_rsm.client.coordination.locks import AsyncLock, AsyncReadWriteLock, AsyncSemaphore
    from paxos_rsm.client.coordination.view import AsyncLiveView, LiveView, ViewChange, ViewSnapshot
    from paxos_rsm.client.kv.scan import AsyncScan
    from paxos_rsm.client.kv.txn import Compare, Op, TxnBuilder, TxnResult
    from paxos_rsm.client.leases import AsyncLease, GrantResult, TimeToLive
    from paxos_rsm.client.types import DeleteResult, GetResult, KeyValue, PutResult, RangeResult
    from paxos_rsm.client.watches.subscription import WatchEvent
    from paxos_rsm.client.watches.watch import AsyncWatch
    from paxos_rsm.net.tls.tls import Tls

__all__ = [
    "AsyncBarrier",
    "AsyncClient",
    "AsyncElection",
    "AsyncGroup",
    "AsyncHold",
    "AsyncLease",
    "AsyncLiveView",
    "AsyncLock",
    "AsyncReadWriteLock",
    "AsyncScan",
    "AsyncSemaphore",
    "AsyncWatch",
    "Ballot",
    "Barrier",
    "Client",
    "Compare",
    "DeleteResult",
    "Election",
    "GetResult",
    "GrantResult",
    "Group",
    "Hold",
    "KeyValue",
    "Leader",
    "Lease",
    "LiveView",
    "Lock",
    "Member",
    "MemberStatus",
    "Op",
    "Overview",
    "Problem",
    "PutResult",
    "RangeResult",
    "ReadWriteLock",
    "Scan",
    "Semaphore",
    "ServerOverview",
    "TimeToLive",
    "Tls",
    "TxnBuilder",
    "TxnResult",
    "ViewChange",
    "ViewSnapshot",
    "Watch",
    "WatchEvent",
]

_MODULES = {  # relative to this package
    "async_client": ("AsyncClient",),
    "blocking": ("Election", "Hold", "Lease", "Lock", "ReadWriteLock", "Scan", "Semaphore", "Watch"),
    "client": ("Client",),
    "cluster.members": ("Ballot", "Member", "MemberStatus"),
    "cluster.overview": ("Overview", "Problem", "ServerOverview"),
    "coordination.barrier": ("AsyncBarrier", "Barrier"),
    "coordination.elections": ("AsyncElection", "Leader"),
    "coordination.group": ("AsyncGroup", "Group"),
    "coordination.hold": ("AsyncHold",),
    "coordination.locks": ("AsyncLock", "AsyncReadWriteLock", "AsyncSemaphore"),
    "coordination.view": ("AsyncLiveView", "LiveView", "ViewChange", "ViewSnapshot"),
    "kv.scan": ("AsyncScan",),
    "kv.txn": ("Compare", "Op", "TxnBuilder", "TxnResult"),
    "leases": ("AsyncLease", "GrantResult", "TimeToLive"),
    "types": ("DeleteResult", "GetResult", "KeyValue", "PutResult", "RangeResult"),
    "watches.subscription": ("WatchEvent",),
    "watches.watch": ("AsyncWatch",),
    ".net.tls.tls": ("Tls",),
}


def __getattr__(name: str) -> Any:
    module_name = next((module for module, names in _MODULES.items() if name in names), None)
    if module_name is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    try:
        value = globals()[name] = getattr(import_module(f".{module_name}", __name__), name)
    except ModuleNotFoundError as error:
        from paxos_rsm.util.missing_packages import explained

        raise explained(error) from None
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
