"""The methods that inspect the cluster and change its members."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from paxos_rsm.client.methods.base import ClientBase
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.util.arguments import checked_flag

if TYPE_CHECKING:  # methods import these when they need them
    from paxos_rsm.client.cluster.members import Change, Member, MemberRef, MemberStatus
    from paxos_rsm.client.cluster.overview import Overview


class ClusterMethods(ClientBase):
    @property
    def endpoints(self) -> tuple[str, ...]:
        """Addresses of the servers: ``host:port``, or ``https://host:port`` with TLS."""
        return self._core.endpoints

    async def members(self, *, timeout_s: float | None = None) -> list[Member]:
        """Returns the members of the cluster, sorted by name.

        The read is linearizable, so it raises Unavailable without a quorum. :meth:`status` works without one.
        """
        from paxos_rsm.client.cluster.members import list_members

        return await list_members(self._core.calls, self._timeout(timeout_s))

    async def member_add(
        self, peer_url: str, *, learner: bool = False, timeout_s: float | None = None
    ) -> Member:
        """Adds a member. Afterwards, start its server with ``--initial-cluster-state existing``.

        The member first receives the log as a learner, without a vote. It becomes a voter once it has caught up.

        :param peer_url: the URL at which the other servers reach the new one, such as ``http://db4.example:2380``.
        :param learner: keep the member a learner until :meth:`member_promote`.
        :returns: the new member. Its name is empty until its server has joined.
        :raises InvalidArgument: the cluster refuses the change, for example because the URL is in use.
        :raises Unavailable: no server confirmed the change in time. Check :meth:`members` to see whether it was made.
        """
        from paxos_rsm.client.cluster.members import add_member, member_of, members_of

        learner = checked_flag("learner", learner)
        answer = await add_member(self._core.calls, _checked_url(peer_url), learner, self._timeout(timeout_s))
        self._core.use_members(members_of(answer.members))
        return member_of(answer.member)

    async def member_remove(self, member: MemberRef, *, timeout_s: float | None = None) -> list[Member]:
        """Permanently removes a member. Its server stops.

        :param member: the member's ID or name.
        :returns: the remaining members, sorted by name.
        :raises InvalidArgument: there is no such member, or the cluster refuses the change.
        :raises Unavailable: no server confirmed the change in time. Check :meth:`members` to see whether it was made.
        """
        return await self._change_member("MemberRemove", member, timeout_s)

    async def member_update(
        self, member: MemberRef, peer_url: str, *, timeout_s: float | None = None
    ) -> list[Member]:
        """Changes the URL at which the other servers reach a member.

        :param member: the member's ID or name.
        :returns: all members, sorted by name.
        :raises InvalidArgument: there is no such member, or the URL is invalid or in use.
        :raises Unavailable: no server confirmed the change in time. Check :meth:`members` to see whether it was made.
        """
        return await self._change_member("MemberUpdate", member, timeout_s, peerURLs=[_checked_url(peer_url)])

    async def member_promote(self, member: MemberRef, *, timeout_s: float | None = None) -> list[Member]:
        """Promotes a learner to a voter.

        :param member: the learner's ID or name.
        :returns: all members, sorted by name.
        :raises InvalidArgument: there is no such learner, or it has not caught up.
        :raises Unavailable: no server confirmed the change in time. Check :meth:`members` to see whether it was made.
        """
        return await self._change_member("MemberPromote", member, timeout_s)

    async def _change_member(
        self, change: Change, member: MemberRef, timeout_s: float | None, **fields: Any
    ) -> list[Member]:
        """Applies a membership change, updates this client's endpoints, and returns the new members."""
        from paxos_rsm.client.cluster.members import change_member, members_of

        answer = await change_member(self._core.calls, member, change, self._timeout(timeout_s), **fields)
        members = members_of(answer.members)
        self._core.use_members(members)
        return members

    async def move_leader(self, to: MemberRef | None = None, *, timeout_s: float | None = None) -> int:
        """Transfers the leadership to another voter.

        :param to: the voter's ID or name. None selects the most up-to-date voter that answers.
        :returns: the member ID of the new leader.
        :raises InvalidArgument: that voter cannot lead, or no other voter answers.
        :raises Unavailable: there is no leader, or the transfer failed for another reason.
        """
        from paxos_rsm.client.cluster.members import move_leader

        return (await move_leader(self.endpoints, to, self._timeout(timeout_s))).after

    async def refresh_endpoints(self, *, timeout_s: float | None = None) -> tuple[str, ...]:
        """Adds the members' client URLs to the endpoints that were given to this client. Returns the new list.

        :raises Unavailable: the members could not be read in time. The endpoints are unchanged.
        """
        return await self._core.refresh_endpoints(self._timeout(timeout_s))

    async def status(self, *, timeout_s: float | None = None) -> list[MemberStatus]:
        """Returns the status of every member. A member that does not answer is listed with its ``error``.

        With access control, a client that is not logged in gets only its endpoints, with ``hides_members`` set.
        """
        from paxos_rsm.client.cluster.members import ask_members

        return await ask_members(self.endpoints, self._timeout(timeout_s))

    async def overview(self, *, timeout_s: float | None = None) -> Overview:
        """Returns the latest figures of all members, the cluster's problems, and the waiters for each lock.

        One server answers for the whole cluster, and the client learns the other servers' addresses from it. Lock names
        are reported in full, even in a :meth:`namespace`.

        :raises Unavailable: no server answered in time.
        """
        from paxos_rsm.client.cluster.overview import ask_overview

        core, timeout_s = self._core, self._timeout(timeout_s)
        return await ask_overview(core.calls, core.configured_endpoints, core.use_members, timeout_s)


def _checked_url(peer_url: object) -> str:
    if isinstance(peer_url, str) and peer_url:
        return peer_url
    raise InvalidArgument(f"peer_url={peer_url!r} is not one URL, such as 'http://db4.example:2380'")
