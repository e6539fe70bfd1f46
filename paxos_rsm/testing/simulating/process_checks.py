"""The checks that need other processes: whether the machine or the workload depends on the hash seed or the date."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import zip_longest
from typing import NamedTuple

from paxos_rsm.services import is_service
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.engine.another_day import OFFSET_S
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.dump_record import dumps_remark
from paxos_rsm.testing.simulating.contract.shrinking import fewest
from paxos_rsm.testing.simulating.finding import Finding
from paxos_rsm.testing.simulating.hash_seeds.answers import Answer, describe_difference, first_difference
from paxos_rsm.testing.simulating.hash_seeds.job import (
    CommandRow,
    ExecutedCommands,
    RepeatedSeed,
    Replay,
    ReplayReply,
    command_from_json,
    dump_of_reply,
)
from paxos_rsm.testing.simulating.hash_seeds.processes import OtherProcess, find_cause, run_processes, workers
from paxos_rsm.testing.simulating.plan import SimulationPlan
from paxos_rsm.testing.simulating.traces import cluster_trace, single_machine_trace
from paxos_rsm.testing.value_text import short

WHOLE_SEEDS = 2
"""Number of seeds that every process repeats from the start, to compare the workload too."""
WORKLOAD_ADVICE = "draw everything from the given random generator, and sort a set before choosing from it"
SERVICE_WORKLOAD_ADVICE = (
    "simulate reuses the values in responses, so a query may return a time or a random value"
)


class ProcessCause(NamedTuple):
    """Why processes answer differently, and the commands that show it."""

    breach: Breach
    commands: list[LoggedCommand]


class ProcessChecks:
    """Compares this process with one new process for each hash seed of the plan. Each of those runs on its own date."""

    def __init__(self, plan: SimulationPlan, base_job: Replay) -> None:
        self._plan = plan
        self._base_job = base_job

    def compare(self, executed: Sequence[ExecutedCommands]) -> None:
        """Raises Finding unless every process repeats what has happened in this one."""
        processes = [OtherProcess(each, OFFSET_S * nth) for nth, each in enumerate(self._plan.hash_seeds)]
        simulated = [each for each in executed if each.is_simulated][:WHOLE_SEEDS]
        drawn = [each for each in executed if not each.is_simulated][:WHOLE_SEEDS]
        job = replace(self._base_job, executed=executed, whole_seeds=[each.seed for each in simulated])
        for process, reply in zip(processes, run_processes(job, processes), strict=True):
            for ours, their_answers in zip(executed, reply["answers"], strict=True):
                self._compare_machine(process, ours, their_answers)
            for in_cluster, alone, repeated in zip(simulated, drawn, reply["whole"], strict=True):
                self._compare_workload(process, in_cluster, alone, repeated)

    # ---- the machine -----------------------------------------------------------------------------------------

    def _compare_machine(
        self, process: OtherProcess, ours: ExecutedCommands, theirs: Sequence[Answer]
    ) -> None:
        """The process has executed the commands of this one, and must have given the same answers."""
        index = first_difference(ours.answers, theirs)
        if index is None:
            return
        commands = list(ours.commands[: index + 1])
        difference = describe_difference(commands[index], ours.answers[index], theirs[index])
        cause = self.find_cause(commands, process.hash_seed)
        if cause is None:
            replies = run_processes(self._dump_job(ours.commands, index), [process, process])
            detail = f"{difference} in another process{_remark_on_dumps(replies)}"
            breach = Breach("depends on the process", detail, commands[index].at)
            cause = ProcessCause(breach, commands)
        if ours.is_simulated:
            trace = cluster_trace(self._plan, ours.seed)
        else:
            trace = single_machine_trace(self._plan, cause.commands)
        raise Finding(ours.seed, cause.breach, cause.commands, trace)

    def find_cause(self, commands: Sequence[LoggedCommand], hash_seed: int) -> ProcessCause | None:
        """Finds out whether the hash seed or the clock changes the answers, and the fewest commands that show it."""
        job = self._job_for(commands)
        pair = find_cause(lambda processes: run_processes(job, processes), hash_seed)
        if pair is None:
            return None
        with workers(pair) as run:

            def answers_of_pair(tried: Sequence[LoggedCommand]) -> list[list[Answer]]:
                return [reply["answers"][0] for reply in run(self._job_for(tried))]

            shrunk = fewest(commands, lambda tried: first_difference(*answers_of_pair(tried)) is not None)
            one, other = answers_of_pair(shrunk)
            index = first_difference(one, other)
            if index is None:
                # The cause varies from process to process, such as an order that depends on addresses.
                return None
            remark = _remark_on_dumps(run(self._dump_job(shrunk, index)))
        difference = describe_difference(shrunk[index], one[index], other[index])
        return ProcessCause(_blame_setting(pair, difference, remark, shrunk[index]), shrunk)

    def _job_for(self, commands: Sequence[LoggedCommand]) -> Replay:
        return replace(self._base_job, executed=[ExecutedCommands(seed=0, commands=commands, answers=())])

    def _dump_job(self, commands: Sequence[LoggedCommand], index: int) -> Replay:
        return replace(self._job_for(commands), dump_after=index + 1)

    # ---- the workload ----------------------------------------------------------------------------------------

    def _compare_workload(
        self,
        process: OtherProcess,
        in_cluster: ExecutedCommands,
        alone: ExecutedCommands,
        theirs: RepeatedSeed,
    ) -> None:
        """The process has repeated a seed from the start, and must have drawn the same commands."""
        difference = _first_different_draw(alone.commands, theirs["drawn"])
        if difference is None and theirs["trace_hash"] != in_cluster.trace_hash:
            difference = _first_different_draw(in_cluster.commands, theirs["commands"])
            if difference is None:
                difference = "the same seed did not have the same course"
        if difference is None:
            return
        detail = (
            f"{difference} in a process with PYTHONHASHSEED={process.hash_seed}, so it cannot be repeated"
        )
        advice = SERVICE_WORKLOAD_ADVICE if is_service(self._plan.workload) else WORKLOAD_ADVICE
        raise Finding(in_cluster.seed, Breach("the workload is not deterministic", detail, advice=advice))


def _remark_on_dumps(replies: Sequence[ReplayReply]) -> str:
    one, other = replies
    return dumps_remark(dump_of_reply(one), dump_of_reply(other))


def _blame_setting(
    pair: tuple[OtherProcess, OtherProcess], difference: str, remark: str, command: LoggedCommand
) -> Breach:
    """Returns the breach for two processes that differ in either the hash seed or the date."""
    one, other = pair
    if one.hash_seed == other.hash_seed:
        return Breach(
            "depends on the clock", f"{difference}, on this day and on another day{remark}", command.at
        )
    detail = f"{difference}, with PYTHONHASHSEED={one.hash_seed} and PYTHONHASHSEED={other.hash_seed}{remark}"
    return Breach("depends on PYTHONHASHSEED", detail, command.at)


def _first_different_draw(ours: Sequence[LoggedCommand], their_rows: Sequence[CommandRow]) -> str | None:
    """Describes the first command that another process has drawn differently, if there is one."""
    our_data = [each.data for each in ours]
    their_data = [command_from_json(row).data for row in their_rows]
    for one, other in zip_longest(our_data, their_data):
        if one != other:
            return f"the same seed drew the command {short(one)} in this process, but {short(other)}"
    return None
