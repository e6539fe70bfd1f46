"""The Cluster service: lists and changes the members, as in etcd.

MemberList answers from the local configuration, even without a leader, so that clients of a cut-off server find the
others. With ``linearizable`` it waits for a read index.

A new member is first a learner and does not count in quorums. It becomes a voter when it has caught up, unless it was
added with ``isLearner`` and waits for MemberPromote. So adding a member never costs a cluster its quorum.
"""

import secrets
from collections.abc import Sequence
from typing import Any

from paxos_rsm.config.checks import url_address
from paxos_rsm.config.definitions import substitute_id_of
from paxos_rsm.errors import ConfigError, MembershipRefused
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.paxos.configuration_changes import (
    AddMember,
    Change,
    PromoteMember,
    Reason,
    RemoveMember,
    ReplaceMember,
    UpdateMember,
)
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.v1 import cluster_pb2 as pb

ID_BITS = 63
"""Size of ids, which must fit the signed integers of other languages."""

FAILED = StatusCode.FAILED_PRECONDITION
BAD_URLS = (StatusCode.INVALID_ARGUMENT, "etcdserver: given member URLs are invalid")
NOT_STARTED = (FAILED, "etcdserver: re-configuration failed due to not enough started members")
NOT_READY = (FAILED, "etcdserver: can only promote a learner member which is in sync with leader")
REFUSALS: dict[Reason, tuple[StatusCode, str]] = {
    Reason.MEMBER_NOT_FOUND: (StatusCode.NOT_FOUND, "etcdserver: member not found"),
    Reason.MEMBER_ID_EXISTS: (FAILED, "etcdserver: member ID already exist"),
    Reason.PEER_URL_EXISTS: (FAILED, "etcdserver: Peer URLs already exists"),
    Reason.NOT_A_LEARNER: (FAILED, "etcdserver: can only promote a learner member"),
    Reason.LEARNER_NOT_READY: NOT_READY,
    Reason.NOT_JOINED: NOT_READY,
    Reason.TOO_MANY_LEARNERS: (FAILED, "etcdserver: too many learner members in cluster"),
    Reason.NOT_ENOUGH_STARTED: NOT_STARTED,
    Reason.LAST_VOTER: NOT_STARTED,
    Reason.INVALID: BAD_URLS,
}
"""Refusals that etcd does not know have the code FAILED_PRECONDITION and our own message."""


class ClusterService:
    def __init__(self, replica: ReplicaHandle, calls: EtcdCalls) -> None:
        self._replica = replica
        self._calls = calls

    async def MemberList(self, request: pb.MemberListRequest, call: ServerCall) -> pb.MemberListResponse:
        if request.linearizable:
            await self._calls.require(call)
        configuration = self._replica.status().configuration
        members = _members_as_pb(configuration) if configuration is not None else ()
        return pb.MemberListResponse(header=self._calls.headers.make(), members=members)

    async def MemberAdd(self, request: pb.MemberAddRequest, call: ServerCall) -> pb.MemberAddResponse:
        """Adds a learner with a random id. Unless the request asks for a learner, it is promoted automatically."""
        member_id = secrets.randbits(ID_BITS) or 1
        peer_url = _single_peer_url(request.peerURLs)
        member = Member(0, member_id, "", peer_url, learner=True, promote=not request.isLearner)
        configuration = await self._change(AddMember(member), call)
        # Another client may have removed it since.
        added = _as_pb(configuration.by_member_id(member_id) or member)
        response = pb.MemberAddResponse(
            header=self._calls.headers.make(), member=added, members=_members_as_pb(configuration)
        )
        if call.path.startswith("/etcdserverpb."):
            # etcdctl says "added as learner" by this field, and scripts wait for "added to cluster".
            for each in (response.member, *response.members):
                if member_id == each.ID:
                    each.isLearner = request.isLearner
        return response

    async def MemberRemove(self, request: Any, call: ServerCall) -> pb.MemberRemoveResponse:
        return pb.MemberRemoveResponse(**await self._change_and_list(RemoveMember(request.ID), call))

    async def MemberUpdate(self, request: Any, call: ServerCall) -> pb.MemberUpdateResponse:
        change = UpdateMember(request.ID, _single_peer_url(request.peerURLs))
        return pb.MemberUpdateResponse(**await self._change_and_list(change, call))

    async def MemberPromote(self, request: Any, call: ServerCall) -> pb.MemberPromoteResponse:
        return pb.MemberPromoteResponse(**await self._change_and_list(PromoteMember(request.ID), call))

    async def MemberReplace(self, request: Any, call: ServerCall) -> pb.MemberReplaceResponse:
        """Replaces a member by a substitute with the same name and peer URL. Repeating the call does no harm."""
        change = ReplaceMember(request.ID, substitute_id_of(request.ID))
        configuration = await self._change(change, call)
        # If the member was a substitute itself, nothing has changed.
        find = configuration.by_member_id
        substitute = find(change.substitute_id) or find(request.ID)
        if substitute is None:  # another client has removed it since
            raise StatusError(*REFUSALS[Reason.MEMBER_NOT_FOUND])
        header = self._calls.headers.make()
        return pb.MemberReplaceResponse(
            header=header, member=_as_pb(substitute), members=_members_as_pb(configuration)
        )

    async def _change_and_list(self, change: Change, call: ServerCall) -> dict[str, Any]:
        members = _members_as_pb(await self._change(change, call))
        return {"header": self._calls.headers.make(), "members": members}

    async def _change(self, change: Change, call: ServerCall) -> Configuration:
        """Changes the members for a caller with the role ``root``. Refusals get etcd's messages where it has them."""
        self._calls.refuse(None)
        # The leader makes the change without knowing the caller, so this server must know the present users.
        await self._calls.require(call, is_root=True)
        async with self._calls.in_etcds_words():
            try:
                return await self._replica.admin.change_members(change)
            except MembershipRefused as refusal:
                ours = (FAILED, f"paxos_rsm: {refusal}")
                raise StatusError(*REFUSALS.get(Reason(refusal.reason), ours)) from refusal


def _single_peer_url(urls: Sequence[str]) -> str:
    """Returns the only URL, without trailing slashes. Raises StatusError unless there is exactly one valid URL."""
    if len(urls) > 1:
        raise StatusError(
            StatusCode.INVALID_ARGUMENT,
            f"paxos_rsm: a member has one peer URL, and {len(urls)} were given; give the one that all others can "
            "reach. A server that needs another URL gets it by its --peer-dial-urls",
        )
    try:
        url_address(urls[0] if urls else "")
    except ConfigError:
        raise StatusError(*BAD_URLS) from None
    return urls[0].rstrip("/")


def _members_as_pb(configuration: Configuration) -> list[pb.ClusterMember]:
    return [_as_pb(member) for member in sorted(configuration.members, key=lambda each: each.member_id)]


def _as_pb(member: Member) -> pb.ClusterMember:
    return pb.ClusterMember(
        ID=member.member_id,
        name=member.name if member.incarnation else "",
        peerURLs=[member.peer_url],
        clientURLs=member.client_urls,
        isLearner=member.learner,
    )
