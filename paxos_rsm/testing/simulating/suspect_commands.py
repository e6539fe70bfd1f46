"""Finds the lines of a machine's commands and timers that may not be deterministic, such as those that read a clock."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from paxos_rsm.machines.base import Position, StateMachine, Timeout
from paxos_rsm.machines.interfaces import MachineWrapper
from paxos_rsm.machines.user_code.determinism import CommandWatcher
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.expiry import expire_all
from paxos_rsm.testing.simulating.contract.guarded import with_notice
from paxos_rsm.testing.simulating.contract.member_stand_in import MemberStandIn
from paxos_rsm.testing.simulating.finding import Finding
from paxos_rsm.testing.simulating.plan import SimulationPlan, SubjectKind
from paxos_rsm.testing.suspects import lines_outside_commands

WATCHED_SEEDS = 3
"""Number of seeds whose commands are watched. Watching is slow."""


class _WatchedRun(NamedTuple):
    messages: list[str]
    last_machine: StateMachine | None


def suspect_lines(plan: SimulationPlan, finding: Finding | None = None) -> list[str]:
    """Returns a message for each suspect line that the first seeds reach.

    To explain a finding, its commands are watched too, and so are ``__init__``, ``dump`` and ``load``.
    """
    if plan.kind is SubjectKind.REPLICATED_OBJECT:
        return []  # its commands need not be deterministic
    plan = replace(plan, allow_exceptions=True)  # an exception must not hide the lines of later commands
    logs = _drawn_logs(plan)
    if finding is None:
        return _watch(plan.new_machine, logs).messages
    run = _watch(plan.new_machine, [finding.commands, *logs])
    return run.messages + lines_outside_commands(plan.new_machine, run.last_machine)


def _drawn_logs(plan: SimulationPlan) -> list[list[LoggedCommand]]:
    logs = []
    for seed in plan.seeds[:WATCHED_SEEDS]:
        with suppress(Exception):  # the checks report the workload's errors
            subject = plan.new_subject()
            logs.append(subject.commands)  # before the draw, to keep the commands up to an error
            subject.draw(seed)
    return logs


def _watch(make: Callable[[], StateMachine], logs: Iterable[Sequence[LoggedCommand]]) -> _WatchedRun:
    """Runs each log on a new machine, and then lets that machine's timers expire."""
    watcher = CommandWatcher()
    machine = None
    for commands in logs:
        if not commands:
            continue
        with suppress(Exception):  # the checks report the machine's errors
            machine = _WatchedMachine(with_notice(watcher.create(make)), watcher)
            for at, data in commands:
                machine.apply(data, at)
            expire_all([MemberStandIn(machine)], commands[-1].at)
    return _WatchedRun(list(watcher.findings.values()), machine)


class _WatchedMachine(MachineWrapper):
    """Watches only commands and timeouts, because a query may read a clock."""

    def __init__(self, machine: StateMachine, watcher: CommandWatcher) -> None:
        super().__init__(machine)
        self._watcher = watcher

    def apply(self, command: bytes, at: Position) -> bytes:
        result: bytes = self._watcher.run(self.machine.apply, command, at)
        return result

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        self._watcher.run(self.machine.time_out, timeouts, at)
