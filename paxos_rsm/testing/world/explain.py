"""Makes the message of a failure: what went wrong, how to repeat it, and the events before it."""

import traceback
from collections.abc import Mapping
from dataclasses import replace
from math import inf
from types import TracebackType

from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.sim.failure import Broken
from paxos_rsm.testing.world.event_log import Timeline
from paxos_rsm.testing.world.not_played import LIBRARIES
from paxos_rsm.testing.world.random_faults import FAULTS
from paxos_rsm.testing.world.seeds import TIMEOUT_S, Failure, Run

BROKEN = (
    "A server has broken a rule of the protocol (docs/PROTOCOL.md). Unless your program damages the data of servers or "
    "your state machine is not deterministic, this is a bug in paxos_rsm: please report it."
)


def explain(run: Run, error: Exception, timeline: Timeline, faults: Mapping[str, float]) -> Failure:
    """Describes a failure. ``faults`` are the kinds that happened, with the times of their last start."""
    where = _in_program(error.__traceback__)
    ours = [each for each in traceback.extract_tb(where) if not each.filename.startswith(LIBRARIES)]
    line = ours[-1] if ours else None
    place = error.rule if isinstance(error, Broken) else f"{line.filename}:{line.lineno}" if line else ""
    failure = Failure(f"{type(error).__name__} {place}", "", faults)
    what = str(error) or (line and line.line) or "no message"
    if isinstance(error, Broken | PaxosRsmError):
        what = timeline.readable(what)
    lines = [
        f"seed {run.seed} failed after {timeline.now:.3f} s of simulated time: {type(error).__name__}: "
        f"{what.splitlines()[0]}",
        *([BROKEN] if isinstance(error, Broken) else []),
        f"repeat it: {call_of(run.before(failure))}",
        *timeline.wrong_clocks,
        "events before the failure, in simulated time (log messages of processes are in quotation marks):",
        *(f"  {each}" for each in timeline.lines),
        "".join(traceback.format_exception(error.with_traceback(where or error.__traceback__))).rstrip(),
    ]
    return replace(failure, message="\n".join(lines))


def call_of(run: Run) -> str:
    arguments = [f"seeds=[{run.seed}]"]
    if set(run.faults) != set(FAULTS):
        arguments.append(f"faults={list(run.faults)}")
    if run.faults and run.faults_end_s != inf:
        arguments.append(f"faults_end_s={run.faults_end_s:g}")
    if run.timeout_s != TIMEOUT_S:
        arguments.append(f"timeout_s={run.timeout_s:g}")
    return f"simulate_program({run.program}, {', '.join(arguments)})"


def _in_program(where: TracebackType | None) -> TracebackType | None:
    """Removes library code from the start of a traceback, so that it starts with the program."""
    while where is not None and where.tb_frame.f_code.co_filename.startswith(LIBRARIES):
        where = where.tb_next
    return where
