"""Compares the users and roles of the two clusters of ``mirror``, which cannot copy changes to them.

No API returns a password or its hash, so passwords are not compared.
"""

from typing import Any

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.mirror.mirror_cluster import MirroredCluster
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.util.printable import printable

ROOT = "root"
DIFFERENCES_SHOWN = 10


async def require_equal_rights(source: MirroredCluster, destination: MirroredCluster) -> None:
    """Raises Failure unless both clusters have the same users, roles and permissions. Raises RpcError."""
    original = await _rights_of(source, "--user")
    copy = await _rights_of(destination, "--dest-user")
    differences = []
    for name in sorted(original | copy):
        if name not in copy:
            differences.append(f"{name} exists only at the source")
        elif name not in original:
            differences.append(f"{name} exists only at the destination")
        elif original[name] != copy[name]:
            differences.append(f"{name} has other rights at the destination")
    if await _has_access_control(source) and await _has_access_control(destination) is False:
        differences.append("access control is enabled only at the source")
    if not differences:
        return
    shown = "; ".join(differences[:DIFFERENCES_SHOWN])
    if len(differences) > DIFFERENCES_SHOWN:
        shown += f"; and {len(differences) - DIFFERENCES_SHOWN:,} more"
    raise Failure(
        f"the keys are copied, but users or roles differ: {shown}. Repeat the source's changes at the destination, "
        "and run this command again"
    )


async def _rights_of(cluster: MirroredCluster, user_flag: str) -> dict[str, set[Any]]:
    """Returns the roles of each user and the permissions of each role, by names such as ``user ann``."""
    rights: dict[str, set[Any]] = {}
    try:
        for user in (await cluster.call("Auth/UserList")).users:
            answer = await cluster.call("Auth/UserGet", name=user)
            rights[f"user {printable(user)}"] = set(answer.roles)
        for role in (await cluster.call("Auth/RoleList")).roles:
            rights[f"role {printable(role)}"] = await _permissions_of(cluster, role)
    except RpcError as error:
        if error.code != StatusCode.PERMISSION_DENIED:
            raise
        raise Failure(
            f"the keys are copied, but the users of {cluster} cannot be compared: {error.details}. Run this command "
            f"again with a {user_flag} that has the root role"
        ) from None
    return rights


async def _has_access_control(cluster: MirroredCluster) -> bool | None:
    """Returns None for etcd 3.4, which does not say."""
    try:
        return bool((await cluster.call("Auth/AuthStatus")).enabled)
    except RpcError as error:
        if error.code != StatusCode.UNIMPLEMENTED:
            raise
        cluster.has_failed = False
        return None


async def _permissions_of(cluster: MirroredCluster, role: str) -> set[Any]:
    if role == ROOT:  # it may do everything, and releases of etcd show that differently
        return set()
    answer = await cluster.call("Auth/RoleGet", role=role)
    return {(each.key, each.range_end, each.permType) for each in answer.perm}
