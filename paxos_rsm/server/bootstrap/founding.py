"""Decides whether a server without data may found a cluster.

1. With the file ``new-cluster`` it may, whatever ``--initial-cluster-state`` says. Installed settings can therefore
   always say ``existing``.
2. One of several initial members needs the others, which refuse it if the cluster has formed (rule 9).
3. A lone founder has no other member to ask, but its cluster may have grown. So it first listens on its peer URL, which
   the members of that cluster keep dialling. Callers from other clusters do not count.
"""

import asyncio
from dataclasses import replace

from paxos_rsm.config import ServerConfig
from paxos_rsm.config.definitions import substitute_id_of
from paxos_rsm.errors import ConfigError, RefusedByCluster
from paxos_rsm.net.addresses import is_loopback
from paxos_rsm.server.bootstrap.local_members import may_run_here
from paxos_rsm.server.tls.contexts import peer_tls
from paxos_rsm.slot_log.datadir.new_cluster import NEW_CLUSTER_NAME, has_permission
from paxos_rsm.slot_log.transport.describe import newest_description
from paxos_rsm.slot_log.transport.handshake import Hello
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.peer_port import is_called
from paxos_rsm.slot_log.wal.files import FileSystem

LOOPBACK_LISTEN_S = 1.0
"""Seconds for which a lone founder listens on a loopback address. Members dial a closed port every 0.25 s."""
NETWORK_LISTEN_S = 3.0
"""The same for other addresses. Members dial a silent host every 1.5 s, and the handshakes take some round trips."""


async def checked_first_start(config: ServerConfig, files: FileSystem) -> ServerConfig:
    """Returns ``config`` for a server without data. Raises ConfigError, RefusedByCluster or StorageError."""
    directory = config.directory.absolute()
    if await asyncio.to_thread(has_permission, files, str(directory)):
        return replace(config, initial_cluster_state="new")
    if len(config.members) > 1:
        return config
    permission = directory / NEW_CLUSTER_NAME
    if config.joins:
        raise ConfigError(
            f"{directory} has no data, --initial-cluster-state is `existing`, and no other member is known. Mount the "
            "data disk, or restore a backup. To join a cluster, name all its members in --initial-cluster. To found "
            f"an empty cluster, create the file {permission}"
        )
    if await _is_expected(config):
        raise RefusedByCluster(
            f"{directory} has no data, but this server's cluster is running and expects it at {config.peer_url}. Mount "
            f"the data disk. If the data is lost, run `paxos-rsm member replace {config.name}`, and name all members "
            f"in --initial-cluster. To found a second cluster anyway, create the file {permission}"
        )
    return config


async def _is_expected(config: ServerConfig) -> bool:
    """Whether the cluster that this lone server would found, or a successor of it, dials its peer URL."""
    is_local = is_loopback(config.peer_url)
    if is_local and not config.initial_cluster and not may_run_here(config.cluster_id):
        return False  # a server for development starts at once
    listen_s = LOOPBACK_LISTEN_S if is_local else NETWORK_LISTEN_S
    others: dict[int, Hello] = {}

    def note(hello: Hello) -> None:
        others[hello.member.member_id] = hello

    if await is_called(config.cluster_id, config.listen_peer_urls, peer_tls(config), listen_s, on_other=note):
        return True
    for hello in others.values():
        if await _is_successor(config, hello):
            return True
    return False


async def _is_successor(config: ServerConfig, caller: Hello) -> bool:
    """Whether a caller with another cluster ID still means this server. A restore or a rescue changes that ID."""
    peer_url = caller.member.peer_url
    url = config.dial_url(caller.member.name, peer_url)
    channel = peer_tls(config, accepts=False).open_channel(url, peer_url, TransportOptions())
    description = await newest_description([channel])
    if description is None or description.configuration is None:
        return False
    if config.cluster_id in description.ancestors:
        return True
    own_ids = config.member_id, substitute_id_of(config.member_id)
    return any(member.member_id in own_ids for member in description.configuration.members)
