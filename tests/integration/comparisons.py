"""Observes how real servers compare their whole states."""

import re
from urllib.request import ProxyHandler, build_opener

from tests.integration.raw import Calls
from tests.integration.waiting import TIMEOUT_S, eventually, status_now


def get(server, path):
    """Returns the body of an HTTP response. Raises HTTPError for a status such as 503."""
    with build_opener(ProxyHandler({})).open(
        f"http://{server.endpoint}{path}", timeout=TIMEOUT_S
    ) as response:
        return response.read().decode()


def gauges(cluster, name):
    """Returns the gauge ``paxos_rsm_<name>_states`` of each server."""
    pattern = re.compile(rf"^paxos_rsm_{name}_states (\S+)$", re.MULTILINE)
    return [float(pattern.search(get(each, "/metrics"))[1]) for each in cluster]


def marks(server, after_slot=0):
    """Returns the slots of the marks that are still in the log of a server."""
    found, slot, more = [], after_slot + 1, True
    with Calls(server.endpoint) as calls:
        while more:
            page = calls.ask(f"Admin/Log slot: {slot} all: true")
            found += [
                entry.slot for entry in page.entries if any(each.op == "mark" for each in entry.commands)
            ]
            slot, more = page.next_slot, page.more
    return found


def last_slot(cluster):
    return max(status_now(each).decided_slot for each in cluster)


def wait_for_comparison(cluster, change):
    """Calls ``change``, and waits until all members have compared their states since the call began.

    A member judges its peers' hashes only once a second, and shows no sign of an agreement. So this waits for two
    marks. The second one follows the judgement of the first.
    """
    for _ in range(2):
        slot = last_slot(cluster)
        change()
        eventually(lambda slot=slot: all(marks(each, slot) for each in cluster), "new mark")
        eventually(lambda: not any(gauges(cluster, "uncompared")), "comparison of all members")


def check_no_finding(cluster):
    assert not any(gauges(cluster, "differing"))
    assert not [name for name, log in cluster.logs().items() if "differs from" in log]
