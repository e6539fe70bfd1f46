"""Log messages of a server that reaches no other member, or too few, or that others cannot reach.

The server cannot know the cause, so it logs what it knows and what an operator can do. If it was removed while it was
away, no server will ever contact it. If only one of the two streams between servers works, both log it: one may listen
on another address than its member has, or a firewall may block one direction.
"""

from collections.abc import Sequence

from paxos_rsm.paxos.membership import Member
from paxos_rsm.slot_log.transport.handshake import how_to_add

ALONE_S = 30.0
"""Seconds after the end of the last stream."""

SHOWN_MAX = 9


def no_peer_warning(me: Member, others: Sequence[str]) -> str:
    """Returns the warning for a member that reaches none of ``others``, which are names and addresses."""
    return (
        f"no other member has been reached for {ALONE_S:g} s: {_listed(others)}. Start them, or check why this "
        "server cannot reach these addresses. If all of them were replaced while it was down, it may have been "
        f"removed without learning of it: run `paxos-rsm member list` at a running server. If {me.name!r} (id "
        f"{me.member_id:x}) is not in it, this directory cannot be used any more: {how_to_add(me)}"
    )


def not_formed_warning(missing: Sequence[str]) -> str:
    """Returns the warning for an initial member. The cluster forms once all of them are up together."""
    return (
        f"the cluster has not formed after {ALONE_S:g} s, because not all members of --initial-cluster are connected. "
        f"Missing: {_listed(missing)}. Start them, or correct their addresses"
    )


def no_outgoing_warning(name: str, url: str) -> str:
    """Returns the warning for a member that has connected to this server, which cannot connect to it."""
    return (
        f"member {name!r} is connected to this server, and has not been reached at {url} for {ALONE_S:g} s: nothing "
        "can be sent to it. Check that it listens there (--listen-peer-urls), or correct the address: `paxos-rsm "
        f"member update {name} --peer-urls URL`. If this server has missed that update, restart it with "
        f"--peer-dial-urls {name}=URL"
    )


def no_incoming_warning(me: Member, name: str) -> str:
    """Returns the warning for a member that this server reaches, but that does not connect to this server."""
    return (
        f"member {name!r} has not connected to this server for {ALONE_S:g} s, although this server reaches it. "
        f"It tries {me.peer_url}: check that this server listens there (--listen-peer-urls), and the firewall"
    )


def _listed(names: Sequence[str]) -> str:
    more = len(names) - SHOWN_MAX
    return ", ".join(names[:SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")
