"""``paxos-rsm mirror`` fails if users or roles differ at the end.

``clusters`` has clients of the source and the destination, and the options for both. ``copy_all`` runs the mirror.
"""

from dataclasses import replace

import pytest

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.mirror.mirror_cluster import MirroredCluster
from tests.unit.cli.mirror import two_clusters
from tests.unit.cli.mirror.two_clusters import copy_all

clusters = two_clusters.clusters
pytestmark = pytest.mark.slow

ALL_KEYS = {"key": b"\0", "range_end": b"\0"}


async def change(settings, method, **fields):
    cluster = MirroredCluster(settings)
    try:
        await cluster.call(f"Auth/{method}", **fields)
    finally:
        await cluster.close()


async def test_each_change_must_be_repeated_at_the_destination(clusters):
    _, _, settings = clusters
    for method, fields, words in (
        ("UserAdd", {"name": "ann", "options": {"no_password": True}}, "user ann exists only at the source"),
        ("RoleAdd", {"name": "app"}, "role app exists only at the source"),
        ("UserGrantRole", {"user": "ann", "role": "app"}, "user ann has other"),
        (
            "RoleGrantPermission",
            {"name": "app", "perm": {"key": b"k", "permType": "WRITE"}},
            "role app has other",
        ),
        (
            "RoleGrantPermission",
            {"name": "app", "perm": {"key": b"k", "permType": "READ"}},
            "role app has other",
        ),
        ("UserDelete", {"name": "ann"}, "user ann exists only at the destination"),
    ):
        await change(settings[0], method, **fields)
        with pytest.raises(Failure, match=words):
            await copy_all(settings)
        await change(settings[1], method, **fields)
        await copy_all(settings)


async def test_a_source_with_access_control_needs_a_protected_destination_and_the_root_role(clusters):
    _, _, (source, destination) = clusters
    for each in (source, destination):
        await change(each, "UserAdd", name="root", password="pw")
        await change(each, "UserGrantRole", user="root", role="root")
        await change(each, "UserAdd", name="ann", password="pw")
        await change(each, "RoleAdd", name="reader")
        await change(each, "RoleGrantPermission", name="reader", perm=ALL_KEYS)
        await change(each, "UserGrantRole", user="ann", role="reader")
    await change(source, "AuthEnable")
    for user, words in (("root", "enabled only at the source"), ("ann", "--user that has the root role")):
        logged_in = replace(source, user=user, password="pw")
        logged_in.prepare_endpoints()
        with pytest.raises(Failure, match=words):
            await copy_all([logged_in, destination])
