"""How one configuration becomes the next, and why this is safe (rule 10).

A configuration decided in slot s governs from s + 1. Only one change is in progress at a time, and it changes one
member. Slots are decided in order, so the log determines the configuration that governs a slot. While earlier slots are
in flight, a leader only presumes it. This does no harm if it is wrong:

Let v be decided in slot t, because the leader of ballot b has counted the votes. It knew that all slots below t were
decided, so it counted a phase-2 quorum of the configuration C that really governs t. Let b' > b be another ballot that
proposes in t.

1. *The leader of b' also takes C to govern t.* Then it has promises that cover t from a phase-1 quorum of C. The two
   quorums intersect, so it proposes v (rule 5).
2. *The leader of b' takes another configuration to govern t.* Then there is a lowest slot s < t that decides a change
   and in which b' proposed something else. Up to s, the leader of b' is right about the governing configurations. If s
   was decided in a ballot up to b, case 1 applies to s: the leader of b' proposes that very change there, and nothing
   beyond it before it is decided. So it proposes nothing in t.

It remains to show that no leader decides anything under a configuration in a ballot b that is lower than the ballot
that decided *this configuration*, in slot s.

- *The leader of b decided s itself, in b.* Then b is not lower.
- *It learned of the decision before it sent the first Prepare of b.* Then every promise and vote of b is younger than
  the decision of s. If b is lower, the nodes that promised or voted when s was decided refuse it. The leader of b
  cannot avoid all of them: the larger of the two kinds of quorum is more than half of the voters, and more than half of
  the voters before a change intersects more than half of those after it, because only one is added or removed.
- *It learned of the decision during phase 1 of b.* Then its promises may be older than the decision. So it repeats
  phase 1 in a new ballot (``Preparing.has_missed_a_change``).

Two transcripts in tests/scripts (``rule_10_*``) play the cases in which a slot could otherwise get two values: without
this repetition, or without deciding in order, if a phase-2 quorum is less than a majority.

**A removed member** continues to vote until a phase-2 quorum of the new configuration has told it that it knows of the
change (``Node.removed``). For example, let 1..4 remove 4, decided by 1, 2 and 4. If 4 stopped at once and 1 died, 2 and
3 would be a quorum of the three members that are left, but not of the four that they still believe in.
"""

import enum
from collections.abc import Collection
from dataclasses import replace
from typing import TypeAlias

from paxos_rsm.errors import MembershipRefused
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.util.structs import record

CHANGES_KEPT = 64
"""Number of requests that the configuration remembers. An older one that is repeated is carried out again."""
LEARNERS_MAX = 1
"""Maximum number of learners that are not promoted automatically (etcd's limit). Each costs the leader as much work as
a follower."""
MEMBERS_MAX = 64
"""Maximum number of members, learners included."""
TEXT_CHARS_MAX = 1_024
"""Maximum length of a name or an address, in characters."""


class Reason(enum.IntEnum):
    """Why a change was refused. Messages carry these numbers. 0 means that it was not refused."""

    DONE = 0
    UNAVAILABLE = 1
    """There is no known leader, or it has changed. Repeat the request."""
    MEMBER_NOT_FOUND = 2
    MEMBER_ID_EXISTS = 3
    PEER_URL_EXISTS = 4
    NAME_EXISTS = 5
    NOT_A_LEARNER = 6
    LEARNER_NOT_READY = 7
    NOT_JOINED = 8
    ALREADY_JOINED = 9
    """Another process has joined as that member."""
    WAS_REMOVED = 10
    """This incarnation was a member and has been removed."""
    TOO_MANY_LEARNERS = 11
    TOO_MANY_MEMBERS = 12
    NOT_ENOUGH_STARTED = 13
    """The remaining members that can be reached would not be a quorum."""
    LAST_VOTER = 14
    INVALID = 15
    STILL_RUNNING = 16
    """The leader hears the member that was to be replaced."""
    NEVER_STARTED = 17
    """The member that was to be replaced has not joined."""


@record
class AddMember:
    """Adds a member, as a learner. With ``member.promote`` it becomes a voter automatically."""

    member: Member


@record
class JoinMember:
    """Binds the first process that connects as this member, permanently. Empty fields keep their values."""

    member_id: int
    incarnation: int
    name: str = ""
    client_urls: tuple[str, ...] = ()
    peer_url: str = ""


@record
class RemoveMember:
    """Removes a member, whether it has joined or not."""

    member_id: int


