"""Makes the message of a failure: what went wrong, how to repeat it, and the events before it."""

import traceback
from types import TracebackType

from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.testing.engine.failure import Broken, SimFailure
from paxos_rsm.testing.world.event_log import Timeline
from paxos_rsm.testing.world.not_simulated import LIBRARIES
from paxos_rsm.testing.world.program_run import ProgramRun

BROKEN_RULE_HINT = (
    "A server has broken a rule of the protocol (docs/internals/protocol.md). Unless your program damages the data "
    "of servers or your state machine is not deterministic, this is a bug in paxos_rsm: please report it."
)


def explain(run: ProgramRun, error: Exception, timeline: Timeline) -> SimFailure:
    """Describes the failure of a program, with its timeline and traceback. Callers prefix the message with the seed."""
    program_tb = _skip_library_frames(error.__traceback__)
    frames = reversed(traceback.extract_tb(program_tb))
    frame = next((each for each in frames if not each.filename.startswith(LIBRARIES)), None)
    line = f"{frame.filename}:{frame.lineno}" if frame else ""
    location = error.rule if isinstance(error, Broken) else line
    message = str(error) or (frame and frame.line) or "no message"
    if isinstance(error, Broken | PaxosRsmError):
        message = timeline.readable(message)
    lines = [
        f"failed after {timeline.now:.3f} s of simulated time: {type(error).__name__}: "
        f"{message.splitlines()[0]}",
        *([BROKEN_RULE_HINT] if isinstance(error, Broken) else []),
        f"repeat it: {run.call}",
        *timeline.wrong_clocks,
        "events before the failure, in simulated time (log messages of processes are in quotation marks):",
        *(f"  {each}" for each in timeline.lines),
        "".join(traceback.format_exception(error.with_traceback(program_tb or error.__traceback__))).rstrip(),
    ]
    return SimFailure(f"{type(error).__name__} {location}", "\n".join(lines))


def _skip_library_frames(tb: TracebackType | None) -> TracebackType | None:
    """Removes library code from the start of a traceback, so that it starts with the program."""
    while tb is not None and tb.tb_frame.f_code.co_filename.startswith(LIBRARIES):
        tb = tb.tb_next
    return tb
