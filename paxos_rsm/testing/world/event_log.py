"""Records the events of a simulated world, for readers who do not know the program."""

import logging
import re
from collections import Counter
from collections.abc import Sequence

from paxos_rsm.machines.base import Position, Timeout
from paxos_rsm.paxos.types import Ballot, NodeId
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.testing.engine.loop import CURRENT
from paxos_rsm.testing.engine.machine import EPOCH_S
from paxos_rsm.testing.world.network import Network
from paxos_rsm.util.structs import record

EVENTS_MAX = 60
TOGETHER_S = 0.05
"""Seconds within which the same event of several processes is shown in one line."""
NOISE = re.compile(r" \((http://|/)[^ )]*\)")
"""Matches addresses and methods in parentheses, which are removed."""
ADDRESS = re.compile(r"(?:http://)?(10\.0\.0\.\d+):\d+")


@record
class _Event:
    at_s: float
    who: list[str]
    what: str


class Timeline(logging.Handler):
    """The events of a world: faults, and log messages of processes in quotation marks."""

    def __init__(self, network: Network) -> None:
        super().__init__(logging.INFO)
        self.servers: dict[NodeId, str] = {}
        """Names of servers by incarnation, which is in their messages."""
        self._network = network
        self._began = network.loop.now
        self._events: list[_Event] = []
        self._timeouts: set[Timeout] = set()
        self.fault_counts: Counter[str] = Counter()

    @property
    def now(self) -> float:
        return self._network.loop.now - self._began

    def note(self, who: str, what: str) -> None:
        """Adds an event. If other processes have just had the same event, adds ``who`` to their line."""
        for event in reversed(self._events):
            if self.now - event.at_s > TOGETHER_S:
                break
            if event.what == what:
                event.who.extend({who}.difference(event.who))
                return
        self._events.append(_Event(self.now, [who], what))

    def emit(self, record: logging.LogRecord) -> None:
        process, leader = CURRENT.get(), getattr(record, "leader", None)
        text = record.getMessage() + (f": {leader}" if leader not in (None, "none") else "")
        self.note(process.name if process is not None else "world", f'"{text}"')

    def watch(self, store: KeyValueMachine) -> None:
        """Adds an event when a lease expires, because that is how a process loses a lock."""
        time_out = store.time_out

        def note_and_time_out(timeouts: Sequence[Timeout], at: Position) -> None:
            for timeout in timeouts:
                lease = store.lease(timeout.timer)
                if lease is not None and lease.armed == timeout.armed and timeout not in self._timeouts:
                    self._timeouts.add(timeout)
                    keys = ", ".join(key.decode(errors="replace") for key in lease.keys) or "no key"
                    self.note("store", f"a lease expired after {lease.ttl_s} s, which deletes {keys}")
            time_out(timeouts, at)

        store.time_out = note_and_time_out  # type: ignore[method-assign]

    @property
    def lines(self) -> list[str]:
        """The last events."""
        count = len(self._events) - EVENTS_MAX
        left_out = [f"({count} earlier events are not shown)"] if count > 0 else []
        return left_out + [self._line(event) for event in self._events[-EVENTS_MAX:]]

    @property
    def all_lines(self) -> list[str]:
        return [self._line(event) for event in self._events]

    def _line(self, event: _Event) -> str:
        return f"{event.at_s:9.3f} s  {', '.join(sorted(event.who)):<12} {self.readable(event.what)}"

    @property
    def wrong_clocks(self) -> list[str]:
        """Describes the clocks that are wrong now. Most are wrong from the start, so no event mentions them."""
        now = self._network.loop.now
        machines = sorted(self._network.machines.values(), key=lambda each: each.name)
        errors_s = {each: each.wall(now) - EPOCH_S - now for each in machines}
        lines = []
        for machine, error_s in errors_s.items():
            drift = machine.clock_rate - 1
            wrong = []
            if abs(error_s) >= 0.05:
                wrong.append(f"is {abs(error_s):.1f} s {'ahead' if error_s > 0 else 'behind'}")
            if drift:
                wrong.append(f"runs {abs(drift):.1%} too {'fast' if drift > 0 else 'slow'}")
            if wrong:
                lines.append(f"  {machine.name:<12} {' and '.join(wrong)}")
        if not lines:
            return []
        apart_s = max(errors_s.values()) - min(errors_s.values())
        return [f"the clocks of the machines differ by up to {apart_s:.1f} s at the failure:", *lines]

    def readable(self, text: str) -> str:
        """Replaces addresses and incarnations in a text by the names of machines."""
        names = {address: machine.name for address, machine in self._network.machines.items()}
        text = ADDRESS.sub(lambda match: names.get(match[1], match[0]), NOISE.sub("", text))
        for node, name in self.servers.items():
            ballot = str(Ballot(0, node)).removeprefix("0")
            text = re.sub(rf"(?<=\d){re.escape(ballot)}\b", f".{name}", text.replace(f"{node:x}", name))
        return text
