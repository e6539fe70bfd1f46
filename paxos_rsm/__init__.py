"""A replicated state machine: a Multi-Paxos log over gRPC, kept on disk, with an etcd-compatible store on top.

::

    from paxos_rsm import AsyncClient, Client             # to use a cluster
    from paxos_rsm import Server, ServerConfig            # to be a member of one
    from paxos_rsm import SharedServer                    # the same for an application with several processes
    from paxos_rsm import Position, SimpleMachine         # to write a raw state machine
    from paxos_rsm import Replicated, command, query      # to write a replicated object

Every name is imported when it is first used, so a program that only needs the client never loads the server.

The packages, from the network up::

    v1         the generated messages and gRPC stubs
    paxos      Multi-Paxos, without I/O
    slot_log   runs it on disks and connections, and feeds a state machine
    machines   what a state machine is
    store      the key-value state machine
    calls      the way of a client's call to the log
    server     the process that combines them
    client     the SDK
    cli        the command `paxos-rsm`

``services`` and ``objects``, with its ``recipes``, are other kinds of state machine. A cluster with the store runs
without them. ``testing`` and ``checker`` are tools, and ``config``, ``net`` and ``util`` support all others.
"""

from paxos_rsm.errors import (
    Busy,
    ClientError,
    CommandFailed,
    Compacted,
    DeadlineExceeded,
    EventsLost,
    InvalidArgument,
    LeaseLost,
    LeaseNotFound,
    MembershipRefused,
    OutOfRange,
    PaxosRsmError,
    PermissionDenied,
    RequestTooLarge,
    ResourceExhausted,
    SessionExpired,
    Unauthenticated,
    Unavailable,
    UnknownOutcome,
    UnreadableResult,
)

TYPE_CHECKING = False
if TYPE_CHECKING:  # not from typing, whose import takes longer than a command such as ``paxos-rsm --version``
    from typing import Any

    from paxos_rsm._version import __version__
    from paxos_rsm.client import (
        AsyncBarrier,
        AsyncClient,
        AsyncElection,
        AsyncGroup,
        AsyncHold,
        AsyncLease,
        AsyncLiveView,
        AsyncLock,
        AsyncReadWriteLock,
        AsyncScan,
        AsyncSemaphore,
        AsyncWatch,
        Barrier,
        Client,
        Compare,
        DeleteResult,
        Election,
        GetResult,
        GrantResult,
        Group,
        Hold,
        KeyValue,
        Leader,
        Lease,
        LiveView,
        Lock,
        Member,
        MemberStatus,
        Op,
        Overview,
        PutResult,
        RangeResult,
        ReadWriteLock,
        Scan,
        Semaphore,
        TimeToLive,
        TxnBuilder,
        TxnResult,
        ViewChange,
        ViewSnapshot,
        Watch,
        WatchEvent,
    )
    from paxos_rsm.config import ServerConfig
    from paxos_rsm.machines.base import Position, SimpleMachine, SimpleTimedMachine, SimpleVersionedMachine
    from paxos_rsm.net.tls.tls import Tls
    from paxos_rsm.objects import Events as Events
    from paxos_rsm.objects import Leased as Leased
    from paxos_rsm.objects import Replicated as Replicated
    from paxos_rsm.objects import command as command
    from paxos_rsm.objects import query as query
    from paxos_rsm.server.app import Server
    from paxos_rsm.server.shared_server import SharedServer
    from paxos_rsm.util.interpreter import freeze_support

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
    "Barrier",
    "Busy",
    "Client",
    "ClientError",
    "CommandFailed",
    "Compacted",
    "Compare",
    "DeadlineExceeded",
    "DeleteResult",
    "Election",
    "EventsLost",
    "GetResult",
    "GrantResult",
    "Group",
    "Hold",
    "InvalidArgument",
    "KeyValue",
    "Leader",
    "Lease",
    "LeaseLost",
    "LeaseNotFound",
    "LiveView",
    "Lock",
    "Member",
    "MemberStatus",
    "MembershipRefused",
    "Op",
    "OutOfRange",
    "Overview",
    "PaxosRsmError",
    "PermissionDenied",
    "Position",
    "PutResult",
    "RangeResult",
    "ReadWriteLock",
    "RequestTooLarge",
    "ResourceExhausted",
    "Scan",
    "Semaphore",
    "Server",
    "ServerConfig",
    "SessionExpired",
    "SharedServer",
    "SimpleMachine",
    "SimpleTimedMachine",
    "SimpleVersionedMachine",
    "TimeToLive",
    "Tls",
    "TxnBuilder",
    "TxnResult",
    "Unauthenticated",
    "Unavailable",
    "UnknownOutcome",
    "UnreadableResult",
    "ViewChange",
    "ViewSnapshot",
    "Watch",
    "WatchEvent",
    "__version__",
    "freeze_support",
]

_OF_OBJECTS = ("Events", "Leased", "Replicated", "command", "query")
"""Names that need an extra. So they are not in ``__all__``: ``from paxos_rsm import *`` works without it."""
_OF_MACHINES = ("Position", "SimpleMachine", "SimpleTimedMachine", "SimpleVersionedMachine")
_HOMES = {
    "__version__": "paxos_rsm._version",
    "freeze_support": "paxos_rsm.util.interpreter",
    "Server": "paxos_rsm.server.app",
    "ServerConfig": "paxos_rsm.config",
    "SharedServer": "paxos_rsm.server.shared_server",
    "Tls": "paxos_rsm.net.tls.tls",
    **dict.fromkeys(_OF_MACHINES, "paxos_rsm.machines.base"),
    **dict.fromkeys(_OF_OBJECTS, "paxos_rsm.objects"),
}
"""Modules of names that do not come from ``paxos_rsm.client``."""


def __getattr__(name: str) -> "Any":
    if name not in __all__ and name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module

    try:
        home = import_module(_HOMES.get(name, "paxos_rsm.client"))
    except ModuleNotFoundError as error:
        from paxos_rsm.util.missing_packages import explained

        raise explained(error) from None
    value = globals()[name] = getattr(home, name)
    return value


def __dir__() -> list[str]:
    from importlib.util import find_spec

    # pydoc reads every listed name, and fails on one whose extra is missing.
    return sorted({*globals(), *__all__, *(_OF_OBJECTS if find_spec("msgspec") else ())})
