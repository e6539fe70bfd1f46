"""The Admin service: the status of this server, even without a leader or while the cluster is forming.

``leader_age_ms`` shows how old the information is.
"""

import asyncio
import math
import time
from collections.abc import Callable, Iterable
from dataclasses import field

from paxos_rsm._version import __version__
from paxos_rsm.calls.callers.identity import Identities
from paxos_rsm.calls.hosting import Hosting
from paxos_rsm.config.definitions import ServerConfig, settings_to_show
from paxos_rsm.machines.base import Caller
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.net.services import service_of
from paxos_rsm.paxos.membership import Member
from paxos_rsm.server.admin.differences import Differences
from paxos_rsm.slot_log.codec.entries import ballot_to_pb
from paxos_rsm.slot_log.datadir.identity import Identity
from paxos_rsm.slot_log.replica.handle import ReplicaHandle, ReplicaStatus
from paxos_rsm.util.logging import LogLevel
from paxos_rsm.util.os import resources
from paxos_rsm.util.structs import mutable
from paxos_rsm.v1 import admin_pb2 as pb

SERVICE: str = service_of("Admin").full_name

DIGEST_WAIT_S = 2.0
"""Maximum seconds that a request for a digest waits for its slot."""


@mutable
class AdminService:
    """Returns the status, and takes snapshots on demand."""

    _replica: ReplicaHandle
    _hosting: Hosting
    _config: ServerConfig
    _identity: Identity
    _identities: Identities
    _log_level: LogLevel = field(default_factory=LogLevel)
    _digest: tuple[int, bytes] | None = None
    """Applied slot and digest of the state."""
    critical_alerts: Callable[[], Iterable[str]] = tuple
    """Returns the names of this server's critical alerts. The overview sets it."""
    method_paths: Iterable[str] = ()
    """The methods of a gRPC service."""
    differences: Differences = field(init=False)

    def __post_init__(self) -> None:
        self.differences = Differences(self._replica, self._hosting)
        self._replica.watch_install(self._forget_digest)

    def _forget_digest(self, _begins: bool) -> None:
        """A snapshot may replace a wrong state by the right one of the same slot."""
        self._digest = None

    async def SetLogLevel(self, request: pb.SetLogLevelRequest, _call: ServerCall) -> pb.SetLogLevelResponse:
        self._log_level.change(request.level, request.seconds)
        return pb.SetLogLevelResponse()

    async def Settings(self, _request: pb.SettingsRequest, _call: ServerCall) -> pb.SettingsResponse:
        return pb.SettingsResponse(settings=settings_to_show(self._config))

    async def TakeSnapshot(
        self, _request: pb.TakeSnapshotRequest, _call: ServerCall
    ) -> pb.TakeSnapshotResponse:
        slot, size = await self._replica.admin.take_snapshot()
        return pb.TakeSnapshotResponse(slot=slot, bytes=size, log_bytes=self._replica.status().log_bytes)

    async def Status(self, request: pb.StatusRequest, call: ServerCall) -> pb.StatusResponse:
        """Returns this server's status, with the alerts, objects and state digest if the request asks for them."""
        if not request.digest or request.digest_slot <= self._replica.state.applied_slot:
            return self._answer(request, call)
        answer: asyncio.Future[pb.StatusResponse] = asyncio.Future()

        def applied(slot: int) -> None:
            if slot == request.digest_slot:
                try:
                    answer.set_result(self._answer(request, call))
                except Exception as error:  # fails this call, not the turn
                    answer.set_exception(error)

        with self._replica.watching_slots(applied):
            await asyncio.wait([answer], timeout=min(DIGEST_WAIT_S, (call.time_remaining() or math.inf) / 2))
        return answer.result() if answer.done() else self._answer(request, call)

    def _answer(self, request: pb.StatusRequest, call: ServerCall) -> pb.StatusResponse:
        # With access control, the list of members is for users, as in etcd.
        is_user = self._identities.refusal(self._identities.caller(call)) is None
        answer = self.status(with_members=is_user)
        answer.at_ms = time.time_ns() // 1_000_000
        if request.alerts:
            answer.alerts.extend(self.critical_alerts())
        if request.objects and is_user:
            answer.methods.extend(self.method_paths)
            answer.objects.extend(self.objects(self._identities.caller(call)))
        if request.digest:
            self._replica.require_state()
            # The digest takes time in proportion to the state, so it is kept until something is applied.
            if self._digest is None or self._digest[0] != answer.applied_slot:
                self._digest = answer.applied_slot, self._replica.digest()
            answer.digest = self._digest[1]
        return answer

    def objects(self, caller: Caller | None) -> list[pb.ObjectOverview]:
        """Returns the replicated objects that a caller may query."""
        return [] if self._replica.waits_for_snapshot else self._hosting.objects(caller)

    def status(self, *, with_members: bool = True) -> pb.StatusResponse:
        status, identity = self._replica.status(), self._identity
        leader = leader_of(status)
        answer = pb.StatusResponse(
            cluster_id=identity.cluster_id,
            name=self._config.name,
            member_id=identity.member_id,
            incarnation=identity.incarnation,
            boot_count=identity.boot_count,
            version=__version__,
            role=status.role,
            leader=leader.name if leader is not None else "",
            ballot=ballot_to_pb(status.ballot),
            decided_slot=status.decided_slot,
            applied_slot=status.applied_slot,
            compacted_slot=status.compacted_slot,
            log_bytes=status.log_bytes,
            memory_bytes=resources.memory_bytes(),
            leader_age_ms=status.leader_age_ms,
            members=self._members(status) if with_members else (),
            sessions=status.sessions,
            snapshot_slot=status.snapshot_slot,
            learner=is_learner(status, identity.member_id),
            upgrade_is_unsaved=status.upgrade_is_unsaved,
            awaits_own_version=not self._replica.executes_commands,
            pause_remaining_ms=status.pause_remaining_ms,
            stand_by_ms=status.stand_by_ms,
            conversions_differ=status.conversions_differ,
        )
        if status.obstacle is not None and with_members:
            answer.upgrade.text, answer.upgrade.remedy = status.obstacle.text, status.obstacle.remedy
        self.differences.add_status(answer)
        self._hosting.add_status(answer, self._replica.state)
        if (configuration := status.configuration) is not None:
            voters, quorum = configuration.nodes, configuration.quorum
            answer.voters, answer.connected_voters = len(voters), len(voters & status.reachable)
            answer.phase1_quorum, answer.phase2_quorum = quorum.phase1, quorum.phase2
            nodes = *configuration.everybody, *configuration.removed
            answer.cluster_marks.extend(node & 0xFFFF_FFFF for node in nodes)
        return answer

    def _members(self, status: ReplicaStatus) -> list[pb.MemberStatus]:
        """Returns the members of the decided configuration or, before there is one, of the initial cluster."""
        config, me = self._config, self._identity.incarnation
        if status.configuration is not None:
            traffic = self._replica.peers.traffic()
            rtts_us = {peer: math.ceil(totals.latest.least_s * 1e6) for peer, totals in traffic.items()}
            return [
                pb.MemberStatus(
                    member_id=member.member_id,
                    name=member.name,
                    peer_url=member.peer_url,
                    client_urls=member.client_urls,
                    connected=member.incarnation in status.reachable or member.incarnation == me,
                    learner=member.learner,
                    joined=member.incarnation != 0,
                    round_trip_us=rtts_us.get(member.member_id, 0),
                )
                for member in status.configuration.members
            ]
        return [
            pb.MemberStatus(
                member_id=member_id,
                name=name,
                peer_url=config.members[name],
                client_urls=config.client_urls if name == config.name else (),
                connected=name == config.name,
                joined=name == config.name,
            )
            for name, member_id in sorted(config.member_ids.items())
            if member_id  # a joining server does not know the ids of the others
        ]


def leader_of(status: ReplicaStatus) -> Member | None:
    if not status.leader or status.configuration is None:
        return None
    return status.configuration.by_incarnation(status.leader)


def is_learner(status: ReplicaStatus, member_id: int) -> bool:
    """Whether a member has no vote. A member outside the configuration has none; while forming, all have one."""
    if status.configuration is None:
        return False
    member = status.configuration.by_member_id(member_id)
    return member is None or member.learner


def spare_voters(status: ReplicaStatus) -> int:
    """Returns how many further voters may fail before there is no quorum, as this server sees it."""
    configuration = status.configuration
    if configuration is None:
        return 0
    quorum = max(configuration.quorum.phase1, configuration.quorum.phase2)
    return len(configuration.nodes & status.reachable) - quorum
