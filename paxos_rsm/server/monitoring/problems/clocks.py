"""Compares the members' clocks with each other and with the logged time, and finds the time on which they agree."""

import time
from collections.abc import Iterable, Iterator, Sequence

from paxos_rsm.server.monitoring.problems.alerts import alert
from paxos_rsm.v1 import admin_pb2 as pb

CLOCKS_S = 5
"""Seconds by which the clocks of two members may differ."""
TOLERANCE_MS = 1000 * CLOCKS_S // 2
"""Milliseconds by which one clock may differ from the right time, in either direction."""
LOGGED_AHEAD_S = 60
"""Seconds by which the logged time may be ahead of all clocks. It loses that much in ten minutes."""


def cluster_time_ms(servers: Iterable[pb.ServerOverview]) -> int:
    """Returns the time of most servers. This machine's clock is only the fallback, as it may be the wrong one."""
    majority_ms = _majority_time_ms(server.at_ms for server in servers if server.at_ms)
    return majority_ms or time.time_ns() // 1_000_000


def wrong_clocks(answering: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields a problem if the clocks differ. Names the wrong ones if NTP or a majority says which are right."""
    servers = [server for server in answering if server.at_ms]
    times_ms = [server.at_ms for server in servers]
    apart_ms = max(times_ms, default=0) - min(times_ms, default=0)
    if apart_ms <= 1000 * CLOCKS_S:
        return
    ntp_ms = _majority_time_ms(server.at_ms for server in servers if server.clock_is_synchronised)
    majority_ms = _majority_time_ms(times_ms)
    if ntp_ms is not None:
        yield from _deviations(servers, ntp_ms, reference="those that NTP synchronises")
    elif majority_ms is not None:
        yield from _deviations(servers, majority_ms, reference="the others")
    else:
        yield alert("PaxosClocksDiffer", f"the clocks of the members differ by {apart_ms / 1000:.0f} s")


def logged_time_ahead(answering: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields a problem if the logged time is ahead of every clock. It is behind only if the clocks differ."""
    logged_ms = max((server.logged_time_ms for server in answering), default=0)
    ahead_s = (logged_ms - max((server.at_ms for server in answering), default=0)) / 1000
    if ahead_s > LOGGED_AHEAD_S:
        yield alert(
            "PaxosLoggedTimeAhead", f"the logged time is {ahead_s:,.0f} s ahead of the members' clocks"
        )


def _deviations(servers: Iterable[pb.ServerOverview], right_ms: int, reference: str) -> Iterator[pb.Problem]:
    for server in servers:
        ahead_ms = server.at_ms - right_ms
        if abs(ahead_ms) > TOLERANCE_MS:
            name = server.status.name
            direction = "ahead of" if ahead_ms > 0 else "behind"
            text = f"the clock of {name} is {abs(ahead_ms) / 1000:.0f} s {direction} {reference}"
            yield alert("PaxosClocksDiffer", text, member=name)


def _majority_time_ms(times_ms: Iterable[int]) -> int | None:
    """Returns the time on which a majority of these clocks agree, or None."""
    ordered = sorted(times_ms)
    if not ordered:
        return None
    median = ordered[len(ordered) // 2]
    agreeing = [each for each in ordered if abs(each - median) <= TOLERANCE_MS]
    return median if 2 * len(agreeing) > len(ordered) else None
