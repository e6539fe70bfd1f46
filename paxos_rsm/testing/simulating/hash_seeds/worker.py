"""The program of another process. It reads jobs from standard input, and writes a reply for each.

This module does not import the simulator until a job needs it. Most processes only execute commands, and they start in
a quarter of the time without it.
"""

import base64
import io
import json
import os
import sys
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from typing import Any

from paxos_rsm.machines.base import StateMachine
from paxos_rsm.server.bootstrap.machine_loading import as_machine
from paxos_rsm.services.machine.service_machine import ServiceMachine, upgrades_of
from paxos_rsm.testing.engine.another_day import another_day
from paxos_rsm.testing.simulating.hash_seeds.answers import answers_of, dump_after
from paxos_rsm.testing.simulating.hash_seeds.job import (
    RepeatedSeed,
    ReplayReply,
    command_from_json,
    commands_to_json,
)
from paxos_rsm.testing.simulating.hash_seeds.reference import Reference
from paxos_rsm.testing.simulating.service_watch import watch_service

STDIN, STDOUT, STDERR = 0, 1, 2


def main(clock_offset_s: int) -> None:
    """Runs jobs until standard input ends, with all clocks moved by ``clock_offset_s``."""
    with (
        os.fdopen(os.dup(STDIN), encoding="utf-8") as jobs,
        os.fdopen(os.dup(STDOUT), "w", encoding="utf-8") as replies,
    ):
        # The user's code must not disturb the protocol. So it prints to standard error, and reads an empty input.
        os.dup2(STDERR, STDOUT)
        sys.stdin = io.StringIO()
        day = another_day(clock_offset_s, all_clocks=True) if clock_offset_s else nullcontext()
        with day:
            for line in jobs:
                reply = _run_job(json.loads(line))
                replies.write(json.dumps(reply) + "\n")
                replies.flush()


def _run_job(job: Mapping[str, Any]) -> ReplayReply:
    """Runs a job in the form that ``Replay.text`` gives it."""
    factory = Reference(**job["machine"]).load()
    # The module of a workload usually imports the simulator, so it too is loaded only if needed.
    workload = Reference(**job["workload"]).load() if job["whole"] else None

    def make() -> StateMachine:
        machine: StateMachine = as_machine(factory())
        if isinstance(machine, ServiceMachine):
            upgrades_of(machine).begin_with(machine, bytes.fromhex(job["first_state"]))
            watch_service(machine)  # as in the first process, or the commands after an undo would differ
        return machine

    reply = ReplayReply(answers=[], whole=[])
    for rows in job["executed"]:
        commands = [command_from_json(row) for row in rows]
        reply["answers"].append(answers_of(make, commands))
    if job["dump_after"]:
        commands = [command_from_json(row) for row in job["executed"][0]]
        dump = dump_after(make, commands, job["dump_after"])
        if dump is not None:
            reply["dump"] = base64.b64encode(dump).decode("ascii")
    for seed in job["whole"]:
        reply["whole"].append(_repeat_seed(make, workload, seed, job))
    return reply


def _repeat_seed(
    make: Callable[[], StateMachine], workload: Any, seed: int, job: Mapping[str, Any]
) -> RepeatedSeed:
    """Runs a seed in a simulated cluster, and then without a cluster."""
    from paxos_rsm.testing.simulating.simulated_machine import Subject
    from paxos_rsm.testing.simulating.workloads import maker_of

    new_workload = maker_of(workload, job["examples"])
    in_cluster = Subject(make, new_workload())
    result = in_cluster.new_simulation(seed, job["events"], job["changes"]).run()
    alone = Subject(make, new_workload())
    alone.draw(seed)
    return RepeatedSeed(
        trace_hash=result.trace_hash,
        commands=commands_to_json(in_cluster.commands),
        drawn=commands_to_json(alone.commands),
    )
