"""Decides which commands wait at the port while their method owes a rest (``machine/rests.py``).

1. A connection whose call has caused an undo waits until the method owes nothing.
2. The others wait only while it owes the rest for several undos. So a caller gains nothing by new connections.
3. A waiting call may be a heartbeat. So none waits longer than an outage that every pending timeout tolerates.
4. After an undo, a method's later commands in that slot are deferred. So a request that has succeeded before goes
   first, and one that has caused an undo goes last.
"""

from collections.abc import Hashable, Iterable, Mapping
from math import inf

from paxos_rsm.calls.sessions.own_sessions import Waiter
from paxos_rsm.services.machine.rests import OWED_S_MAX
from paxos_rsm.services.machine.service_machine import ServiceMachine, parts_of
from paxos_rsm.services.messages.calls import SUCCESS_PREFIX, decode_call

OWED_UNDOS = 3
"""The undos whose rest a method may owe before all its callers wait."""
_TURNS = {True: 0, None: 1, False: 2}
"""By the earlier outcome of a request."""


class RestingCall:
    """What a rest needs to know of a command that has come through the port."""

    path: str
    connection: Hashable
    waits_since: float | None = None
    request_hash: int | None = None


class RestingMethods:
    def __init__(self, machine: ServiceMachine) -> None:
        self._machine = machine
        self._local = parts_of(machine).local
        self._rests = self._local.rests
        self._blamed: dict[str, set[Hashable]] = {}
        """By path, the connections that have caused an undo since no method last owed a rest."""

    def note_result(self, call: RestingCall, command: bytes, result: bytes) -> None:
        rest = self._rests.by_path.get(call.path)
        if rest is None:
            return
        request = decode_call(command).request
        if result.startswith(SUCCESS_PREFIX):
            rest.note_outcome(request, is_success=True)
        elif rest.outcomes.get(hash(request)) is False:
            self._blamed.setdefault(call.path, set()).add(call.connection)

    def ready(self, unsent: Mapping[Waiter, bytes]) -> Iterable[tuple[Waiter, bytes]]:
        """Returns the commands that may be sent now, in the order in which to send them."""
        if not self._rests.by_path:
            return unsent.items()
        now = self._local.clock()
        if self._rests.end_at - now <= OWED_S_MAX:
            self._blamed.clear()
            return unsent.items()
        longest_wait_s = self._longest_wait_s()
        ready = [each for each in unsent.items() if not self._must_wait(each[0], now, longest_wait_s)]
        return sorted(ready, key=lambda each: self._turn_of(*each))

    def _longest_wait_s(self) -> float:
        schedule = parts_of(self._machine).schedule
        tolerance_ms = None if schedule is None else schedule.queues(self._machine).shortest_tolerance_ms()
        return inf if tolerance_ms is None else tolerance_ms / 2000  # the other half is for the undos ahead

    def _must_wait(self, call: object, now: float, longest_wait_s: float) -> bool:
        if not isinstance(call, RestingCall) or call.path not in self._rests.by_path:
            return False
        allowed_s = OWED_S_MAX
        if call.connection not in self._blamed.get(call.path, ()):
            allowed_s += OWED_UNDOS * self._rests.by_path[call.path].latest_s
        if self._rests.owed_s(call.path, now) <= allowed_s:
            return False
        if call.waits_since is None:
            call.waits_since = now
        return now - call.waits_since < longest_wait_s

    def _turn_of(self, call: object, command: bytes) -> int:
        if not isinstance(call, RestingCall) or call.path not in self._rests.by_path:
            return 0
        if call.request_hash is None:
            call.request_hash = hash(decode_call(command).request)
        return _TURNS[self._rests.by_path[call.path].outcomes.get(call.request_hash)]
