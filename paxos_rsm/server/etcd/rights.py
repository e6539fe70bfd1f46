"""What each method of etcd's API needs: a state that is not outdated, and rights once access control is enabled.

A server that starts alone has the state of its last stop. As in etcd, clients get nothing from it until it has caught
up with the others once. Only what a server reports about itself (:data:`REPORTS`) does not wait.

:func:`check_call` checks this, and USER and ROOT, before a method runs. Methods without a task do so themselves. As in
etcd, only logging in and asking whether that is necessary need no user.
"""

from collections.abc import Callable

from paxos_rsm.calls.methods import parse
from paxos_rsm.calls.rights import ANYBODY, CHECKED, ROOT, USER, Need, RightsTable, check_rights
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.v1 import maintenance_pb2


def _alarm(request: bytes) -> Need:
    alarm = parse(maintenance_pb2.AlarmRequest, request)
    return USER if alarm.action == maintenance_pb2.AlarmRequest.GET else ROOT


RIGHTS: RightsTable = {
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
}

REPORTS = {"Maintenance/Status"}


async def check_call(calls: EtcdCalls, call: ServerCall) -> None:
    """Waits until the server has caught up since its start, and then checks the rights. Raises StatusError."""
    if call.path.rpartition(".")[2] not in REPORTS:
        await calls.catch_up(call)
    await check_rights(RIGHTS, calls.identities, calls.caller, call)


def checked(calls: EtcdCalls, begin: Callable[[ServerCall], None]) -> Callable[[ServerCall], None]:
    """Returns a method that calls ``begin`` after :func:`check_call`. It has a task only if the check may wait."""

    async def check_and_begin(call: ServerCall) -> None:
        await check_call(calls, call)
        begin(call)

    def method(call: ServerCall) -> None:
        if calls.identities.is_on or not calls.replica.has_caught_up:
            call.run(check_and_begin)
        else:
            begin(call)

    return method
