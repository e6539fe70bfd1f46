"""What each method of a server needs: a state that is not outdated, and rights once access control is enabled.

A server that starts alone has the state of its last stop. As in etcd, clients get nothing from it until it has caught
up with the others once. Only what a server reports about itself (:data:`REPORTS`) does not wait.

:func:`check_call` checks this, and USER and ROOT, before a method runs. Methods without a task do so themselves. As in
etcd, only logging in and asking whether that is necessary need no user. A test compares the table with the descriptors
of all services, and another one calls every method to make the table in ``docs/SECURITY.md``.
"""

from collections.abc import Callable, Mapping
from enum import Enum, auto

from paxos_rsm._proto import admin_pb2, maintenance_pb2
from paxos_rsm.machines.base import Caller
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.server.identity import status_of
from paxos_rsm.server.rpc import parse
from paxos_rsm.wire.server_call import ServerCall


class Need(Enum):
    """USER: any user. ROOT: the role ``root``. CHECKED: the service or the state machine checks."""

    ANYBODY = auto()
    USER = auto()
    ROOT = auto()
    CHECKED = auto()


ANYBODY, USER, ROOT, CHECKED = Need


def _alarm(request: bytes) -> Need:
    alarm = parse(maintenance_pb2.AlarmRequest, request)
    return USER if alarm.action == maintenance_pb2.AlarmRequest.GET else ROOT


def _status(request: bytes) -> Need:
    """Without a digest, the response says no more than ``/metrics``. The service leaves out the members."""
    return ROOT if parse(admin_pb2.StatusRequest, request).digest else ANYBODY


RIGHTS: Mapping[str, Mapping[str, Need | Callable[[bytes], Need]]] = {
    "KV": dict.fromkeys(("Range", "RangeStream", "Put", "DeleteRange", "Txn", "Compact"), CHECKED),
    "Watch": {"Watch": CHECKED},
    "Lease": {
        # The state machine checks the keys of a lease, but not whether the name in a certificate is a user's.
        **dict.fromkeys(("LeaseGrant", "LeaseRevoke", "LeaseTimeToLive", "LeaseLeases"), USER),
        "LeaseKeepAlive": CHECKED,
    },
    "Lock": dict.fromkeys(("Lock", "Unlock"), CHECKED),
    "Election": dict.fromkeys(("Campaign", "Proclaim", "Leader", "Observe", "Resign"), CHECKED),
    "Cluster": {
        "MemberList": USER,
        **dict.fromkeys(
            ("MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote", "MemberReplace"), ROOT
        ),
    },
    "Maintenance": {
        "Alarm": _alarm,
        "Status": USER,
        **dict.fromkeys(("Defragment", "Hash", "HashKV", "Snapshot", "MoveLeader", "Downgrade"), ROOT),
    },
    "Auth": {
        **dict.fromkeys(("Authenticate", "AuthStatus"), ANYBODY),
        # These two also tell users about themselves.
        **dict.fromkeys(("UserGet", "RoleGet"), CHECKED),
        **dict.fromkeys(("AuthEnable", "AuthDisable"), ROOT),
        **dict.fromkeys(("UserAdd", "UserList", "UserDelete", "UserChangePassword"), ROOT),
        **dict.fromkeys(("UserGrantRole", "UserRevokeRole"), ROOT),
        **dict.fromkeys(("RoleAdd", "RoleList", "RoleDelete"), ROOT),
        **dict.fromkeys(("RoleGrantPermission", "RoleRevokePermission"), ROOT),
    },
    "Session": {"Stream": CHECKED},
    "Admin": {
        "Status": _status,
        "Overview": USER,
        **dict.fromkeys(("Settings", "TakeSnapshot", "SetLogLevel"), ROOT),
    },
}
"""By service, without its package, and method."""

REPORTS = {"Maintenance/Status", *(f"Admin/{method}" for method in RIGHTS["Admin"])}


async def check_call(calls: EtcdCalls, call: ServerCall) -> None:
    """Waits until the server has caught up since its start, and then checks the rights. Raises StatusError."""
    name = call.path.rpartition(".")[2]
    if name not in REPORTS:
        await calls.catch_up(call)
    if not calls.identities.is_on:
        return
    service, _, method = name.partition("/")
    need = RIGHTS.get(service, {}).get(method, ROOT)
    if not isinstance(need, Need):
        need = need(call.request)
    if need in (ANYBODY, CHECKED):
        return
    caller: Caller | None = await calls.caller(call)
    error = calls.identities.refusal(caller, is_root=need is ROOT)
    audit = calls.identities.audit
    # The state machine has the lines for allowed changes of access control.
    if audit is not None and (error is not None or (need is ROOT and service != "Auth")):
        user = "" if caller is None else caller.user
        audit.call(user, call.path, "" if error is None else error.message)
    if error is not None:
        raise status_of(error)
