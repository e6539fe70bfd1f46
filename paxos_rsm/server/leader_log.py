"""Logs when a server finds or loses its leader."""

import logging

from paxos_rsm.server.admin.admin_service import leader_of
from paxos_rsm.slot_log.replica.handle import ReplicaHandle

log = logging.getLogger(__name__)


class LeaderLog:
    """Writes one line for each change, however often the replica reports the same value."""

    def __init__(self, replica: ReplicaHandle) -> None:
        self._replica = replica
        self._had_leader = False

    def update(self, has_leader: bool) -> None:
        if has_leader == self._had_leader:
            return
        self._had_leader = has_leader
        status = self._replica.status()
        leader = leader_of(status)
        if leader is not None:
            name = leader.name
        elif has_leader:
            name = f"{status.leader:x}"  # this server does not know that member yet
        else:
            name = "none"
        log.info(
            "there is a leader" if has_leader else "there is no leader",
            extra={"role": status.role, "leader": name, "ballot": status.ballot},
        )
