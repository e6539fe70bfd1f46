"""Keeps a query from changing a declared state, which would change only the member that answers it.

It compares the identity and the length of each attribute, so it misses an edit of a record or of a dict's value.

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
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.machine.undo import undo
from paxos_rsm.services.machine.undo_log import UndoLog
from paxos_rsm.services.machine.upgrades import Upgrades
from paxos_rsm.services.messages.calls import failure
from paxos_rsm.services.messages.schema import UserMethod
from paxos_rsm.services.state.declared.built_in import MUTABLE_CONTAINERS

log = logging.getLogger(__name__)

HAS_WRITTEN = failure(StatusCode.UNKNOWN, "this query has tried to change the state; see the server log")
REMEDY = "Leave the state alone in this query, or make it a command"
REST_UNDOS = 4
"""After an undo, the query's method owes a rest of this many times its duration. Otherwise a burst of such queries
would stop the member."""
OWED_S_MAX = 0.2
"""Seconds of rest that a method may owe and still run, so that an occasional quick undo fails no other call."""

_ABSENT = object()
_NO_CONTAINER = -1

AttributeSizes: TypeAlias = list[tuple[str, Any, int]]
"""The name, the value and the length of each attribute."""


class QueryCheck:
    """Surrounds the queries of one machine. Everything here is local to the member."""

    def __init__(self, undo_log: UndoLog, upgrades: Upgrades, local: LocalState) -> None:
        self._undo_log = undo_log
        self._upgrades = upgrades
        self._local = local
        self._rests_until: dict[str, float] = {}
        """By path, the time at which a method owes no more rest."""

    def is_resting(self, method: UserMethod) -> bool:
        """Whether a method must fail without running."""
        rests_until = self._rests_until.get(method.path)
        return rests_until is not None and rests_until - self._local.clock() > OWED_S_MAX

    def before_query(self, machine: UsersService) -> AttributeSizes:
        if self._undoes():
            self._undo_log.prepare(machine)
        attributes = vars(machine)
        sizes = []
        for name in self._undo_log.declaration.attributes:
            value: Any = attributes.get(name, _ABSENT)
            sizes.append((name, value, len(value) if type(value) in MUTABLE_CONTAINERS else _NO_CONTAINER))
        return sizes

    def after_query(self, machine: UsersService, method: UserMethod, before: AttributeSizes) -> bool:
        """Takes back what the query has changed. Returns whether its result may stand."""
        changed = _take_back_changes(vars(machine), before)
        if changed is None:
            return True
        log.error("the query %s has changed self.%s, so it fails. %s", method.path, changed, REMEDY)
        self._local.observer.note_writing_query(method, changed)
        if self._undoes():
            self._undo(machine, method.path)
        return False

    def _undo(self, machine: UsersService, path: str) -> None:
        began_at = self._local.clock()
        owed_s = max(0, self._rests_until.get(path, began_at) - began_at)
        undo(machine, self._undo_log, self._local, path, REMEDY)
        ended_at = self._local.clock()
        self._rests_until[path] = ended_at + owed_s + REST_UNDOS * (ended_at - began_at)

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
