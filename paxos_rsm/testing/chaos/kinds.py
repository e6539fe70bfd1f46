"""The kinds of faults: their targets, durations, needs and goals.

Goals limit how long a fault may interrupt writes. Kinds without a goal only test correctness.
"""

from collections.abc import Mapping
from dataclasses import dataclass

NEEDS: Mapping[str, str] = {
    "links": "proxies on the links between the servers",
    "disk": "a small file system for each server (tmpfs; mounting it takes root)",
    "shim": "a library that intercepts each server's disk and clock (building it takes a C compiler)",
}


@dataclass(frozen=True, slots=True)
class Goal:
    """Limits for times without an acknowledged write, in ms, over all faults of a kind. None: no limit."""

    median_ms: float | None = None
    p99_ms: float | None = None
    max_ms: float | None = None
    leader_changes_max: int | None = None
    """Maximum number of leader changes during the fault and in the five seconds after it."""

    def __str__(self) -> str:
        named = (("median", self.median_ms), ("p99", self.p99_ms), ("longest", self.max_ms))
        limits = [f"{name} {limit:,.0f} ms" for name, limit in named if limit is not None]
        if self.leader_changes_max is not None:
            limits.append(f"at most {self.leader_changes_max} change of leader")
        return ", ".join(limits)


@dataclass(frozen=True, slots=True)
class Kind:
    name: str
    does: str
    """Short description for the printed plan."""
    roles: tuple[str, ...] = ("random",)
    """Possible targets: ``leader``, ``follower``, ``random``, or ``all``."""
    duration_s: tuple[float, float] = (2.0, 5.0)
    needs: tuple[str, ...] = ()
    servers_min: int = 3
    goal: Goal | None = None


_LEADER, _FOLLOWER, _ANY = ("leader",), ("follower",), ("random",)
_EITHER = _LEADER + _FOLLOWER
_LINKS, _SHIM = ("links",), ("shim",)
_BRIEF, _MEDIUM, _LONG, _ELECTIONS = (1.5, 3.0), (2.0, 4.0), (3.0, 5.0), (4.0, 6.0)
_SOON = Goal(max_ms=2_000)
_FAST = Goal(max_ms=200)
_KILL = Goal(median_ms=400, p99_ms=1_000, max_ms=2_000)


def _partial_links(name: str, does: str, roles: tuple[str, ...], servers_min: int) -> Kind:
    return Kind(name, does, roles, _ELECTIONS, _LINKS, servers_min, _SOON)


_ALL = (
    Kind("leader-kill", "the leader is killed (SIGKILL) and starts again", _LEADER, _BRIEF, goal=_KILL),
    Kind("follower-kill", "a follower is killed (SIGKILL) and starts again", _FOLLOWER, _BRIEF, goal=_FAST),
    Kind("minority-kill", "the largest possible minority is killed, with the leader", _LEADER, _BRIEF),
    Kind("all-kill", "all servers are killed at once and start again", ("all",), (0.5, 1.5)),
    Kind("leader-pause", "the leader is paused (SIGSTOP) and continues", _LEADER, (2.5, 5.0), goal=_SOON),
    Kind("follower-pause", "a follower is paused (SIGSTOP) and continues", _FOLLOWER, (2.5, 5.0)),
    Kind("leader-deaf", "the leader can send but not receive", _LEADER, _LONG, _LINKS, goal=_SOON),
    Kind("leader-mute", "the leader can receive but not send", _LEADER, _LONG, _LINKS, goal=_SOON),
    Kind("one-way-cuts", "some links are cut in one direction", _ANY, _LONG, _LINKS),
    Kind("partition", "a minority without the leader is cut off", _FOLLOWER, _LONG, _LINKS),
    Kind("leader-cut-off", "a minority with the leader is cut off", _LEADER, _LONG, _LINKS),
    Kind("slow-links", "some links are delayed by 20 to 300 ms", _ANY, _LONG, _LINKS),
    Kind(
        "flapping-link",
        "the links of a follower fail and recover several times a second",
        _FOLLOWER,
        _LONG,
        _LINKS,
        goal=Goal(leader_changes_max=1),
    ),
    _partial_links("quorum-loss", "all servers reach only one, which is not the leader", _FOLLOWER, 5),
    _partial_links(
        "constrained-election", "only a server with an outdated log has a quorum of links", _FOLLOWER, 5
    ),
    _partial_links("chained", "the servers are linked in a chain with the leader at one end", _LEADER, 3),
    Kind("full-disk", "a disk is full for a while", _EITHER, _MEDIUM, ("disk",)),
    Kind("sync-error", "one sync of the log fails", _EITHER, _MEDIUM, _SHIM),
    Kind("slow-sync", "every sync takes 0.1 to 1.5 s longer", _EITHER, _LONG, _SHIM),
    Kind("clock-jump", "a wall clock jumps by an hour and back", _ANY, _MEDIUM, _SHIM),
    Kind("restart", "a server is stopped (SIGTERM) and started again", _EITHER, (1.0, 2.0)),
)

KINDS: Mapping[str, Kind] = {kind.name: kind for kind in _ALL}
"""All kinds by name, in the order of reports."""


def kinds_for(servers: int) -> list[Kind]:
    return [kind for kind in _ALL if kind.servers_min <= servers]
