"""Executes one call of a service.

Each call has two descriptions of its method. The *logged method* comes from the terms, so it is the same on every
member. The *local method* comes from this member's proto, which may have more fields.

1. Find the logged method, and normalize the request with it.
2. If a command has a key that was used before, return the result in its receipt.
3. Call the user's function (``execution.py``). A command does that as a step, and a query under the query check.

An undo takes long, and a slot is never split. So once a command has raised an exception, the later ones of its method
in that slot are *deferred*: they are not executed, and their senders repeat them. ``aborts.py`` has a similar rule.

Members compare results, so the text of each failure is part of the format, and must never change.
"""

import logging
from collections.abc import Sequence
from functools import partial
from typing import Any

from google.protobuf.message import EncodeError

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import CLOCK, OneShot, Position, SimpleVersionedMachine, Timeout
from paxos_rsm.machines.seeds import seed_in
from paxos_rsm.machines.upgrade import FIRST_FORMAT, FORMAT, THIRD_FORMAT
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.machine.aborts import Aborts
from paxos_rsm.services.machine.context import (
    FirstContext,
    ServiceContext,
)
from paxos_rsm.services.machine.deadlines import ServiceDeadlines
from paxos_rsm.services.machine.edits import Edits
from paxos_rsm.services.machine.execution import execute, execute_command
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.query_check import HAS_WRITTEN, QueryCheck
from paxos_rsm.services.machine.receipts import Receipts
from paxos_rsm.services.machine.scheduling.due_commands import DueCommands, FramePlace
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.scheduling.task_commands import finish_attempt, start_attempts
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.machine.snapshots import FOREIGN
from paxos_rsm.services.machine.sources import LoggedSources, redirect_sources
from paxos_rsm.services.machine.step_failure import StepFailed
from paxos_rsm.services.machine.steps import Steps
from paxos_rsm.services.machine.streams import StreamRun
from paxos_rsm.services.machine.terms import Terms, normalized, terms_of
from paxos_rsm.services.machine.upgrades import Upgrades
from paxos_rsm.services.messages import calls
from paxos_rsm.services.messages.calls import decode_call, failure
from paxos_rsm.services.messages.edits import EDIT_STATE
from paxos_rsm.services.messages.schema import ServiceSchema, UserMethod
from paxos_rsm.services.write_checks import CheckedProgram
from paxos_rsm.util.contexts import run_isolated
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.running import RUNNING
from paxos_rsm.util.time_reads import TIME_READS
from paxos_rsm.v1.servicer_pb2 import ServiceCall

log = logging.getLogger(__name__)

ENCODED_KEY_NAME = calls.IDEMPOTENCY_KEY.encode()
TASK_STEPS = {calls.START_TASKS: start_attempts, calls.FINISH_TASK: finish_attempt}
_REQUEST_ERRORS = (*DECODE_ERRORS, EncodeError)


