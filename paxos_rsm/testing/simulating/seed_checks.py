"""The checks that run in this process: each seed in a simulated cluster, and on single machines."""

from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.server.bootstrap.machine_loading import check_machine
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.engine.failure import SimFailure
from paxos_rsm.testing.engine.faults import MEMBER_FAULTS
from paxos_rsm.testing.simulating.cluster_run import ClusterRun, run_cluster
from paxos_rsm.testing.simulating.contract.case import Case
from paxos_rsm.testing.simulating.contract.contract import Contract
from paxos_rsm.testing.simulating.contract.trial import Baseline
from paxos_rsm.testing.simulating.drawn_requests import DrawnRequests
from paxos_rsm.testing.simulating.finding import Finding, PassStatistics
from paxos_rsm.testing.simulating.hash_seeds.answers import Answer, answers_of, make_answer
from paxos_rsm.testing.simulating.hash_seeds.job import ExecutedCommands
from paxos_rsm.testing.simulating.history_check import history_breach
from paxos_rsm.testing.simulating.plan import SimulationPlan
from paxos_rsm.testing.simulating.process_checks import ProcessChecks
from paxos_rsm.testing.simulating.simulated_machine import Subject
from paxos_rsm.testing.simulating.traces import cluster_trace, single_machine_trace
from paxos_rsm.testing.world.workers import AttemptFate

VAGUE_CHECKS = ("not deterministic", "a restored machine is another")
"""Broken rules for which other processes may show a more precise cause."""
DIVERGENCE_RULES = ("7", "11")
"""The simulator's rules that break when replicas have executed the same commands, but differ."""
DIVERGENCE_ADVICE = (
    "the replicas executed the same commands but do not agree, so the code is not deterministic: "
    "look for a clock, random numbers, id(), and state that several machines share"
)
OTHER_FAILURE_ADVICE = (
    "check the machine and the workload; if neither is the cause, it is a bug in paxos_rsm: please report it"
)


