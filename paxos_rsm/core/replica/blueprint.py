"""Puts a member together."""

from paxos_rsm.core.codec.frames import decode_frame
from paxos_rsm.core.datadir.directory import DataDirectory
from paxos_rsm.core.paxos.node import Node
from paxos_rsm.core.replica.forming import InitialCluster
from paxos_rsm.core.replica.notices import Notices
from paxos_rsm.core.replica.replica import Replica
from paxos_rsm.core.replica.replica_settings import ReplicaSettings
from paxos_rsm.core.replica.snapshot_keeper import SnapshotKeeper
from paxos_rsm.core.replica.surroundings import Clock, Peers
from paxos_rsm.core.replica.turns import MemberHost, Turns
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.util.structs import frozen


@frozen
class Blueprint:
    """What a member is made of, apart from its surroundings."""

    directory: DataDirectory
    node: Node
    """The protocol with the state of the directory: see :func:`paxos_rsm.core.replica.founding.recovered_node`."""
    machine: StateMachine
    initial: InitialCluster
    settings: ReplicaSettings
    confirm_delay: float
    """See :class:`Turns`."""

    def build(self, peers: Peers, clock: Clock, host: MemberHost) -> Turns:
        """Returns the member, which has not started yet."""
        notices = Notices(self.machine, peers, clock, self.settings.tick_ms)
        sessions = SessionMachine(self.machine, decode_frame, digest_slots=self.settings.digest_slots)
        replica = Replica(
            self.node,
            sessions,
            self.settings,
            peers,
            clock.now,
            host.ask_turn,
            notices if notices.versions else None,
        )
        snapshots = SnapshotKeeper(replica, self.directory.snapshots, self.initial.cluster_id, host)
        return Turns(
            replica,
            snapshots,
            peers,
            clock,
            host,
            self.initial,
            self.directory,
            notices,
            self.confirm_delay,
            ticked_at=clock.now(),
        )
