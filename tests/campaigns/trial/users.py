"""The users of a trial. Only the operator is root."""

from paxos_rsm.client.transport.connections import open_channel
from paxos_rsm.client.transport.credentials import Credentials
from paxos_rsm.client.transport.endpoints import Endpoint
from tests.integration.raw import path_of, request_of
from tests.integration.waiting import TIMEOUT_S

PERMISSIONS = {
    "teller": "permType: READWRITE key: 'bank/' range_end: 'q'",  # the objects, and the keys of ChaosLoad
    "worker": "permType: READWRITE key: 'trial/' range_end: 'trial0'",
    "auditor": r"permType: READ key: '\0' range_end: '\0'",
}


def endpoints_of(cluster, user):
    """Returns the endpoint of each server by name, with the CA and the login of ``user``."""
    login = Credentials(user, f"{user}-password")
    return {each.name: Endpoint(each.endpoint.address, each.endpoint.tls, login) for each in cluster}


async def enable_auth(cluster):
    lines = []
    for user in ("root", *PERMISSIONS):
        lines += [
            f"UserAdd name: '{user}' password: '{user}-password'",
            f"RoleAdd name: '{user}'",
            f"UserGrantRole user: '{user}' role: '{user}'",
        ]
    lines += [f"RoleGrantPermission name: '{user}' perm {{ {each} }}" for user, each in PERMISSIONS.items()]
    channel = open_channel(cluster.endpoints[0])
    try:
        for line in (f"Auth/{each}" for each in (*lines, "AuthEnable")):
            await channel.unary(path_of(line.split()[0]), request_of(line), timeout_s=TIMEOUT_S)
    finally:
        await channel.close()
