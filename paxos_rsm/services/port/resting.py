"""Decides which commands wait at the port while their method owes a rest (``machine/rests.py``).

1. A connection whose call has caused an undo waits until the method owes nothing.
2. The others wait only while it owes the rest for several undos. So a caller gains nothing by new connections.
3. A waiting call may be a heartbeat. So none waits longer than an outage that every pending timeout tolerates.
4. A request that has recently succeeded never waits. It also goes first, and one that has caused an undo goes last,
   because an undo defers its method's later commands in that slot.
"""

from collections.abc import Hashable, Iterable, Mapping
from math import inf

from paxos_rsm.calls.sessions.own_sessions import Waiter
from paxos_rsm.services.machine.rests import OWED_S_MAX
from paxos_rsm.services.machine.service_machine import ServiceMachine, parts_of
from paxos_rsm.services.messages.calls import SUCCESS_PREFIX

OWED_UNDOS = 3
"""The undos whose rest a method may owe before all its callers wait."""
RELEASE_S = 1
"""Seconds after the last rest in which the commands are still sorted, because those that have waited leave then."""
_TURNS = {True: 0, None: 1, False: 2}
"""By the earlier outcome of a request."""


class RestingCall:
    """What a rest needs to know of a command that has come through the port."""

    path: str
    connection: Hashable
    request_hash: int
    waits_since: float | None = None


class RestingMethods:
    def __init__(self, machine: ServiceMachine) -> None:
        self._machine = machine
        self._local = parts_of(machine).local
        self._rests = self._local.rests
        self._blamed: dict[str, set[Hashable]] = {}
        """By path, the connections that have caused an undo since no method last owed a rest."""

    def note_result(self, call: RestingCall, result: bytes) -> None:
        if result.startswith(SUCCESS_PREFIX):
            self._rests.of(call.path).note_outcome(call.request_hash, is_success=True)
        elif self._outcome_of(call) is False:
            self._blamed.setdefault(call.path, set()).add(call.connection)

    def ready(self, unsent: Mapping[Waiter, bytes]) -> Iterable[tuple[Waiter, bytes]]:
        """Returns the commands that may be sent now, in the order in which to send them."""
        now = self._local.clock()
        if self._rests.end_at - now <= OWED_S_MAX:
            self._blamed.clear()
        if now >= self._rests.end_at + RELEASE_S:
            return unsent.items()
        longest_wait_s = self._longest_wait_s()
        ready = [each for each in unsent.items() if not self._must_wait(each[0], now, longest_wait_s)]
        return sorted(ready, key=lambda each: _TURNS[self._outcome_of(each[0])])

    def _longest_wait_s(self) -> float:
        schedule = parts_of(self._machine).schedule
        tolerance_ms = None if schedule is None else schedule.queues(self._machine).shortest_tolerance_ms()
        return inf if tolerance_ms is None else tolerance_ms / 2000  # the other half is for the undos ahead

    def _must_wait(self, call: object, now: float, longest_wait_s: float) -> bool:
        if not isinstance(call, RestingCall) or self._outcome_of(call):
            return False
        allowed_s = OWED_S_MAX
        if call.connection not in self._blamed.get(call.path, ()):
            allowed_s += OWED_UNDOS * self._rests.of(call.path).latest_s
        if self._rests.owed_s(call.path, now) <= allowed_s:
            return False
        if call.waits_since is None:
            call.waits_since = now
        return now - call.waits_since < longest_wait_s

    def _outcome_of(self, call: object) -> bool | None:
        if not isinstance(call, RestingCall):
            return None
        return self._rests.of(call.path).outcomes.get(call.request_hash)