@record
class UpdateMember:
    """Changes the addresses or the name of a member. Empty fields keep their values."""

    member_id: int
    peer_url: str = ""
    client_urls: tuple[str, ...] = ()
    name: str = ""


@record
class PromoteMember:
    """Makes a learner a voter."""

    member_id: int


@record
class ReplaceMember:
    """Removes a member, and adds its substitute with the same name and addresses.

    The substitute is a learner that has not joined, so the voters change as by :class:`RemoveMember`.
    """

    member_id: int
    substitute_id: int


Change: TypeAlias = AddMember | JoinMember | RemoveMember | UpdateMember | PromoteMember | ReplaceMember


def changed(configuration: Configuration, change: Change, request_id: int) -> Configuration:
    """Returns the next configuration, or the same one if there is nothing to do. Raises MembershipRefused."""
    if request_id in configuration.changes:
        return configuration
    members = _CHANGES[type(change)](configuration, change)  # type: ignore[operator]
    if members == configuration.members:
        return configuration
    removed = configuration.removed + tuple(
        configuration.everybody.difference(m.incarnation for m in members)
    )
    voters = sum(not member.learner for member in members)
    following = replace(
        configuration,
        members=members,
        quorum=resized(configuration.quorum, voters),
        removed=removed,
        changes=(*configuration.changes, request_id)[-CHANGES_KEPT:],
    )
    following.validate()
    return following


def resized(quorum: QuorumSizes, members: int) -> QuorumSizes:
    """Returns the sizes for another number of voters. Majorities stay majorities, otherwise phase 2 keeps its size."""
    if quorum == QuorumSizes.majority(quorum.members):
        return QuorumSizes.majority(members)
    return QuorumSizes.flexible(members, min(quorum.phase2, members))


def check_reach(configuration: Configuration, following: Configuration, reach: Collection[int]) -> None:
    """Raises MembershipRefused if a live voter is removed and the remaining ones in ``reach`` are no quorum."""
    gone = configuration.nodes - following.nodes
    if not gone.intersection(reach):
        return
    left = following.nodes.intersection(reach)
    if not (following.is_phase1_quorum(left) and following.is_phase2_quorum(left)):
        sizes = following.quorum
        raise _refused(
            Reason.NOT_ENOUGH_STARTED,
            f"of the {sizes.members} voters that would remain, {len(left)} can be reached, but "
            f"{max(sizes.phase1, sizes.phase2)} are needed. Start the others first, or remove one that is down",
        )


def check_silent(configuration: Configuration, member_id: int, reach: Collection[int]) -> None:
    """Raises MembershipRefused if the member is in ``reach``, so that it needs no replacement."""
    member = configuration.by_member_id(member_id)
    if member is not None and member.incarnation in reach:
        raise _refused(
            Reason.STILL_RUNNING,
            f"member {member.name!r} is running and the cluster accepts it, so it was not replaced. If a server with "
            "this name was refused, that server is a copy: do not start it again. To replace the member anyway, stop "
            "its server first",
        )


# ---- each change -----------------------------------------------------------------------------------------------


def _refused(reason: Reason, message: str) -> MembershipRefused:
    return MembershipRefused(message, int(reason))


def _found(configuration: Configuration, member_id: int) -> Member:
    member = configuration.by_member_id(member_id)
    if member is None:
        raise _refused(Reason.MEMBER_NOT_FOUND, f"there is no member {member_id:x}")
    return member


def _check_names(configuration: Configuration, new: Member, old: Member | None = None) -> None:
    """Refuses ``new`` if its name or URLs exceed the limits or clash with another member. It replaces ``old``."""
    texts = (new.name, new.peer_url, *new.client_urls)
    if max(map(len, texts)) > TEXT_CHARS_MAX or len(new.client_urls) > MEMBERS_MAX:
        raise _refused(
            Reason.INVALID,
            f"a name or address of member {new.member_id:x} has more than {TEXT_CHARS_MAX} characters, "
            f"or it has more than {MEMBERS_MAX} client addresses",
        )
    others = [member for member in configuration.members if member is not old]
    if (old is None or new.peer_url != old.peer_url) and any(m.peer_url == new.peer_url for m in others):
        raise _refused(Reason.PEER_URL_EXISTS, f"another member has the address {new.peer_url}")
    if new.name and (old is None or new.name != old.name) and any(m.name == new.name for m in others):
        raise _refused(Reason.NAME_EXISTS, f"another member has the name {new.name!r}")