class Dispatcher:
    """Executes the commands, deadlines and queries of one machine.

    Invariant: the result of a command depends only on the log, and not on what this member's proto adds to the terms.
    """

    def __init__(
        self,
        schema: ServiceSchema,
        upgrades: Upgrades,
        receipts: Receipts,
        local: LocalState,
        sources: LoggedSources,
        steps: Steps,
        deadlines: ServiceDeadlines,
        schedule: CallSchedule | None,
        program: CheckedProgram,
    ) -> None:
        self._schema = schema
        self._upgrades = upgrades
        self._receipts = receipts
        self._local = local
        self._sources = sources
        self._steps = steps
        self._deadlines = deadlines
        self._schedule = schedule
        self._due_commands = None if schedule is None else DueCommands(schedule, steps, local)
        self._query_check = (
            None if steps.undo_log is None else QueryCheck(steps.undo_log, upgrades, local, program)
        )
        self._aborts = None if steps.undo_log is None else Aborts(steps, steps.undo_log, local, program)
        self._edits = (
            None
            if steps.undo_log is None
            else Edits(steps.undo_log.declaration, schedule, upgrades, steps, local)
        )

    # ---- commands and deadlines ----------------------------------------------------------------------------

    def apply(self, machine: UsersService, command: bytes, at: Position) -> bytes:
        call = decode_call(command)
        terms = self._upgrades.serving
        if terms is None:
            return self._refuse_command(machine, call)
        path = call.path
        if self._steps.undone_in.get(path) == at.slot and self._local.limits_undos:
            return calls.STARTING  # callers of every release send it again
        logged_method = terms.methods.get(path)
        if logged_method is None:
            if path == EDIT_STATE and self._edits is not None and terms.format >= FORMAT:
                return self._edits.apply(machine, call, at)
            return self._run_task_command(machine, call, at)
        try:
            request = normalized(logged_method.request_type, call.request)
        except _REQUEST_ERRORS:
            return _malformed_request(logged_method)
        if ENCODED_KEY_NAME not in command:  # quicker than reading the metadata
            return self._run_command(machine, terms, logged_method, command, request, at)
        run_once = partial(self._run_command, machine, terms, logged_method, command, request, at)
        return self._receipts.once(call, request, machine.time_ms, terms, run_once)

    def _refuse_command(self, machine: UsersService, call: ServiceCall) -> bytes:
        """Answers a command during a pause, or after the loss of the first notice. It may stop the member instead."""
        self._upgrades.require_work(machine)
        if self._upgrades.terms is None and not call.path:
            # The directories of early releases do not record their kind of machine.
            raise MachineFailed(FOREIGN)
        return calls.STARTING  # callers of every release know that it was not executed

    def _run_task_command(self, machine: UsersService, call: ServiceCall, at: Position) -> bytes:
        """The shape has the marked methods, so all members that follow the terms have a schedule, or none has."""
        step = TASK_STEPS.get(call.path)
        if step is None or self._schedule is None:
            return _unknown_method(call.path)
        return self._steps.execute(machine, step, (self._schedule, call.request, at), len(call.request))

    def _run_command(
        self,
        machine: UsersService,
        terms: Terms,
        logged_method: UserMethod,
        command: bytes,
        request: bytes,
        at: Position,
    ) -> bytes:
        path = logged_method.path
        context_type = FirstContext if terms.format == FIRST_FORMAT else ServiceContext
        arguments = (logged_method, self._schema.served[path], context_type, command, request, at)
        size_bytes = len(command) + len(request)
        try:
            if path in terms.undone_aborts and self._aborts is not None:
                return self._aborts.run(machine, logged_method, at.slot, command, arguments, size_bytes)
            return self._steps.run(machine, path, at.slot, execute_command, arguments, size_bytes)
        except StepFailed as failed:
            self._local.rests.note_cause(path, decode_call(command).request)
            return failed.result

    def time_out(self, machine: Any, timeouts: Sequence[Timeout], at: Position) -> None:
        """Takes the terms, the seed, the time and the version from a frame, and runs what that time has made due."""
        earlier_terms = self._upgrades.terms
        if not self._upgrades.follow(machine, timeouts):
            return
        redirect_sources()  # a test may have mocked the clock while it created the machine
        seed = seed_in(timeouts)
        terms = self._upgrades.terms
        if seed is not None and terms is not None and terms.format >= THIRD_FORMAT:
            self._sources.seed = seed
        if terms is not None and earlier_terms is not None and terms.format != earlier_terms.format:
            self._steps.begin_new_format(machine)
        earlier_frames = self._local.deadline_frames.count(at)
        earlier_ms = machine.time_ms
        SimpleVersionedMachine.time_out(machine, timeouts, at)
        if self._due_commands is not None:
            self._due_commands.note_gap(machine, machine.time_ms - earlier_ms)
        if any(timer == CLOCK for timer, _ in timeouts):
            self._deadlines.run_if_due(machine, terms, at, earlier_frames)
        if self._due_commands is not None and terms is not None and terms.undoes_exceptions:
            frame = FramePlace(at, earlier_frames)
            self._due_commands.time_out(machine, timeouts, frame, has_new_terms=terms is not earlier_terms)

    def timers_of_calls(self, machine: UsersService) -> list[OneShot]:
        terms = self._upgrades.terms
        if self._due_commands is None or terms is None or not terms.undoes_exceptions:
            return []
        return self._due_commands.timers(machine)

    # ---- queries -------------------------------------------------------------------------------------------

    def query(self, machine: UsersService, request: bytes) -> bytes:
        TIME_READS.has_read = False
        call = decode_call(request)
        path = call.path
        local_method = self._schema.served.get(path)
        if local_method is not None and local_method.is_stream:
            return self._next_page(machine, call, local_method)
        if path in self._schema.refused_paths:
            return failure(StatusCode.UNIMPLEMENTED, calls.NO_STREAMS)
        if path in self._schema.unreplicated:
            return failure(StatusCode.UNIMPLEMENTED, calls.NOT_IN_SESSIONS)

        terms = self._upgrades.terms
        if terms is None or self._upgrades.are_too_old:
            terms = terms_of(machine, self._schema)
        logged_method = terms.methods.get(path)
        if logged_method is None:
            if path == EDIT_STATE and self._edits is not None:
                return self._edits.preview(machine, call.request)
            return _unknown_method(path)
        if local_method is not None and not local_method.is_query:
            return calls.not_a_query(logged_method.name)
        return self._answer_query(machine, call, logged_method, ServiceContext(call.metadata))

    def _next_page(self, machine: UsersService, call: ServiceCall, local_method: UserMethod) -> bytes:
        """Runs a streaming query. The terms have no streams, so its local method stands in for the logged one."""
        is_first_page = not call.seen
        run = StreamRun(call, self._local.stream_limits)
        result = self._answer_query(machine, call, local_method, run)
        page = run.check_cut(partial(self._answer_query, machine, call, local_method)) or run.page(result)
        if not is_first_page:
            TIME_READS.has_read = False  # or watches would keep waking each other with new times
        return page

    def _answer_query(
        self, machine: UsersService, call: ServiceCall, logged_method: UserMethod, context: ServiceContext
    ) -> bytes:
        try:
            request = normalized(logged_method.request_type, call.request)
        except _REQUEST_ERRORS:
            return _malformed_request(logged_method)
        check = self._query_check
        if check is None:
            return self._run_query(machine, logged_method, request, context)
        if check.is_resting(logged_method):
            return HAS_WRITTEN
        before = check.before_query(machine, logged_method)
        try:
            result = self._run_query(machine, logged_method, request, context)
        finally:  # a fatal error of a query does not stop the member
            is_harmless = check.after_query(machine, logged_method, before)
        return result if is_harmless else HAS_WRITTEN

    def _run_query(
        self, machine: UsersService, logged_method: UserMethod, request: bytes, context: ServiceContext
    ) -> bytes:
        path, terms = logged_method.path, self._upgrades.terms
        outer_format, RUNNING.format = RUNNING.format, 0 if terms is None else terms.format
        try:
            return run_isolated(execute, machine, logged_method, self._schema.served[path], request, context)
        except StepFailed as failed:
            log.error("%s raised an exception", path, exc_info=failed.error)
            self._local.observer.note_exception(failed.error)
            return failed.result
        finally:
            RUNNING.format = outer_format


def _unknown_method(path: str) -> bytes:
    return failure(StatusCode.UNIMPLEMENTED, f"not all members have a method {path!a}")


def _malformed_request(method: UserMethod) -> bytes:
    return failure(StatusCode.INVALID_ARGUMENT, f"the request of {method.name} does not parse")
