"""Runs a service's ``on_deadline`` as a step."""

from typing import Any

from paxos_rsm.machines.base import RAISED_IN, Position
from paxos_rsm.services.machine.context import uuids_of
from paxos_rsm.services.machine.host_errors import is_fatal
from paxos_rsm.services.machine.sources import StepInputs
from paxos_rsm.services.machine.step_failure import StepFailed
from paxos_rsm.services.machine.steps import Steps
from paxos_rsm.services.machine.terms import Terms
from paxos_rsm.services.write_checks import hide_checks
from paxos_rsm.util.running import run_as, run_under

REST_MS = 10_000
"""Milliseconds after an undone ``on_deadline`` in which it does not run. It decides results, so it is permanent."""


class ServiceDeadlines:
    """Decides when ``on_deadline`` runs. After an exception it rests, or each command would cost another undo."""

    def __init__(self, steps: Steps) -> None:
        self._steps = steps
        self.retry_ms = 0
        """The logged time at which the latest rest ends. Snapshots have it."""

    def run_if_due(self, machine: Any, terms: Terms | None, at: Position, earlier_frames: int) -> None:
        """Call this after each logged time. Without an undo, any exception of ``on_deadline`` stops the member."""
        deadline_ms = run_under(self._steps.format, run_as, (machine, None), machine.next_deadline_ms)
        if deadline_ms is None or machine.time_ms < max(deadline_ms, self.retry_ms):
            return
        name = f"/{type(machine).__name__}/on_deadline"
        is_undone = terms is not None and terms.undoes_exceptions
        try:
            self._steps.run(machine, name, at.slot, _on_deadline, (at, earlier_frames, is_undone))
        except StepFailed:
            self.retry_ms = machine.time_ms + REST_MS


def _on_deadline(
    machine: Any, inputs: StepInputs, at: Position, earlier_frames: int, is_undone: bool
) -> int | None:
    """Returns the deadline, so that an undo notices if it repeats this step for another one."""
    time_ms, seed, _ = inputs
    code = (machine, uuids_of(seed, b"deadline %d" % earlier_frames, at, time_ms))
    try:
        deadline_ms: int | None = run_as(code, machine.next_deadline_ms)
        run_as(code, machine.on_deadline, at)
    except Exception as error:
        hide_checks(error)
        if is_undone and not is_fatal(machine.fatal_errors, error):
            raise StepFailed(error) from None
        vars(error)[RAISED_IN] = "on_deadline"
        raise
    return deadline_ms
