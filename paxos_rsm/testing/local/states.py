"""Compares the states of a local cluster's members, to find a machine that is not deterministic."""

import time
from collections.abc import Callable, Mapping

from paxos_rsm.v1.admin_pb2 import StatusResponse

STATES_DIFFER = (
    "the members' states differ after the same commands. Either a command is not deterministic, or dump writes equal "
    "states in different ways: sort sets, serialize with deterministic=True, and avoid pickle. While the members "
    "run, `paxos-rsm state --diff` shows where"
)
PAUSE_S, LIMIT_S = 0.05, 0.5
"""Seconds between two attempts to find the members at one slot, and seconds after which no further attempt begins."""


def states_differ(ask: Callable[[], Mapping[str, StatusResponse]]) -> bool:
    """Whether two members have different digests at one slot. Gives those that lag a moment to catch up."""
    ends_at = time.monotonic() + LIMIT_S
    while True:
        states = {
            (each.applied_slot, each.digest) for each in ask().values() if each.machine_class
        }  # no objects
        slots = {slot for slot, _ in states}
        if len(states) > len(slots) or len(slots) <= 1 or time.monotonic() > ends_at:
            return len(states) > len(slots)
        time.sleep(PAUSE_S)