def _replaced(configuration: Configuration, old: Member, new: Member) -> tuple[Member, ...]:
    _check_names(configuration, new, old)
    return tuple(new if m is old else m for m in configuration.members)


def _add(configuration: Configuration, change: AddMember) -> tuple[Member, ...]:
    """Returns the members with the new one, which is a learner and has no incarnation until it joins."""
    member = replace(change.member, incarnation=0, learner=True)
    if member.member_id == 0 or not member.peer_url:
        raise _refused(Reason.INVALID, "a member needs an id and an address for its peers")
    if configuration.by_member_id(member.member_id) is not None:
        raise _refused(Reason.MEMBER_ID_EXISTS, f"there is already a member {member.member_id:x}")
    _check_names(configuration, member)
    if len(configuration.members) >= MEMBERS_MAX:
        raise _refused(Reason.TOO_MANY_MEMBERS, f"a cluster has at most {MEMBERS_MAX} members")
    if not member.promote and sum(m.learner and not m.promote for m in configuration.members) >= LEARNERS_MAX:
        raise _refused(
            Reason.TOO_MANY_LEARNERS,
            f"a cluster has at most {LEARNERS_MAX} learner; promote or remove it first",
        )
    return (*configuration.members, member)


def _join(configuration: Configuration, change: JoinMember) -> tuple[Member, ...]:
    """Returns the members after an added member has got its incarnation. A repeated join changes nothing."""
    member = _found(configuration, change.member_id)
    if member.incarnation == change.incarnation:
        return configuration.members
    if member.incarnation:
        raise _refused(
            Reason.ALREADY_JOINED,
            f"member {change.member_id:x} has joined as another incarnation. "
            "Remove it, and add a new member for this one",
        )
    if change.incarnation in configuration.removed:
        raise _refused(
            Reason.WAS_REMOVED,
            f"incarnation {change.incarnation:x} was removed from the cluster and cannot join again",
        )
    if change.incarnation in configuration.everybody or change.incarnation <= 0:
        raise _refused(
            Reason.INVALID, f"incarnation {change.incarnation:x} is invalid, or has joined as another member"
        )
    joined = replace(
        member,
        incarnation=change.incarnation,
        name=change.name or member.name,
        client_urls=change.client_urls or member.client_urls,
        peer_url=change.peer_url or member.peer_url,
    )
    return _replaced(configuration, member, joined)


def _remove(configuration: Configuration, change: RemoveMember) -> tuple[Member, ...]:
    member = _found(configuration, change.member_id)
    if configuration.nodes == {member.incarnation}:
        raise _refused(Reason.LAST_VOTER, f"member {change.member_id:x} is the last voter")
    return tuple(m for m in configuration.members if m is not member)


def _update(configuration: Configuration, change: UpdateMember) -> tuple[Member, ...]:
    """Returns the members after the update. An empty field of ``change`` keeps the present value."""
    member = _found(configuration, change.member_id)
    updated = replace(
        member,
        name=change.name or member.name,
        peer_url=change.peer_url or member.peer_url,
        client_urls=change.client_urls or member.client_urls,
    )
    return _replaced(configuration, member, updated)


def _promote(configuration: Configuration, change: PromoteMember) -> tuple[Member, ...]:
    member = _found(configuration, change.member_id)
    if not member.learner:
        raise _refused(Reason.NOT_A_LEARNER, f"member {change.member_id:x} is already a voter")
    if not member.incarnation:
        raise _refused(Reason.NOT_JOINED, f"member {change.member_id:x} has not joined yet; start it first")
    return _replaced(configuration, member, replace(member, learner=False, promote=False))


def _substitute(configuration: Configuration, change: ReplaceMember) -> tuple[Member, ...]:
    if configuration.by_member_id(change.substitute_id) is not None:
        return configuration.members
    member = _found(configuration, change.member_id)
    if member.is_substitute:
        return configuration.members
    if not member.incarnation:
        raise _refused(
            Reason.NEVER_STARTED, f"member {change.member_id:x} has never started: start its server"
        )
    promote = member.promote or not member.learner
    substitute = replace(member, incarnation=0, member_id=change.substitute_id, learner=True, promote=promote)
    return (*_remove(configuration, RemoveMember(change.member_id)), substitute)


_CHANGES = {
    AddMember: _add,
    JoinMember: _join,
    RemoveMember: _remove,
    UpdateMember: _update,
    PromoteMember: _promote,
    ReplaceMember: _substitute,
}
