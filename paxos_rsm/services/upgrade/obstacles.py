"""Tells the operator what an upgrade waits for: which member, which module, and the remedy.

The log, ``status`` and ``doctor`` all show these texts.
"""

from collections.abc import Collection, Iterable

from paxos_rsm.machines.upgrade import MemberCode, Members, TermsName, how_to_vouch
from paxos_rsm.machines.user_code.programs import differences
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.replica.policy import Obstacle, name_of

PARTS_SHOWN = 8
CHANGING_CODE = "(docs/services/change.md)"
LIST_LOCAL = "list modules with a host's settings in local_modules"
STOPPED_MEMBERS = "(docs/operate/runbook.md#no-member-can-execute-the-log)"


SOURCES_DIFFER = Obstacle(
    "the members had different states before the upgrade",
    "Wait. They copy the state of a majority, or else that of the leader, and then the new code begins",
)


def running_tasks(names: Iterable[str]) -> Obstacle:
    return Obstacle(
        f"the pause for the new code waits for the tasks that the leader is running: {', '.join(names)}",
        "Each ends by its timeout, and only tasks that end earlier begin meanwhile. Wait, or restart the leader with "
        "the new code, which interrupts them after --shutdown-grace-ms",
    )


def why_new(code: MemberCode, terms: TermsName) -> str:
    """Says why code does not fit the terms. The text follows "its code"."""
    if code.version > terms.version:
        return f"has code_version {code.version}, while the cluster has {terms.version}"
    if terms.program:
        return f"differs from the cluster's in {_parts(code.program, terms.program)}"
    return "has changed since it ran last, or the file `machine` is damaged"


def _parts(first: bytes, second: bytes) -> str:
    parts = differences(first, second)
    more = f" and {len(parts) - PARTS_SHOWN} more" if len(parts) > PARTS_SHOWN else ""
    return ", ".join(parts[:PARTS_SHOWN]) + more


def describe_blockage(name: str, code: MemberCode, needed: TermsName, *, has_leader: bool) -> Obstacle:
    """``needed`` are the latest terms in the log that the member cannot follow."""
    if code.fits(needed):
        text = f"{name} cannot execute the log, because it has migrated the state differently than when this code began"
        remedy = (
            "If all members say so, restore what `migrations` and the defaults of new fields read, such as the "
            "environment, and restart one. Or accept the new result: stop one, and run `paxos-rsm replay --save` there"
        )
    else:
        text = f"{name} cannot execute the log, because its code {why_new(code, needed)}"
        remedy = (
            f"Since the log has entries of version {needed.version}, start a voter, best the one that ran last, "
            "with the earlier code, and the others with the new code. When all are ready, upgrade that voter too. If "
            "the earlier code is gone, and this code gives the logged commands the same results, "
            f"{how_to_vouch(needed.version, code.version)}, and change the state's fields only later"
        )
    if has_leader:
        return Obstacle(
            text, f"It waits for a snapshot. Upgrade the other members, or go back {CHANGING_CODE}"
        )
    return Obstacle(f"{text}, and no member leads", f"{remedy} {STOPPED_MEMBERS}")


class Obstacles:
    """Describes the members of a cluster, as one of them sees them."""

    def __init__(self, members: Members, configuration: Configuration) -> None:
        self._members = members
        self._configuration = configuration

    def _name(self, node: NodeId) -> str:
        return name_of(node, self._configuration)

    def _listed(self, nodes: Iterable[NodeId]) -> str:
        return ", ".join(sorted(map(self._name, nodes)))

    def disagreement(self) -> Obstacle | None:
        """Names the members that should begin the same terms, but have different programs."""
        members = self._members
        groups: dict[bytes, list[NodeId]] = {}
        for node, code in members.codes.items():
            if node in members.new or code.version > members.terms.version:
                groups.setdefault(code.program, []).append(node)
        if len(groups) < 2:
            return None
        usual, odd, *_ = sorted(groups, key=lambda each: (-len(groups[each]), self._listed(groups[each])))
        return Obstacle(
            f"the new code cannot begin, because it differs in {_parts(odd, usual)} between "
            f"{self._listed(groups[odd])} and the others ({self._listed(groups[usual])})",
            f"Give all members the same code, and {LIST_LOCAL} {CHANGING_CODE}",
        )

    def conversions(self, me: NodeId, differing: Collection[NodeId]) -> Obstacle:
        return Obstacle(
            f"the new code cannot begin, because {self._name(me)} has converted the state differently than "
            + self._listed(differing),
            "Upgrade no further member with this code. Make `migrations` and the defaults of new fields independent of "
            "the host and of the order of sets, and restart every upgraded member with that code. Or go back "
            + CHANGING_CODE,
        )

    def waiting(self, unprepared: Collection[NodeId]) -> Obstacle | None:
        """Describes a service that executes no commands. ``unprepared`` are new members that have not reported."""
        members = self._members
        remedies = []
        if unprepared:
            remedies.append(f"Wait for {self._listed(unprepared)} to fetch and load the paused state")
        if absent := members.everybody - members.codes.keys():
            remedies.append(f"Start {self._listed(absent)}, or remove a member that is gone")
        if old := members.codes.keys() - members.new:
            remedies.append(f"Restart {self._listed(old)} with the new code, one at a time")
            remedies.append(
                f"If you meant no upgrade, go back on {self._listed(members.new)}, or {LIST_LOCAL}"
            )
        if not remedies:
            return None  # the new terms are about to begin
        text = f"commands wait until every member has the new code. {self._new_code()}"
        return Obstacle(text, f"{'. '.join(remedies)} {CHANGING_CODE}")

    def no_pause(self, *, snapshots_fail: bool) -> Obstacle:
        """Describes new members beside old ones that execute commands."""
        members = self._members
        if absent := members.everybody - members.codes.keys():
            remedy = f"No pause begins without {self._listed(absent)}. Start it or remove it, or go back"
        elif snapshots_fail:
            remedy = "Upgrade no further member until snapshots work again. The service then pauses by itself"
        else:
            remedy = "The pause has timed out. Upgrade the next member, or go back"
        text = f"{self._listed(members.new)} cannot serve, because the service has not paused. {self._new_code()}"
        return Obstacle(text, f"{remedy} {CHANGING_CODE}")

    def _new_code(self) -> str:
        members = self._members
        code = members.codes[members.new[0]]
        return f"The code of {self._listed(members.new)} {why_new(code, members.terms)}"
