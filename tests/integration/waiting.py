"""Waiting for conditions instead of fixed times."""

import asyncio
import re
import time

from paxos_rsm import Unavailable
from paxos_rsm.testing.local.errors import LocalClusterError

TIMEOUT_S = 60.0
PAUSE_S, PAUSE_MAX_S = 0.02, 0.2
"""The first and the longest pause between two looks. Most of them ask servers, which costs processor time."""


def eventually(condition, what, timeout_s=TIMEOUT_S):
    """Polls ``condition`` until it returns something true. Returns that value."""
    deadline, pause_s = time.monotonic() + timeout_s, PAUSE_S
    while not (found := condition()):
        assert time.monotonic() < deadline, f"no {what} within {timeout_s:g} s"
        time.sleep(pause_s)
        pause_s = min(1.5 * pause_s, PAUSE_MAX_S)
    return found


def verdict(output):
    """Returns what ``doctor`` has found, apart from slow syncs, which other tests on the same disk can cause."""
    found = re.sub("(?m)^(Version of|Round trips:) .*\n", "", output)
    others = re.sub(r"warning: .* for a sync\.\n.*\n", "", found)
    return "Everything is well" if found and not others else others


def status_now(server):
    """Returns the status of a server, with a long time-out for busy machines."""
    return server.status(timeout_s=TIMEOUT_S)


def status_of(server):
    """Returns the status of a server, or None if it does not answer."""
    try:
        return server.status()
    except LocalClusterError:
        return None


def leader_among(servers):
    """Returns the leader if all of these servers follow it in its ballot, otherwise None.

    Unlike ``LocalCluster.leader``, it does not ask stopped servers, which would take a second each time.
    """
    answers = [status_of(server) for server in servers]
    told = [answer for answer in answers if answer is not None]
    for answer in told:
        same = [a for a in told if a.leader == answer.name and a.ballot == answer.ballot]
        if answer.role == "leader" and len(same) == len(answers):
            return answer.name
    return None


def make_leader(client, server):
    """Transfers leadership to ``server``. Retries, because leaders of old releases do not wait for it to connect."""

    def has_moved():
        try:
            return client.move_leader(server.name)
        except Unavailable as error:
            if "transfer" not in str(error):
                raise
            return None

    eventually(has_moved, f"transfer to {server.name}")


def same_state(cluster):
    """Returns the applied slot and the digest if all running servers have the same, otherwise None.

    Raises AssertionError if the same slot has different digests, because waiting does not help then.
    """
    answers = cluster.statuses(digest=True)
    if len(answers) < len(cluster.running) or len({a.applied_slot for a in answers.values()}) != 1:
        return None
    digests = {name: answer.digest.hex() for name, answer in answers.items()}
    assert len(set(digests.values())) == 1, f"the servers have diverged: {digests}"
    one = next(iter(answers.values()))
    return one.applied_slot, one.digest


async def until_voter(kv, name):
    async with asyncio.timeout(TIMEOUT_S):
        while name not in [each.name for each in await kv.members() if not each.learner]:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
