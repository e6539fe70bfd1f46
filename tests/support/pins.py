"""Reads the files that ``paxos-rsm sim`` writes for a failing run."""

import json

from paxos_rsm.testing.protocol_sim.member_run import MemberRun


def read_pin(path):
    content = json.loads(path.read_text(encoding="utf-8"))
    return MemberRun(content["seed"], content["events"], content["changes"])
