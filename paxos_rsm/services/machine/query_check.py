"""Keeps a query from changing a declared state, which would change only the member that answers it.

A write check ends the query just before it changes a stored object (``write_checks/watches.py``). For what that does
not see, this compares the identity and the length of each attribute afterwards.

=====================================  ==========  =================================================================
the query has                          its result  the state
=====================================  ==========  =================================================================
added keys to a ``defaultdict``        stands      loses those keys again, because reading a missing key adds it
assigned an attribute                  fails       gets the former value back, and is undone if exceptions are
added or removed other items           fails       is undone if exceptions are
=====================================  ==========  =================================================================
"""

import logging
from collections import defaultdict
from typing import Any, TypeAlias

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.rests import OWED_S_MAX
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.machine.undo import undo
from paxos_rsm.services.machine.undo_log import UndoLog
from paxos_rsm.services.machine.upgrades import Upgrades
from paxos_rsm.services.messages.calls import failure
from paxos_rsm.services.messages.schema import UserMethod
from paxos_rsm.services.state.declared.built_in import MUTABLE_CONTAINERS
from paxos_rsm.services.write_checks import CheckedProgram, QueryWatch

log = logging.getLogger(__name__)

HAS_WRITTEN = failure(StatusCode.UNKNOWN, "this query has tried to change the state; see the server log")
REMEDY = "Leave the state alone in this query, or make it a command"

_ABSENT = object()
_NO_CONTAINER = -1

AttributeSizes: TypeAlias = list[tuple[str, Any, int]]
"""The name, the value and the length of each attribute."""


class QueryCheck:
    """Surrounds the queries of one machine. Everything here is local to the member."""

    def __init__(
        self, undo_log: UndoLog, upgrades: Upgrades, local: LocalState, program: CheckedProgram
    ) -> None:
        self._undo_log = undo_log
        self._upgrades = upgrades
        self._local = local
        self._watch = QueryWatch(undo_log.declaration, has_defaultdict=program.has_defaultdict)
        self._began_at = 0.0

    def is_resting(self, method: UserMethod) -> bool:
        """Whether a method must fail without running."""
        rests = self._local.rests
        return method.path in rests.by_path and rests.owed_s(method.path, self._local.clock()) > OWED_S_MAX

    def before_query(self, machine: UsersService, method: UserMethod) -> AttributeSizes:
        terms = self._upgrades.terms
        if terms is not None and terms.undoes_exceptions:
            self._undo_log.prepare(machine)
        attributes = vars(machine)
        sizes = []
        for name in self._undo_log.declaration.attributes:
            value: Any = attributes.get(name, _ABSENT)
            sizes.append((name, value, len(value) if type(value) in MUTABLE_CONTAINERS else _NO_CONTAINER))
        self._began_at = self._local.clock()
        self._watch.begin(machine, method.path)
        return sizes

    def after_query(self, machine: UsersService, method: UserMethod, before: AttributeSizes) -> bool:
        """Takes back what the query has changed. Returns whether its result may stand."""
        self._watch.end()
        changed = _take_back_changes(vars(machine), before)
        attribute = self._watch.refused or changed
        if attribute is None:
            return True
        log.error("the query %s has changed self.%s, so it fails. %s", method.path, attribute, REMEDY)
        self._local.observer.note_writing_query(method, attribute)
        if changed is not None and self._undoes():
            undo(machine, self._undo_log, self._local, method.path, REMEDY)
        self._local.rests.add(method.path, self._began_at, self._local.clock())  # a search takes long too
        return False

    def _undoes(self) -> bool:
        terms = self._upgrades.terms
        return terms is not None and terms.undoes_exceptions


def _take_back_changes(attributes: dict[str, Any], before: AttributeSizes) -> str | None:
    """Reverts what needs no undo. Returns the name of an attribute whose change must fail the query, if any."""
    changed = None
    for name, value, length in before:
        if attributes.get(name, _ABSENT) is not value:
            changed = name
            if value is _ABSENT:
                del attributes[name]
            else:
                attributes[name] = value
        if length == _NO_CONTAINER or len(value) == length:
            continue
        if type(value) is defaultdict and len(value) > length:
            while len(value) > length:
                value.popitem()
        else:
            changed = name
    return changed
