"""Answers an administrator's read, dry run or edit of a declared state (``messages/edits.py``).

An edit is a step, so an undo repeats it. The *tag* of a dry run hashes the path, the shown value and the changes.
Members compare results, so the text of a command's failure is part of the format, and gives no reason that may vary.
"""

import logging
from hashlib import blake2b
from typing import Any

from paxos_rsm.machines.base import Position, SimpleTimedMachine
from paxos_rsm.machines.upgrade import FORMAT
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.machine.host_errors import HOST_ERRORS, is_fatal
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.sources import StepInputs
from paxos_rsm.services.machine.step_failure import StepFailed
from paxos_rsm.services.machine.steps import Steps
from paxos_rsm.services.machine.upgrades import Upgrades
from paxos_rsm.services.messages.calls import decode_result, failure, success
from paxos_rsm.services.messages.edits import (
    ANY_TAG,
    EDIT_STATE,
    administrator_of,
    decode_edit,
    path_text,
)
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.document import json_bytes
from paxos_rsm.services.state.declared.edit_limits import check_limits
from paxos_rsm.services.state.declared.edits import Change, StateEditor
from paxos_rsm.services.state.declared.places import ABSENT, Places
from paxos_rsm.services.state.declared.problems import Unsavable
from paxos_rsm.util.running import run_as
from paxos_rsm.v1.servicer_pb2 import ServiceCall

log = logging.getLogger(__name__)

TAG_BYTES = 6
EDITED = success(b"")
CHANGED = failure(StatusCode.ABORTED, "the value or the edit differs from the dry run. Repeat the dry run")
REFUSED = failure(StatusCode.FAILED_PRECONDITION, "the edit no longer fits the state. Repeat the dry run")
BREAKS_DEADLINE = failure(
    StatusCode.FAILED_PRECONDITION, "next_deadline_ms would fail after this edit; see the server log"
)
NEEDS_UNDO = failure(
    StatusCode.FAILED_PRECONDITION,
    "a service with deadlines needs the undo for an edit, which could otherwise stop every member. Delete "
    "undo_exceptions = False",
)
NOT_NOW = failure(
    StatusCode.FAILED_PRECONDITION, "the members do not all run the same code and release. Finish the upgrade"
)


class _PlannedEdit:
    """A request that has been checked against the present state. Creating it changes nothing."""

    def __init__(self, declaration: StateDeclaration, service: object, request: bytes) -> None:
        self.request = decode_edit(request)
        self.places = Places(declaration, service)
        self.editor = StateEditor(self.places)
        self.place = self.places.find(self.request.path)
        self.is_call = bool(self.request.path) and self.request.path[0] in declaration.marked
        self.changes = self._plan()
        shown = self.places.shown
        self.shown = shown(self.place.value)
        self.shown_changes = [[shown(place.value), shown(new)] for place, new, _ in self.changes]
        hashed = json_bytes([self.request.path, self.shown, self.shown_changes])
        self.tag = blake2b(hashed, digest_size=TAG_BYTES).hexdigest()

    def _plan(self) -> list[Change]:
        request, place = self.request, self.place
        if not request.is_change:
            if place.value is ABSENT:
                raise place.refusal("does not exist")
            return []
        if not request.path:
            raise place.refusal("cannot change as a whole. Give the path of an attribute")
        if self.is_call and not (request.deletes and len(request.path) == 2 and place.key is not None):
            raise place.refusal("belongs to the pending calls. You can only delete one that does not repeat")
        if request.deletes:
            return self.editor.plan_deletion(place)
        return self.editor.plan(place, request.value)


class Edits:
    def __init__(
        self,
        declaration: StateDeclaration,
        schedule: CallSchedule | None,
        upgrades: Upgrades,
        steps: Steps,
        local: LocalState,
    ) -> None:
        self._declaration = declaration
        self._schedule = schedule
        self._upgrades = upgrades
        self._steps = steps
        self._local = local

    def preview(self, service: object, request: bytes) -> bytes:
        """Answers a read or a dry run."""
        try:
            edit = _PlannedEdit(self._declaration, service, request)
            for change in edit.changes:
                check_limits(edit.places, change)
        except Unsavable as error:
            return failure(StatusCode.INVALID_ARGUMENT, str(error).strip())
        except Exception as error:
            return failure(StatusCode.INVALID_ARGUMENT, f"the path or the value is invalid: {error}")
        if edit.request.is_change and (obstacle := self._obstacle(service)) is not None:
            return obstacle
        changes = [
            [each.place.text, *shown] for each, shown in zip(edit.changes, edit.shown_changes, strict=True)
        ]
        return success(json_bytes({"value": edit.shown, "tag": edit.tag, "changes": changes}))

    def _obstacle(self, service: Any) -> bytes | None:
        terms = self._upgrades.serving
        if terms is None or terms.format < FORMAT:
            return NOT_NOW
        # ServiceMachine's own method names no deadline.
        has_deadlines = not type(service).next_deadline_ms.__module__.startswith("paxos_rsm.services.")
        return NEEDS_UNDO if has_deadlines and not terms.undoes_exceptions else None

    def apply(self, service: Any, call: ServiceCall, at: Position) -> bytes:
        administrator = administrator_of(call)
        arguments = (self._declaration, self._schedule, call.request, administrator)
        try:
            result = self._obstacle(service) or self._steps.run(
                service, EDIT_STATE, at.slot, _make_edit, arguments, len(call.request)
            )
        except StepFailed as failed:
            result = failed.result
        if self._local.on_edit is not None:
            self._local.on_edit(administrator, path_text(call), decode_result(result).details, at.slot)
        return result


def _make_edit(
    service: Any,
    inputs: StepInputs,
    declaration: StateDeclaration,
    schedule: CallSchedule | None,
    request: bytes,
    administrator: str,
) -> bytes:
    """The step of an edit."""
    try:
        edit = _PlannedEdit(declaration, service, request)
    except MemoryError:  # the other members may have enough
        raise
    except Exception:
        return REFUSED
    if edit.request.tag not in (edit.tag, ANY_TAG):
        return CHANGED
    if not edit.changes:
        return EDITED
    attribute = edit.request.path[0]
    if schedule is not None and edit.is_call:
        _cancel(schedule, service, attribute, edit.place.key)
    else:
        edit.editor.commit(edit.changes)
    edit.editor.drop_caches()
    _try_deadline(service)
    log.warning(
        "an administrator has edited self.%s", attribute, extra={"user": administrator, "tag": edit.tag}
    )
    return EDITED


def _cancel(schedule: CallSchedule, service: object, method: str, key: Any) -> None:
    queues = schedule.queues(service)
    entry = queues.remove(method, key)
    if entry is not None and entry.get("running"):  # its result still counts, as after `cancel`
        queues.insert(method, entry["id"], entry | {"cancelled": True})


def _try_deadline(service: Any) -> None:
    """Raises StepFailed, which undoes the edit. Outside a step, the same exception would stop every member."""
    try:
        run_as((service, None), SimpleTimedMachine.take_timers, service)
    except Exception as error:
        if is_fatal(HOST_ERRORS, error):
            raise
        raise StepFailed(error, BREAKS_DEADLINE) from None
