"""Turns a finding into the text that the user reads: what broke, what to do, and how to repeat it."""

import platform
from collections.abc import Sequence
from dataclasses import dataclass

from paxos_rsm._version import __version__
from paxos_rsm.machines.base import Position
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.finding import Finding
from paxos_rsm.testing.simulating.plan import (
    DEFAULT_EVENTS,
    DEFAULT_HASH_SEEDS,
    SimulationPlan,
    SubjectKind,
    name_of,
)
from paxos_rsm.testing.simulating.simulated_machine import applied_phrase
from paxos_rsm.testing.simulating.traces import SINGLE_MACHINE
from paxos_rsm.testing.value_text import short

COMMANDS_SHOWN = 8
"""Maximum number of commands in a report."""
TRACE_LINES = 12
"""Maximum number of trace lines in a report."""
TRACE_CHARS = 200
"""Maximum characters of each trace line."""
CLUSTER_HEADING = "the end of the trace (times in ticks; messages between the servers are left out):"
SINGLE_MACHINE_HEADING = "what one machine does with the commands:"
OMITTED_PHRASES = (" hears n", " on disk", " written")
"""A report omits trace lines with these phrases, which are about messages and disks."""

_UNORDERED = "the code is not deterministic: use sorted() where a library gets a set, or makes a text of one"
SERVICE_ADVICE = {
    "apply raised": "answer an invalid request with context.abort. If that follows a change, set keep_changes_on_abort",
    "query raised": "answer an invalid request with context.abort",
    "snapshot raised": "dump must accept every state. Serialize messages first, and do not use vars(self)",
    "not deterministic": "a command may use only its request and the service's own state. Read the clock and draw IDs "
    "in commands, and never in __init__ or load. A query or a stream must not change the state, so move any "
    "change into a command (docs/services/port.md)",
    "a restored machine is another": "dump and load lose something. JSON turns integer keys into strings, and an "
    "object with two references into two objects. ServiceTester names the attribute",
    "depends on the clock": "the code is not deterministic: store time.time() instead of a monotonic clock, and "
    "only in a command, never in __init__ or load",
    "depends on PYTHONHASHSEED": _UNORDERED,
    "depends on the process": _UNORDERED,
}
"""Replaces the general advice, which is written for raw state machines."""
DECLARED_STATE_ADVICE = SERVICE_ADVICE | {
    "snapshot raised": "store only values that a declared state can hold, in fields that their classes declare",
    "a restored machine is another": "no result may depend on an unsaved attribute, or on a cached_property that the "
    "commands do not keep up to date. ServiceTester names the attribute",
}


@dataclass(frozen=True)
class FailureReport:
    """The three paragraphs of a report."""

    headline: str
    facts: str
    trace_excerpt: str
    """Empty if the finding has no trace."""

    def full_text(self) -> str:
        return join_paragraphs([self.headline, self.facts, self.trace_excerpt])

    def summary(self) -> str:
        """Returns the report as one paragraph, without the trace."""
        first_paragraph, _, _ = f"{self.headline}\n{self.facts}".partition("\n\n")
        return first_paragraph


def report_failure(plan: SimulationPlan, finding: Finding) -> FailureReport:
    """Returns the report of a finding. Also writes its whole trace, if the plan names a file for it."""
    write_error = _write_trace(plan, finding.trace)
    breach = finding.breach
    with_seed = "" if finding.seed is None else f" with seed {finding.seed}"
    position = "" if breach.at is None else f" (slot {breach.at.slot}, index {breach.at.index})"

    facts = [f"what broke:  {breach.detail}{position}", f"what to do:  {_advice(plan, breach)}"]
    if finding.commands:
        facts.append(f"shown by:    {_last_commands(finding.commands)}")
    if finding.seed is not None:
        facts.append(f"repeat it:   {_repeating_call(plan, finding.seed)}")
    facts.append(f"with:        paxos_rsm {__version__}, Python {platform.python_version()}")
    if write_error is not None:
        facts.append(f"note:        {write_error}")

    return FailureReport(
        headline=f"{plan.name} fails{with_seed}: {breach.check}",
        facts="\n".join(facts),
        trace_excerpt=_trace_excerpt(finding.trace, breach.at),
    )


def join_paragraphs(paragraphs: Sequence[str]) -> str:
    """Joins the paragraphs that are not empty."""
    return "\n\n".join(each for each in paragraphs if each)


def _write_trace(plan: SimulationPlan, trace: Sequence[str]) -> str | None:
    """Returns a note if the file cannot be written. An exception would hide the finding, which matters more."""
    if plan.trace_path is None or not trace:
        return None
    try:
        plan.trace_path.write_text("\n".join(trace) + "\n", encoding="utf-8")
    except OSError as error:
        return f"the trace could not be written to {plan.trace_path}: {error.strerror or error}"
    return None


def _advice(plan: SimulationPlan, breach: Breach) -> str:
    if plan.kind is SubjectKind.SERVICE and breach.has_general_advice:
        advice = DECLARED_STATE_ADVICE if plan.has_declared_state else SERVICE_ADVICE
        return advice.get(breach.check, breach.advice)
    return breach.advice


def _last_commands(commands: Sequence[LoggedCommand]) -> str:
    shown = ", ".join(short(each.data) for each in commands[-COMMANDS_SHOWN:])
    if len(commands) > COMMANDS_SHOWN:
        return f"{len(commands) - COMMANDS_SHOWN} commands, and {shown}"
    return shown


def _repeating_call(plan: SimulationPlan, seed: int) -> str:
    """Returns the source of a ``simulate`` call that repeats one seed. It omits arguments that have their default."""
    arguments = [_without_module(plan.name)]
    workload_name = name_of(plan.workload)
    if workload_name != plan.name:
        arguments.append(_without_module(workload_name))
    arguments.append(f"seeds=[{seed}]")
    if plan.events != DEFAULT_EVENTS:
        arguments.append(f"events={plan.events}")
    if plan.changes:
        arguments.append(f"changes={dict(plan.changes)!r}")
    if plan.allow_exceptions:
        arguments.append("allow_exceptions=True")
    if plan.examples:
        arguments.append("examples=...")
    if plan.hash_seeds != DEFAULT_HASH_SEEDS:
        arguments.append(f"hash_seeds={plan.hash_seeds!r}")
    arguments.append(f'trace="seed{seed}.txt"')
    return f"simulate({', '.join(arguments)})"


def _without_module(name: str) -> str:
    return name.rpartition(":")[2]


def _trace_excerpt(trace: Sequence[str], at: Position | None) -> str:
    """Returns a heading and the last lines that matter to a user, up to the command at ``at`` if that is known."""
    if not trace:
        return ""
    heading = SINGLE_MACHINE_HEADING if trace[0].startswith(SINGLE_MACHINE) else CLUSTER_HEADING
    relevant: list[str] = []
    for line in trace:
        if any(phrase in line for phrase in OMITTED_PHRASES):
            continue
        relevant.append(line)
        if at is not None and f" {applied_phrase(at)} " in line:
            break
    shown = [f"  {line[:TRACE_CHARS]}" for line in relevant[-TRACE_LINES:]]
    return "\n".join([heading, *shown])
