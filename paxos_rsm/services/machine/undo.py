"""Undoes the changes of a failed call as a restart would: it loads the latest dump, and repeats the steps after it.

An undo never revises a result. If a repeated step answers differently, the code behaves differently after a load. The
member then keeps the state that its callers have seen, with the failed call's changes.
"""

import logging
import time
from functools import partial
from operator import call

from paxos_rsm.errors import MachineFailed
from paxos_rsm.services.machine.host_errors import on_new_stack
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.machine.sources import run_step
from paxos_rsm.services.machine.step_failure import StepFailed
from paxos_rsm.services.machine.undo_log import Step, UndoLog
from paxos_rsm.services.state.declared.dumps import load_state
from paxos_rsm.services.write_checks import LOOSE
from paxos_rsm.util.muted_logs import muted_logs
from paxos_rsm.util.running import RUNNING, run_as

log = logging.getLogger(__name__)

GUIDE = "(docs/reference/services.md#exceptions)"
UNDONE = "undoing %s has blocked this member for %d ms. %s " + GUIDE
NOT_UNDONE = "%s cannot be undone, so its changes remain: %s " + GUIDE
UNSAVABLE = "the state cannot be saved"
INEXACT = "earlier commands give other results after a load. ServiceTester names the cause"


def undo(machine: UsersService, undo_log: UndoLog, local: LocalState, name: str, remedy: str) -> bool:
    """Returns the state to that after the latest step in ``undo_log``, and says whether that has worked.

    ``name`` is the failed call, and ``remedy`` tells its author how to avoid the delay.
    """
    if undo_log.dump is None:
        log.error(NOT_UNDONE, name, UNSAVABLE)
        return False
    began_at = time.monotonic()
    rebuild = partial(_try_rebuilding, machine, undo_log, undo_log.dump, local)
    try:
        problem = rebuild()
    except RecursionError:  # an earlier step has needed nearly all of the stack
        problem = on_new_stack(rebuild)
    took_s = time.monotonic() - began_at
    if problem is None:
        undo_log.note_repeated()
        log.warning(UNDONE, name, round(1000 * took_s), remedy)
    else:
        undo_log.begin_with(None)
        log.error(NOT_UNDONE, name, problem)
    return problem is None


def _try_rebuilding(machine: UsersService, undo_log: UndoLog, dump: bytes, local: LocalState) -> str | None:
    """Returns None after a success. Otherwise it returns the reason, and the machine has its former attributes."""
    attributes = vars(machine)
    former_attributes = attributes.copy()
    time_ms, version = attributes.get("time_ms", 0), machine.cluster_version
    terms_format, is_exact = RUNNING.format, False
    try:
        with muted_logs(), local.observer.repeating():
            run_as(
                (machine, None), load_state, undo_log.declaration, machine, dump, machine.code_version, call
            )
            is_exact = _repeat_steps(machine, undo_log.steps)
    except StepFailed:
        return INEXACT
    except MachineFailed as error:
        return str(error)
    finally:
        RUNNING.format, LOOSE.values = terms_format, None
        machine.time_ms, machine.cluster_version = time_ms, version
        if not is_exact:
            for name in attributes.keys() - former_attributes.keys():  # other threads read the rest
                del attributes[name]
            attributes.update(former_attributes)
    return None if is_exact else INEXACT


def _repeat_steps(machine: UsersService, steps: list[Step]) -> bool:
    """Gives each step the inputs that it had at first. Returns whether all have had the same results."""
    attributes = vars(machine)  # faster than assignments, which the class checks
    for function, arguments, inputs, version, terms_format, result_hash in steps:
        RUNNING.format = terms_format
        attributes["time_ms"], _, _ = inputs
        attributes["cluster_version"] = version
        if hash(run_step(inputs, function, machine, inputs, *arguments)) != result_hash:
            return False
    return True
