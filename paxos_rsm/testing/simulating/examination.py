"""Runs the checks of a plan in their order, and explains a finding."""

from dataclasses import replace

from paxos_rsm.services import is_service
from paxos_rsm.services.messages.schema import schema_of
from paxos_rsm.testing.simulating.contract.pending_calls import SCHEDULED_ADVICE
from paxos_rsm.testing.simulating.failure_report import join_paragraphs, report_failure
from paxos_rsm.testing.simulating.finding import Finding, PassStatistics
from paxos_rsm.testing.simulating.hash_seeds.job import ExecutedCommands
from paxos_rsm.testing.simulating.plan import SimulationPlan, SubjectKind
from paxos_rsm.testing.simulating.process_checks import ProcessChecks
from paxos_rsm.testing.simulating.seed_checks import SeedChecks
from paxos_rsm.testing.simulating.suspect_commands import suspect_lines

EXCEPTION_CHECKS = ("apply raised", "query raised")
"""The rules that an ordinary exception in a service's method breaks, unless exceptions are allowed."""
SECOND_PASS_SEEDS = 3
"""Number of seeds that are checked again with exceptions allowed."""
ONLY_EXCEPTIONS = (
    "In a server, an ordinary exception fails only its call. To accept that, pass allow_exceptions=True."
)
ONLY_RETRIES = (
    "In a server, the call is undone and stays pending. To accept that, pass allow_exceptions=True."
)


def run_checks(plan: SimulationPlan) -> PassStatistics:
    """Makes one pass: each seed in a cluster and on single machines, then all in other processes. Raises Finding."""
    processes = None if plan.base_job is None else ProcessChecks(plan, plan.base_job)
    seeds = SeedChecks(plan, processes)
    executed: list[ExecutedCommands] = []
    for seed in plan.seeds:
        executed.append(seeds.check_in_cluster(seed))
        executed.append(seeds.check_without_cluster(seed))
    seeds.check_digests()
    if processes is not None:
        processes.compare(executed)
    return seeds.statistics


def unreached_methods(plan: SimulationPlan, statistics: PassStatistics) -> list[str]:
    """Returns the names of a service's methods for which no drawn request has succeeded."""
    if not is_service(plan.workload):
        return []
    paths = set(schema_of(plan.workload).offered) - statistics.succeeded_paths
    return sorted(path.rpartition("/")[2] for path in paths)


def explain(plan: SimulationPlan, finding: Finding) -> str:
    """Returns the whole message for a finding: its report, the result of any second pass, and the suspect lines."""
    paragraphs = [report_failure(plan, finding).full_text()]
    latest_finding = finding
    if _may_hide_divergence(plan, finding):
        paragraph, latest_finding = _check_with_exceptions_allowed(plan, finding)
        paragraphs.append(paragraph)
    paragraphs.append("\n".join(suspect_lines(plan, latest_finding)))
    return join_paragraphs(paragraphs)


def _may_hide_divergence(plan: SimulationPlan, finding: Finding) -> bool:
    """Whether the checks ended at an exception that a member survives. Members that diverge would be a worse bug."""
    if plan.kind is not SubjectKind.SERVICE or plan.allow_exceptions:
        return False
    return finding.breach.check in EXCEPTION_CHECKS


def _check_with_exceptions_allowed(plan: SimulationPlan, first: Finding) -> tuple[str, Finding]:
    """Makes a second pass over a few seeds. Returns a paragraph about its outcome, and the latest finding."""
    lenient = replace(plan, allow_exceptions=True, seeds=plan.seeds[:SECOND_PASS_SEEDS], trace_path=None)
    try:
        run_checks(lenient)
    except Finding as second:
        if second.breach.detail == first.breach.detail:
            return "", second
        return f"with allow_exceptions=True, {report_failure(lenient, second).summary()}", second
    except Exception as error:  # it must not hide the first finding
        return f"with allow_exceptions=True, simulate raises {error!r}", first
    if first.breach.advice == SCHEDULED_ADVICE:
        return ONLY_RETRIES, first
    return ONLY_EXCEPTIONS, first