class SeedChecks:
    """Checks the seeds of one pass, and counts what it has checked. Every method raises Finding for a bug.

    One bug often fails several checks. The contract comes first, because it names the broken rule and finds the few
    commands that show it. The simulator's own failure is reported only if the contract finds nothing.
    """

    def __init__(self, plan: SimulationPlan, processes: ProcessChecks | None) -> None:
        """Checks a machine that has applied no command yet. ``processes`` is None if the plan uses no others."""
        self._plan = plan
        self._processes = processes
        self.statistics = PassStatistics()
        try:
            check_machine(plan.new_machine_or_refuse(), plan.name)
            self._contract = Contract(plan.new_machine, counts=self.statistics.counts)
        except Breach as breach:
            raise Finding(None, breach) from breach

    def check_in_cluster(self, seed: int) -> ExecutedCommands:
        """Simulates a seed under faults. Checks the commands of its log, the cluster, and the clients' history."""
        run = run_cluster(self._plan, seed)
        self._count(seed, run)
        answers = self._check_commands(seed, run.subject)
        breach: Breach | None
        if run.result.failure is not None:
            breach = self._simulator_breach(run.result.failure, run.subject)
        else:
            breach = history_breach(run, self.statistics.counts)
        if breach is not None:
            raise Finding(seed, breach, trace=cluster_trace(self._plan, seed))
        return ExecutedCommands(seed, run.subject.commands, answers, run.result.trace_hash)

    def check_without_cluster(self, seed: int) -> ExecutedCommands:
        """Draws more commands than a cluster executes in a seed, and checks them on single machines."""
        subject = self._plan.new_subject()
        subject.draw(seed)
        answers = self._check_commands(seed, subject)
        return ExecutedCommands(seed, subject.commands, answers)

    def check_digests(self) -> None:
        """Checks, after all seeds, that the digest depends on the state."""
        if self._contract.has_effects:
            # An object's digest is generated from all its attributes. Its snapshots also hold the time and a checksum
            # of the results, so they differ even if no command changes an attribute.
            return
        try:
            self._contract.check_digests()
        except Breach as breach:
            raise Finding(None, breach) from breach

    def _count(self, seed: int, run: ClusterRun) -> None:
        statistics = self.statistics
        statistics.seeds += 1
        statistics.events += run.result.events
        statistics.trace_hashes[seed] = run.result.trace_hash
        statistics.counts["commands"] += len(run.subject.commands)
        if run.subject.tasks is not None:
            for fate, count in run.subject.tasks.fates.items():
                statistics.counts["attempts of tasks"] += count
                if fate is not AttemptFate.RETURNS:
                    statistics.faults[f"attempt {fate.value}"] += count
        for fault, count in run.result.fired.items():
            if fault in MEMBER_FAULTS:
                statistics.faults[fault] += count

    def _check_commands(self, seed: int, subject: Subject) -> list[Answer]:
        """Checks the contract with the commands that a subject has recorded. Returns their answers."""
        if isinstance(subject.workload, DrawnRequests):
            self.statistics.succeeded_paths |= subject.workload.succeeded
        case = Case(subject.commands, list(subject.queries))
        try:
            baseline = self._contract.check(case, seed)
        except Breach as breach:
            raise self._shrunk_finding(seed, subject, case, breach) from breach
        if subject.breach is not None:
            if subject.is_in_cluster:
                trace = cluster_trace(self._plan, seed)
            else:
                trace = single_machine_trace(self._plan, case.commands)
            raise Finding(seed, subject.breach, trace=trace)
        return self._answers(case, baseline)

    def _answers(self, case: Case, baseline: Baseline) -> list[Answer]:
        """Returns the answers that other processes must repeat."""
        if self._processes is not None and interfaces_of(self._plan.new_machine()).timed is not None:
            # Other processes let the timers expire before the last digest, which the baseline has not done.
            return answers_of(self._plan.new_machine, case.commands)
        pairs = zip(baseline.results, baseline.digests, strict=True)
        return [make_answer(result, digest) for result, digest in pairs]

    def _shrunk_finding(self, seed: int, subject: Subject, case: Case, breach: Breach) -> Finding:
        """Returns the finding for a breach of the contract, with the fewest commands and the most precise cause."""
        trace = cluster_trace(self._plan, seed) if subject.is_in_cluster else []
        shrunk, breach = self._contract.fewest(case, seed, breach)
        breach = self._contract.with_paths(shrunk, seed, breach)
        finding = Finding(seed, breach, shrunk.commands, trace)
        if breach.check in VAGUE_CHECKS and breach.has_general_advice:
            finding = self._with_precise_cause(finding, seed, case)
        if not finding.trace:
            finding.trace = single_machine_trace(self._plan, finding.commands)
        return finding

    def _with_precise_cause(self, vague: Finding, seed: int, whole_case: Case) -> Finding:
        """Returns a finding that blames the hash seed or the clock, if other processes show that. Otherwise ``vague``.

        With a few commands, all hash seeds that are tried may give the same answers. So longer lists are tried too.
        """
        if self._processes is None:
            return vague
        drawn = self._plan.new_subject()
        drawn.draw(seed)
        commands_and_traces = (
            (vague.commands, vague.trace),
            (whole_case.commands, vague.trace),
            (drawn.commands, ()),
        )
        for commands, trace in commands_and_traces:
            cause = self._processes.find_cause(commands, self._plan.hash_seeds[0])
            if cause is not None:
                return Finding(seed, cause.breach, cause.commands, trace)
        return vague

    def _simulator_breach(self, failure: SimFailure, subject: Subject) -> Breach:
        """Turns a failure of the simulator into a breach, with the names of servers and advice for the user."""
        detail = str(failure)
        for node, name in subject.server_names.items():
            detail = detail.replace(f"{node:x}", name)
        shared = self._contract.shared()
        if shared:
            detail += f"; meanwhile, {' and '.join(shared)} changed, which the replicas of this process share"
        if failure.rule in DIVERGENCE_RULES and not self._contract.has_effects:
            advice = DIVERGENCE_ADVICE
        else:
            advice = OTHER_FAILURE_ADVICE
        return Breach("the simulation failed", detail, advice=advice)
